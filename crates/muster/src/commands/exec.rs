//! `muster exec`: runs a command on one or more nodes, and reports the result of each.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::io::{IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use muster_api::{EVENT_VERSION, LogStream, Permission};
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::env::SSH_CONFIG;
use muster_app::error::Failure;
use muster_app::exit::{CODE_BROKEN_PIPE, ExitStatus};
use muster_app::outcome::about_node;
use muster_cluster::context::Context;
use muster_cluster::state::audit::AuditedCommand;
use muster_console::context::CommandContext;
use muster_console::output::printer::{Tone, with_head};
use muster_console::output::{Format, Printer};
use muster_console::values::parse_duration;
use muster_operations::exec::{
    self, Delivery, ExecReport, InputSource, Machines, OpenSink, OutputSink, Request, exit_status,
};
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Input, Route, Run, Section};

/// Run a command on nodes in parallel, and report the result of each
///
/// With one node, the exit code is that of the command. With several it is 0 if all succeeded, 3 if some did, 1 if none did.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster exec web-1 -- hostname\n  muster exec 'web-[1-3],@db' -- systemctl is-active app\n  \
                        muster exec '*' --timeout 10s -- cat /etc/hello\n  tar c . | muster exec '*' -- tar x -C /srv\n  \
                        muster exec @web -- sh -s < script.sh\n  \
                        muster exec --hosts 'n[01-16]' -- uptime        without a cluster, over ssh\n  \
                        muster node set expand @web | while read -r node; do muster exec --no-stdin \"$node\" -- hostname; done\n\n\
                        Every node gets the complete standard input. In a shell loop that reads lines from a pipe, use `-n`, \
                        so that the command does not consume them."
)]
pub(crate) struct Args {
    /// Nodes: web-1, web-[1-3,7], @group, '*', separated by commas; CLUSTER:NODES for another cluster
    #[arg(required_unless_present = "hosts")]
    pub(crate) nodes: Option<String>,
    /// Run on hosts over ssh instead, without a cluster or an agent: 'n[01-16]', ops@10.0.0.7:2222
    #[arg(long, value_name = "HOSTS", conflicts_with = "nodes")]
    pub(crate) hosts: Option<String>,
    /// Configuration file of ssh for `--hosts`, instead of ~/.ssh/config
    #[arg(long, value_name = "FILE", env = SSH_CONFIG)]
    ssh_config: Option<PathBuf>,
    /// The command with its arguments
    #[arg(required = true, last = true, value_name = "CMD")]
    pub(crate) command: Vec<OsString>,
    /// Do not pass standard input to the command
    #[arg(long, short = 'n')]
    no_stdin: bool,
    /// Stop the command after this time
    #[arg(long, value_name = "TIME", value_parser = parse_duration)]
    timeout: Option<Duration>,
    /// Maximum number of nodes to run on in parallel
    #[arg(long = "parallel", value_name = "N", default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=1024))]
    fanout: u16,
    /// Run the command as this user of the node
    #[arg(short, long)]
    user: Option<String>,
    /// Run the command in this folder of the node
    #[arg(long, value_name = "FOLDER")]
    cwd: Option<String>,
}

/// The results of a command on all nodes.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct ExecResult<'a> {
    version: Version,
    /// The exit code of `muster exec`.
    exit: u8,
    nodes: &'a [ExecReport],
}

/// Output lines of a command, and its result on each node.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(tag = "type", rename_all = "lowercase")]
pub(crate) enum Line<'a> {
    Output {
        v: u32,
        node: &'a str,
        stream: LogStream,
        text: &'a str,
        /// The line is longer than 1 MiB, and continues in the next event of this stream.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        goes_on: bool,
    },
    Exit {
        v: u32,
        node: &'a str,
        code: i32,
        error: Option<&'a str>,
        duration_ms: u64,
    },
}

documents! {
    const DOCUMENTS:
    "exec" => ExecResult<'_>,
    "exec-line" => Line<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Daily(7)),
    documents: &[DOCUMENTS],
    execution,
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

fn execution(args: &Args) -> Execution {
    // Runs on hosts without a cluster, with the ssh settings of this machine.
    let route = if args.hosts.is_some() { Route::Here } else { Route::Look(Permission::Operate) };
    let order = args.nodes.as_ref().map(|nodes| AuditedCommand {
        nodes: Some(nodes.clone()),
        action: format!("exec {nodes}"),
        arguments: args.command.join(OsStr::new(" ")).to_string_lossy().into_owned(),
    });
    Execution { input: Input::Everything, ends_with_reader: true, order, ..Execution::new(route) }
}

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let open = |names: &[String]| -> Arc<dyn OutputSink> {
        // Scripts rely on a single word before each line.
        let is_terminal = std::io::stdout().is_terminal();
        let label = |name: &String| if is_terminal { context.printer.with_host(name) } else { name.clone() };
        let labels: BTreeMap<String, String> = names.iter().map(|name| (name.clone(), label(name))).collect();
        let width = labels.values().map(String::len).max().unwrap_or(0);
        Arc::new(ExecPrinter { printer: context.printer.clone(), labels, width })
    };
    conclude(&perform(args, &open, context).await?, context)
}

