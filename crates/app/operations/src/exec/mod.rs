//! Runs a command on nodes or hosts in parallel.

mod collect;
mod input;
mod job;
mod output;
mod over_ssh;
pub mod shell;

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use muster_api::{ExecRequest, LogStream, WORDS_BYTES_MAX};
use muster_app::code::ErrorCode;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::outcome::about_node;
use muster_app::report::Report;
use muster_cluster::agents::Agents;
use muster_cluster::context::Context;
use muster_cluster::select::select;
use muster_store::NodeRecord;
use muster_types::natural_order;
use schemars::JsonSchema;
use serde::Serialize;
use tokio::task::JoinSet;

use collect::Collector;
use job::{Job, NodeCommand};

/// A command to run on each machine.
pub struct Request {
    pub command: Vec<OsString>,
    pub input: InputSource,
    pub timeout: Option<Duration>,
    /// Maximum number of machines in parallel.
    pub fanout: u16,
    pub user: Option<String>,
    pub cwd: Option<String>,
}

pub enum Machines {
    /// A node set, with an optional prefix `CLUSTER:`.
    Nodes(String),
    /// Hosts that `ssh` reaches, without a cluster.
    Hosts { hosts: String, ssh_config: Option<PathBuf> },
}

/// Whether the command gets the standard input of this process, and what that is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InputSource {
    None,
    Terminal,
    FileOrPipe,
}

/// How the caller gets the output.
#[derive(Debug, Clone, Copy)]
pub enum Delivery {
    Bytes,
    Lines,
    /// Its beginning is part of each `ExecReport`.
    Result,
    LinesAndResult,
}

/// Receives the output while the command runs.
pub trait OutputSink: Send + Sync {
    fn delivery(&self) -> Delivery;

    fn bytes(&self, stream: LogStream, bytes: &[u8]);

    /// `continues`: the text is a part of a very long line, and not its last.
    fn line(&self, machine: &str, stream: LogStream, text: &str, continues: bool);

    /// Commands on nodes are stopped when nobody reads their output any more.
    fn is_open(&self) -> bool;
}

/// Creates the sink for the machines with these names.
pub type OpenSink<'a> = &'a dyn Fn(&[String]) -> Arc<dyn OutputSink>;

/// The result of the command on one node.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub struct ExecReport {
    pub node: String,
    /// The command's exit code; 255 if the node could not be reached, 124 after `--timeout`.
    pub code: i32,
    /// Why the command has no exit code of its own.
    pub error: Option<String>,
    pub stdout: String,
    pub stderr: String,
    /// The exact bytes, if they are not UTF-8: `stdout` then has U+FFFD in place of some.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stdout_base64: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stderr_base64: Option<String>,
    /// Output beyond 1 MiB was dropped.
    pub truncated: bool,
    pub duration_ms: u64,
    /// The node left the cluster before the command started, which is not a failure.
    #[serde(skip)]
    pub is_gone: bool,
}

impl ExecReport {
    /// Why the command has failed, if it has, beginning with the node.
    pub(crate) fn problem(&self) -> Option<String> {
        let last = self.stderr.lines().rfind(|line| !line.trim().is_empty()).map(str::to_owned);
        let reason = self.error.clone().or(last).unwrap_or_else(|| format!("exit code {}", self.code));
        (self.code != 0).then(|| about_node(&self.node, &reason))
    }
}

/// Returns the results in the natural order of the names.
pub async fn run(
    machines: Machines,
    request: Request,
    open: OpenSink<'_>,
    context: &Context,
) -> Result<Vec<ExecReport>, Failure> {
    check_length(&request.command)?;
    let mut reports = match machines {
        Machines::Nodes(nodes) => on_nodes(&nodes, request, open, context).await?,
        Machines::Hosts { hosts, ssh_config } => over_ssh::run(&hosts, ssh_config, request, open, context).await?,
    };
    reports.sort_by(|a, b| natural_order(&a.node, &b.node));
    let truncated =
        muster_types::fold_names(reports.iter().filter(|report| report.truncated).map(|report| report.node.as_str()));
    if !truncated.is_empty() {
        context.reporter.problem(
            &format!("the result has only the first MiB of the output of {truncated}"),
            "write the output to a file, and copy that",
        );
    }
    Ok(reports)
}

/// With one machine, that of the command.
pub fn exit_status(reports: &[ExecReport]) -> ExitStatus {
    let good = reports.iter().filter(|report| report.code == 0).count();
    match reports {
        [one] => ExitStatus(u8::try_from(one.code).unwrap_or(u8::MAX)),
        _ if good == 0 => ExitStatus::FAILED,
        _ if good == reports.iter().filter(|report| !report.is_gone).count() => ExitStatus::DONE,
        _ => ExitStatus::PARTLY,
    }
}

