//! An operation as a resource: its state, its events, and the answers to its questions.

use muster_api::{Event, LogStream};
use muster_types::{ClusterName, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Work that a request has started. It continues when its client disconnects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Operation {
    pub id: String,
    /// The last part of the path that started it.
    pub kind: String,
    /// The command and its targets, without arguments that may be secret.
    pub summary: String,
    /// Null if it concerns no cluster, or as long as only its file names the cluster.
    pub cluster: Option<ClusterName>,
    /// Who started it.
    pub by: String,
    pub state: OperationState,
    pub created_at: Timestamp,
    pub ended_at: Option<Timestamp>,
    /// The exit code that the command would have had.
    pub exit: Option<u8>,
    /// Set in the state `asking`.
    pub question: Option<Question>,
    /// Set if it has ended without success.
    pub error: Option<OperationError>,
}

impl Operation {
    /// An operation that starts now.
    pub fn new(id: String, kind: &str, summary: &str, by: &str) -> Self {
        Self {
            id,
            kind: kind.to_owned(),
            summary: summary.to_owned(),
            cluster: None,
            by: by.to_owned(),
            state: OperationState::Running,
            created_at: Timestamp::now(),
            ended_at: None,
            exit: None,
            question: None,
            error: None,
        }
    }
}

/// An operation is `interrupted` if its process has ended without a result. The same request with a new key continues its work.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum OperationState {
    Running,
    Asking,
    Succeeded,
    Failed,
    Cancelled,
    Interrupted,
}

impl OperationState {
    pub fn has_ended(self) -> bool {
        !matches!(self, Self::Running | Self::Asking)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Question {
    /// Starts at 1.
    pub number: u32,
    pub text: String,
    /// What a yes agrees to, such as `apply_plan` or `delete_volume`. Null if it was not recorded.
    pub kind: Option<String>,
    /// The names of the cluster, nodes, volume or folder that it concerns.
    #[serde(default)]
    pub subjects: Vec<String>,
}

impl Question {
    pub fn new(number: u32, text: String, kind: &str, subjects: Vec<String>) -> Self {
        Self { number, text, kind: Some(kind.to_owned()), subjects }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "QuestionAnswer")]
#[non_exhaustive]
pub struct Answer {
    /// The number of the question.
    pub question: u32,
    pub yes: bool,
}

impl Answer {
    pub fn new(question: u32, yes: bool) -> Self {
        Self { question, yes }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct OperationError {
    /// `failed`, `partly_done`, `timed_out`, `locked`, `usage`, `bad_file`, `unreachable`, `no_permission`, `no_cluster`,
    /// `command_failed`, `confirmation_required`, `declined`, `cancelled` or `interrupted`.
    pub code: String,
    /// The specific reason, such as `plan_changed` or `disk_full`; the same as `code` if none is known. Null if it was
    /// not recorded.
    pub cause: Option<String>,
    pub message: String,
    /// What to do; may be empty.
    pub hint: String,
    /// For `bad_file`: all mistakes.
    pub mistakes: Vec<Mistake>,
    /// For `bad_file`: the same for people, with the lines of the file.
    pub excerpt: Option<String>,
}

impl OperationError {
    pub fn new(code: &str, message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self {
            code: code.to_owned(),
            cause: Some(code.to_owned()),
            message: message.into(),
            hint: hint.into(),
            mistakes: Vec::new(),
            excerpt: None,
        }
    }
}

/// A mistake in a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Mistake {
    /// As `muster explain` takes it.
    pub code: String,
    pub message: String,
    pub hint: String,
    pub file: Option<String>,
    pub line: Option<usize>,
    pub column: Option<usize>,
}

impl Mistake {
    pub fn new(code: &str, message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { code: code.to_owned(), message: message.into(), hint: hint.into(), file: None, line: None, column: None }
    }
}

/// Something that has happened during an operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct OperationEvent {
    /// Starts at 1, without gaps.
    pub number: u32,
    pub at: Timestamp,
    pub kind: EventKind,
    /// For people; may be empty for `run`. For `output`, a line without its end.
    pub text: String,
    /// For `output`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
    /// For `output`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stream: Option<LogStream>,
    /// For `run`: the event of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<Event>,
    /// For `plan`: its `hash`, `actions` and `changes` with their risks, as in the result of the operation `plan`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<serde_json::Map<String, serde_json::Value>>,
}

impl OperationEvent {
    /// An event that happens now, and has no number yet.
    pub fn new(kind: EventKind, text: impl Into<String>) -> Self {
        Self {
            number: 0,
            at: Timestamp::now(),
            kind,
            text: text.into(),
            node: None,
            stream: None,
            run: None,
            plan: None,
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum EventKind {
    Notice,
    Warning,
    Hint,
    Progress,
    Plan,
    Run,
    Output,
}

/// New events, and the state of their operation. If that has ended and there are no events, none will follow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct EventPage {
    pub operation: Operation,
    pub events: Vec<OperationEvent>,
}

impl EventPage {
    pub fn new(operation: Operation, events: Vec<OperationEvent>) -> Self {
        Self { operation, events }
    }
}

/// Newest first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct OperationList {
    pub operations: Vec<Operation>,
}

impl OperationList {
    pub fn new(operations: Vec<Operation>) -> Self {
        Self { operations }
    }
}
