//! Requests and responses of the agent's API. Streams have one JSON document per line.

use std::collections::BTreeMap;
use std::fmt;

use muster_types::{ClusterName, Generation, NodeName, Redacted, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::membership::View;

/// The header with the caller's generation. A node that has obeyed a newer generation rejects the request.
pub const GENERATION_HEADER: &str = "muster-generation";

/// A queue that is never used. An agent that is asked for a worker of it lets its worker finish its tasks, and starts none.
pub const NO_QUEUE: &str = "-";

/// The body of every response that reports an error.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct ApiError {
    pub code: String,
    pub message: String,
    #[serde(default)]
    pub hint: String,
}

/// The response to `GET /v1/status`. With `?drift=true`, the node also compares its configuration with its current state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusReply {
    /// The release of its agent.
    pub version: String,
    /// See `upgrade::PROTOCOL`.
    #[serde(default)]
    pub protocol: String,
    pub cluster: ClusterName,
    pub node: NodeName,
    /// Changes with every boot of the machine.
    pub boot_id: String,
    pub booted_at: Timestamp,
    pub enrolled: bool,
    pub certificate_not_after: Option<Timestamp>,
    /// The newest generation whose orders this node has obeyed.
    pub generation: Generation,
    pub config: Option<ConfigState>,
    /// How often the enrolment token was used after the first time.
    pub token_reuses: u32,
    #[serde(default)]
    pub facts: NodeFacts,
    /// Steps of a finished configuration whose result no longer exists, such as `write_files[/etc/motd]`. Empty
    /// if the comparison was not requested.
    #[serde(default)]
    pub drifted: Vec<String>,
    /// `None` if its agent does not support the gossip.
    #[serde(default)]
    pub membership: Option<View>,
    /// The last time that its CPUs, a terminal or an operator's order kept it busy.
    #[serde(default)]
    pub used_at: Option<Timestamp>,
    /// `None` if no health checks were requested since its agent started.
    #[serde(default)]
    pub health: Option<HealthReport>,
    /// A recent problem of the machine and its remedy, such as a process that was killed for lack of memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remark: Option<String>,
    /// The status of parts of the agent that have no fields of their own here, by the name of the part.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub parts: BTreeMap<String, serde_json::Value>,
}

impl StatusReply {
    /// The entry of `parts` that says why the node needs a reboot; empty if it needs none.
    pub const REBOOT: &str = "reboot";

    /// `None` if its agent cannot tell.
    pub fn reboot_reason(&self) -> Option<&str> {
        self.parts.get(Self::REBOOT)?.as_str()
    }

    /// The entry of `parts` with the warnings that programs on the node have left, by name. The first line of each is its cause,
    /// the second its remedy.
    pub const WARNINGS: &str = "warnings";

    pub fn warnings(&self) -> impl Iterator<Item = (&str, &str)> {
        let entries = self.parts.get(Self::WARNINGS).and_then(serde_json::Value::as_object).into_iter().flatten();
        entries.filter_map(|(name, text)| Some((name.as_str(), text.as_str()?)))
    }
}

/// The response to `GET /v1/ticket`. Its holder can read the node's status without a TLS handshake, but can give no orders.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    /// Identifies the key on the node.
    pub id: [u8; 24],
    pub key: Redacted<[u8; 32]>,
    pub until: Timestamp,
}

/// The resources of a node: what it may use, not what the underlying hardware has.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct NodeFacts {
    pub cpus: u32,
    pub memory_bytes: u64,
    /// As printed by `uname -m`: `x86_64`.
    pub architecture: String,
    pub kernel: String,
    /// `ID` and `VERSION_ID` of os-release: `debian 12`.
    pub os: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub hostname: String,
    /// `debian`, `redhat`, or else the system's own id.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub family: String,
    /// Of the system's release, if it has one: `bookworm`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub codename: String,
    /// The addresses that other machines can use.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub interfaces: Vec<muster_types::InterfaceAddress>,
    /// Missing if the node has only some processors of its machine, or if its cores differ.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sockets: Option<u32>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub threads_per_core: Option<u32>,
    /// The device file of each GPU of NVIDIA or AMD that has a driver.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gpus: Vec<String>,
    /// The format of the steps in its configuration; always 2.
    #[serde(skip_deserializing)]
    pub steps_version: StepsFormat,
}

