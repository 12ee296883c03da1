//! The trait through which operations tell their caller what happens, and ask questions.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use muster_api::Event;
use muster_doc::{Diagnostic, SourceMap};
use muster_engine::NodeOperation;
use muster_plan::Plan;
use muster_types::{NodeName, Redacted};
use tokio::sync::mpsc;

use crate::error::Failure;
use crate::interrupt::Interrupt;
use crate::outcome::RunEnd;
use crate::paths::Paths;
use crate::question::Question;

/// Something that happens during an operation.
#[derive(Debug, Clone, Copy)]
pub enum Report<'a> {
    /// Information that the result does not contain.
    Notice(&'a str),
    /// Something went wrong, and the operation continues.
    Warning(&'a str),
    /// The same, if the user has to act. The hint may be empty.
    Problem { message: &'a str, hint: &'a str },
    /// What to do about the previous report.
    Hint(&'a str),
    /// The error of background work that has no caller to return it to.
    Failed(&'a Failure),
    /// An explanation for people.
    Detail(&'a str),
    /// A warning for people, about a setting or a version.
    Advice(&'a str),
    /// The state of long work.
    Progress { elapsed: Duration, state: &'a str },
    /// Warnings about a file.
    Diagnostics { diagnostics: &'a [Diagnostic], sources: &'a SourceMap },
    /// The plan that is about to be confirmed or carried out, and the time that it usually takes.
    Planned { plan: &'a Plan, has_question: bool, usually: Option<Duration> },
    /// The existing hosts of the nodes that the command works on. They are added and released instead of created and removed.
    OnHosts(&'a BTreeMap<NodeName, String>),
    /// A run has ended. `operation` is `None` if it has applied a plan.
    RunEnded { end: &'a RunEnd, operation: Option<NodeOperation> },
}

impl Report<'_> {
    /// Whether only people need it; programs get the same from results and events.
    pub fn is_detail(self) -> bool {
        matches!(
            self,
            Self::Detail(_) | Self::Advice(_) | Self::Progress { .. } | Self::Planned { .. } | Self::OnHosts(_)
        )
    }
}

/// The caller of an operation, such as a terminal.
#[async_trait]
pub trait Reporter: Debug + Send + Sync {
    fn report(&self, report: Report<'_>);

    /// If not, details are dropped, and work that only they need may be skipped.
    fn wants_details(&self) -> bool;

    /// Consumes the events of a run until their sender is dropped.
    async fn follow(&self, events: mpsc::Receiver<Event>, paths: &Paths) -> Result<(), Failure>;

    /// Whether somebody can answer questions.
    fn is_interactive(&self) -> bool;

    /// Returns whether the user agrees. Fails if nobody can answer.
    fn confirm(&self, question: &Question) -> Result<bool, Failure>;

    fn password(&self, prompt: &str) -> Result<Redacted<String>, Failure>;

    /// Lets the caller cancel the operation until the result is dropped. `reaction` says what happens then.
    fn interrupt(&self, reaction: String) -> Result<Interrupt, Failure>;

    /// A reporter for the same caller that drops details.
    fn quiet(&self) -> Arc<dyn Reporter>;
}

impl dyn Reporter + '_ {
    pub fn notice(&self, text: &str) {
        self.report(Report::Notice(text));
    }

    pub fn warning(&self, text: &str) {
        self.report(Report::Warning(text));
    }

    pub fn problem(&self, message: &str, hint: &str) {
        self.report(Report::Problem { message, hint });
    }

    pub fn hint(&self, text: &str) {
        self.report(Report::Hint(text));
    }

    pub fn detail(&self, text: &str) {
        self.report(Report::Detail(text));
    }

    pub fn diagnostics(&self, diagnostics: &[Diagnostic], sources: &SourceMap) {
        if !diagnostics.is_empty() {
            self.report(Report::Diagnostics { diagnostics, sources });
        }
    }

    /// An interrupt for work that `command` resumes.
    pub fn resumable(&self, command: &str) -> Result<Interrupt, Failure> {
        self.interrupt(format!("Stopping after the current steps; progress is saved. Resume with: {command}."))
    }
}