pub(crate) async fn perform(args: Args, open: OpenSink<'_>, context: &Context) -> Result<Vec<ExecReport>, Failure> {
    let Args { nodes, hosts, ssh_config, command, no_stdin, timeout, fanout, user, cwd } = args;
    let machines =
        nodes.map_or_else(|| Machines::Hosts { hosts: hosts.unwrap_or_default(), ssh_config }, Machines::Nodes);
    let input = match (no_stdin, std::io::stdin().is_terminal()) {
        (true, _) => InputSource::None,
        (false, true) => InputSource::Terminal,
        (false, false) => InputSource::FileOrPipe,
    };
    let request = Request { command, input, timeout, fanout, user, cwd };
    exec::run(machines, request, open, context).await
}

impl<'a> ExecResult<'a> {
    pub(crate) fn new(nodes: &'a [ExecReport], status: ExitStatus) -> Self {
        Self { version: VERSION, exit: status.0, nodes }
    }
}

struct ExecPrinter {
    printer: Printer,
    /// What stands before the lines of each machine, by its name.
    labels: BTreeMap<String, String>,
    /// Of the longest label.
    width: usize,
}

impl OutputSink for ExecPrinter {
    fn delivery(&self) -> Delivery {
        match self.printer.format {
            Format::Json => Delivery::Result,
            Format::Text if self.labels.len() == 1 => Delivery::Bytes,
            Format::Text | Format::JsonLines => Delivery::Lines,
        }
    }

    fn bytes(&self, stream: LogStream, bytes: &[u8]) {
        if stream == LogStream::Stderr { self.printer.raw_error(bytes) } else { self.printer.raw(bytes) }
    }

    fn line(&self, node: &str, stream: LogStream, text: &str, goes_on: bool) {
        let Self { printer, labels, width } = self;
        let name = format!("{:<width$}", labels.get(node).map_or(node, String::as_str));
        if !printer.is_text() {
            // Names and strings can always be serialised.
            printer.json_line(&Line::Output { v: EVENT_VERSION, node, stream, text, goes_on }).ok();
        } else if stream == LogStream::Stderr {
            printer.note(&with_head(&format!("{}  ", printer.tone(&name, Tone::Busy)), text));
        } else {
            printer.line(&with_head(&format!("{}  ", printer.data_tone(&name, Tone::Busy)), text));
        }
    }

    fn is_open(&self) -> bool {
        self.printer.is_read()
    }
}

fn conclude(reports: &[ExecReport], context: &CommandContext) -> Result<ExitStatus, Failure> {
    let printer = &context.printer;
    let good = reports.iter().filter(|report| report.code == 0).count();
    let all = reports.iter().filter(|report| !report.is_gone).count();
    // If the reader has closed the output, no node has failed.
    let status = if printer.is_read() {
        exit_status(reports)
    } else {
        ExitStatus(u8::try_from(CODE_BROKEN_PIPE).unwrap_or(u8::MAX))
    };
    match printer.format {
        Format::Json => {
            printer.json(&ExecResult::new(reports, status))?;
            return Ok(status);
        }
        Format::JsonLines => {
            for ExecReport { node, code, error, duration_ms, .. } in reports {
                let (code, error, duration_ms) = (*code, error.as_deref(), *duration_ms);
                printer.json_line(&Line::Exit { v: EVENT_VERSION, node, code, error, duration_ms })?;
            }
            return Ok(status);
        }
        Format::Text => {}
    }
    std::io::stdout().flush().ok();
    let is_told = |report: &&ExecReport| {
        let has_failed =
            report.code != 0 && reports.len() > 1 && (printer.is_read() || report.code != CODE_BROKEN_PIPE);
        report.error.is_some() || has_failed
    };
    for report in reports.iter().filter(is_told) {
        let error = if report.is_gone && good > 0 {
            printer.tone("skipped:", Tone::Quiet)
        } else {
            printer.tone("error:", Tone::Bad)
        };
        match &report.error {
            Some(why) => printer.note(&format!("{error} {}", about_node(&report.node, why))),
            None => printer.note(&format!("{error} {}: exit {}", report.node, report.code)),
        }
    }
    if reports.len() > 1 && good < all && printer.is_read() {
        printer.note(&format!("{good} of {all} succeeded"));
    }
    Ok(status)
}