// The published schema of the API requires this number, although nothing in Muster depends on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(transparent)]
pub struct StepsFormat(u32);

impl Default for StepsFormat {
    fn default() -> Self {
        Self(2)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ConfigPhase {
    Applying,
    Done,
    Failed,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigState {
    /// SHA-256 of the document, lower-case hex.
    pub hash: String,
    pub phase: ConfigPhase,
    pub steps: Vec<StepState>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum StepOutcome {
    Pending,
    Running,
    /// It was executed and may have changed something.
    Done,
    /// An earlier run has already done exactly this.
    Unchanged,
    Failed,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StepState {
    /// `runcmd[2]`, `write_files[/etc/motd]`: unique within a document.
    pub id: String,
    pub hash: String,
    pub outcome: StepOutcome,
    /// Exit code of a command that failed.
    pub exit_code: Option<i32>,
    pub duration_ms: Option<u64>,
    /// Why it failed; for a running step, its time limit and the last line that it printed.
    pub detail: Option<String>,
}

/// The response to `GET /v1/enrol`, which is sent with an operator certificate while the node has a self-signed certificate.
/// `proof` ties the key of the handshake to the user-data: HMAC-SHA-256 with the 32 bytes of `token_sha256` as
/// key, over the DER of the node's certificate; lower-case hex.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnrolOffer {
    pub node: NodeName,
    /// Certificate signing request, PEM.
    pub csr: String,
    pub proof: String,
}

/// The body of `POST /v1/enrol`.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct EnrolRequest {
    pub token: Redacted<String>,
    /// The certificate signed by the owner, PEM.
    pub certificate: String,
}

/// The response to `GET /v1/renew`: a request for a new certificate, with a new key that the node keeps until it is signed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenewOffer {
    pub csr: String,
}

/// The body of `POST /v1/renew`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenewRequest {
    pub certificate: String,
}

/// The body of `POST /config`, which applies a cloud-config document. The response is a stream of `ApplyEvent`. Sending the
/// same document again while it is applied joins the stream from its start. A generation older than the newest is rejected (409).
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApplyRequest {
    pub generation: Generation,
    pub hash: String,
    pub document: String,
    /// Time limit for commands without a `timeout` of their own, if longer than the agent's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step_timeout_ms: Option<u64>,
    /// Runs reload steps again even if nothing has changed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reload: bool,
    #[serde(default)]
    pub origins: crate::Origins,
    /// The document is refused unless the node has an open trial.
    #[serde(default)]
    pub is_on_trial: bool,
    /// The access that revocations and reverted documents have ended stays ended, even if this document gives it.
    #[serde(default)]
    pub withholds_access: bool,
    /// The steps whose sources the sender would fetch for the node. If the node cannot, it fails before its first change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub offered_sources: Vec<String>,
    /// The document is refused unless this contains the last run that the node has seen.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lineage: Option<Box<crate::lineage::Lineage>>,
}

/// Largest document that an agent accepts.
pub const DOCUMENT_BYTES_MAX: usize = 16 << 20;

impl fmt::Debug for ApplyRequest {
    /// Omits the document, which may contain secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApplyRequest")
            .field("generation", &self.generation)
            .field("hash", &self.hash)
            .finish_non_exhaustive()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub enum ApplyEvent {
    Warning {
        message: String,
    },
    Started {
        step: String,
        index: usize,
        total: usize,
        /// Its time limit, counted from now.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        timeout_ms: Option<u64>,
    },
    Output {
        step: String,
        stream: LogStream,
        text: String,
    },
    Done {
        step: String,
        outcome: StepOutcome,
        duration_ms: u64,
    },
    Failed {
        step: String,
        exit_code: Option<i32>,
        message: String,
        /// The last lines of its output.
        log: Vec<String>,
    },
    /// The last event of a stream. `changed` is the number of steps that were executed.
    Finished {
        hash: String,
        phase: ConfigPhase,
        changed: usize,
        total: usize,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum LogStream {
    Stdout,
    Stderr,
}

/// A line of the stream from `GET /logs?lines=N&step=ID&follow=true`: the output of configuration steps.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[schemars(
    description = "A line of output of a node's configuration step. Without a node, `muster logs` prints lines of the schema `up-line`."
)]
pub struct LogLine {
    pub at: Timestamp,
    pub step: String,
    pub stream: LogStream,
    pub text: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "lowercase")]
pub enum CheckKind {
    /// An ICMP echo to the node's address, sent by the owner.
    Ping,
    /// The agent responds to the owner.
    Agent,
    /// A TCP connection to the node's own address.
    Port { port: u16 },
    /// A GET request that returns 2xx or 3xx.
    Url { url: String },
    /// A command that exits 0.
    Command { command: Vec<String> },
    /// A systemd unit is active.
    Unit { name: String },
    /// A login to a database that uses `MySQL`'s protocol.
    Mysql(MysqlLogin),
}

/// Credentials and the name of a database, on port 3306.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MysqlLogin {
    pub database: String,
    pub user: String,
    pub password: Redacted<String>,
}