/// Why the command has not succeeded on all machines.
pub fn failure(reports: &[ExecReport]) -> Option<Failure> {
    let status = exit_status(reports);
    if status == ExitStatus::DONE {
        return None;
    }

    let mut problems = reports.iter().filter(|report| report.code != 0).map(|report| match &report.error {
        Some(error) => about_node(&report.node, error),
        None => format!("{}: exit code {}", report.node, report.code),
    });
    let first = problems.next().unwrap_or_else(|| "the command has run on no machine".to_owned());
    Some(Failure::of_nodes(&first, problems.count(), "", status).because(ErrorCode::CommandFailed))
}

/// Runs a command without input on one node, whose output goes to `sink`.
pub(crate) fn on_node(
    agents: &Arc<Agents>,
    node: NodeRecord,
    (args, timeout): (Vec<OsString>, Option<Duration>),
    sink: Arc<dyn OutputSink>,
) -> Result<impl Future<Output = ExecReport> + Send + use<>, Failure> {
    let request = ExecRequest { command: Vec::new(), env: [].into(), cwd: None, user: None, tty: None };
    let (command, input) =
        (NodeCommand { args, request, timeout }, input::Input::open(InputSource::None, 1, PathBuf::new())?);
    let collector = Collector { name: node.name.to_string(), sink };
    Ok(Job { agents: Arc::clone(agents), node, command: Arc::new(command), input: Arc::new(input), collector }.run())
}

/// A sink for output that is wanted only in the results.
pub(crate) struct Collected;

impl OutputSink for Collected {
    fn delivery(&self) -> Delivery {
        Delivery::Result
    }

    fn bytes(&self, _stream: LogStream, _bytes: &[u8]) {}

    fn line(&self, _machine: &str, _stream: LogStream, _text: &str, _continues: bool) {}

    fn is_open(&self) -> bool {
        true
    }
}

async fn on_nodes(
    nodes: &str,
    request: Request,
    open: OpenSink<'_>,
    context: &Context,
) -> Result<Vec<ExecReport>, Failure> {
    let (opened, chosen) = select(nodes, context).await?;
    if chosen.len() > 1 && context.reporter.wants_details() {
        context.reporter.report(Report::OnHosts(&opened.host_names().await?));
    }
    let agents = Arc::new(Agents::new(&opened)?);
    let settings = ExecRequest { command: Vec::new(), env: [].into(), cwd: request.cwd, user: request.user, tty: None };
    let command = Arc::new(NodeCommand { args: request.command, request: settings, timeout: request.timeout });
    let input = Arc::new(input::Input::open(request.input, chosen.len(), context.paths.cache.clone())?);
    let sink = open(&chosen.iter().map(|node| node.name.to_string()).collect::<Vec<_>>());
    let jobs = chosen.into_iter().map(|node| {
        let collector = Collector { name: node.name.to_string(), sink: Arc::clone(&sink) };
        Job { agents: Arc::clone(&agents), node, command: Arc::clone(&command), input: Arc::clone(&input), collector }
            .run()
    });
    let reports = all(jobs.collect(), request.fanout, &input).await?;
    if let Err(error) = input.leave() {
        tracing::debug!(%error, "cannot leave standard input where the command stopped reading");
    }
    Ok(reports)
}

/// Starts the jobs in order, `fanout` at a time, and supplies their input until all have ended.
async fn all(
    jobs: Vec<impl Future<Output = ExecReport> + Send + 'static>,
    fanout: u16,
    input: &input::Input,
) -> Result<Vec<ExecReport>, Failure> {
    let ended = async {
        let (mut waiting, mut running, mut reports) = (jobs.into_iter(), JoinSet::new(), Vec::new());
        loop {
            for job in waiting.by_ref().take(usize::from(fanout) - running.len()) {
                running.spawn(job);
            }
            let Some(report) = running.join_next().await else { return Ok(reports) };
            reports.push(report.map_err(anyhow::Error::from)?);
        }
    };
    tokio::select! {
        // Ends when all commands have ended.
        reports = ended => reports,
        // Never returns; input that is still unread at the end is dropped.
        never = input.keep_up() => match never {},
    }
}

/// Checked once, before the command starts on any node.
fn check_length(words: &[OsString]) -> Result<(), Failure> {
    let bytes: usize = words.iter().map(|word| word.len() + 1).sum();
    if bytes <= WORDS_BYTES_MAX {
        return Ok(());
    }
    let message = format!("the command is {bytes} bytes long, but the limit is {WORDS_BYTES_MAX}");
    let hint = "pass its arguments on standard input: `… | muster exec NODES -- xargs -d '\\n' COMMAND`";
    Err(Failure::usage(message, hint))
}