impl MysqlLogin {
    pub const PORT: u16 = 3306;
}

/// Without the password: `database app as web`.
impl fmt::Display for MysqlLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "database {} as {}", self.database, self.user)
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Check {
    #[serde(flatten)]
    pub kind: CheckKind,
    /// How long it may keep failing before the node counts as failed.
    pub timeout_ms: u64,
    /// How long it must pass without interruption.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub stable_ms: u64,
}

fn is_zero<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// The results of the last health checks that the owner requested.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct HealthReport {
    /// When they were run.
    pub at: Timestamp,
    /// Since when all of them pass, or not all of them, as far as known.
    pub since: Timestamp,
    /// Whether all have passed since its agent started; until then, services may still be starting.
    pub has_passed: bool,
    /// Checks that did not pass, with the reason: `port 80: connection refused`.
    pub failing: Vec<String>,
}

impl HealthReport {
    /// The report after further checks, of which those in `failing` did not pass.
    pub fn after(last: Option<Self>, at: Timestamp, failing: Vec<String>) -> Self {
        let has_passed = failing.is_empty() || last.as_ref().is_some_and(|last| last.has_passed);
        let same = last.filter(|last| last.failing.is_empty() == failing.is_empty());
        Self { at, since: same.map_or(at, |last| last.since), has_passed, failing }
    }
}

/// `POST /checks` takes `Vec<Check>` and returns a stream of these events, which ends when all checks have passed or
/// one has finally failed. A failing check is retried with growing pauses until its time is up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckEvent {
    pub index: usize,
    /// What is checked, for display: `port 8080`.
    pub check: String,
    pub state: CheckState,
    /// Why it does not pass yet, or why it failed: `connection refused`. Does not repeat what is checked.
    pub reason: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum CheckState {
    Waiting,
    Passed,
    Failed,
}

/// The first frame after the upgrade of `POST /v1/exec` (`Upgrade: muster-exec`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecRequest {
    pub command: Vec<String>,
    #[serde(default)]
    pub env: BTreeMap<String, String>,
    pub cwd: Option<String>,
    pub user: Option<String>,
    /// Runs in a terminal of this size; without one, with three pipes.
    pub tty: Option<WindowSize>,
}

/// The content of the first frame: the request, and whether its command follows in separate frames.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecHead {
    #[serde(flatten)]
    pub request: ExecRequest,
    /// The length in bytes of the command's words in the following `Request` frames, each terminated by a zero byte. The
    /// request's own `command` is then empty.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub words_bytes: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WindowSize {
    pub columns: u16,
    pub rows: u16,
}

/// The last frame of an exec.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExecExit {
    /// The exit code; 128 + n if it was ended by signal n; 127 if the command does not exist, 126 if it cannot be executed.
    pub code: i32,
    /// Why it could not be started.
    pub error: Option<String>,
    /// How many bytes of standard input the command has read. `None` on a terminal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stdin_bytes: Option<u64>,
}
