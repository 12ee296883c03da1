//! `muster copy`: copies files and folders between this machine, nodes, hosts and storage systems.

pub(crate) mod report;

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use muster_api::Permission;
use muster_app::env::SSH_CONFIG;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_console::context::CommandContext;
use muster_copy::relay::Program;
use muster_copy::{Request, Summary};
use muster_storage::{Access, CopyOptions};
use muster_types::{ByteSize, Redacted};

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Copy files and folders between this machine, nodes and storage systems
///
/// A path on nodes is `NODES:/PATH` or `NODES:~/PATH`. A URL begins with s3://, s3+https://, swift://, sftp://, https:// or davs://.
/// A destination that ends with `/` is a folder to copy into; otherwise it is the path of the copy. Files appear complete or not at
/// all. What the destination has already is not sent again, so the same command continues an interrupted copy. From several nodes,
/// each gets a folder of its own. An overwritten file keeps its owner and mode.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster copy app.conf '@web:/etc/app/'\n  muster copy --delete --exclude .git site 'web-[1-3]:/srv/site'\n  \
                        muster copy '*:/var/log/syslog' logs          logs/web-1/syslog, logs/web-2/syslog…\n  \
                        muster copy lab:db-1:/srv/dump.sql .           from a node of another cluster\n  \
                        muster copy --hosts tool.sh 'n[01-16]:~/bin/'  without a cluster, over ssh\n  \
                        muster copy results s3://lab/2026/\n  \
                        muster copy --background sftp://ops@old.example.org/srv/data s3://archive/data"
)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub(crate) struct Args {
    /// Files, folders and URLs, and last the destination
    #[arg(required = true, num_args = 2.., value_name = "PATH")]
    paths: Vec<OsString>,
    /// Remove what only the destination has in the copied folders; nothing is removed after an error
    #[arg(long)]
    delete: bool,
    /// Neither copy nor remove what matches, by the rules of rsync: '*.o', /build, cache/
    #[arg(long, value_name = "PATTERN")]
    exclude: Vec<String>,
    /// Only list what would be copied and removed
    #[arg(long)]
    dry_run: bool,
    /// Also copy files that seem unchanged
    #[arg(short = 'I', long)]
    ignore_times: bool,
    /// Give existing files the mode of their source
    #[arg(short, long)]
    perms: bool,
    /// Limit the rate, for each node: 10M; a number without a unit means KiB per second
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    bwlimit: Option<u64>,
    /// Return at once, and continue until it is done; see `muster data transfer`. Not for nodes
    #[arg(long, conflicts_with_all = ["dry_run", "hosts"])]
    background: bool,
    /// The names before the colon are hosts that ssh reaches, without a cluster or an agent
    #[arg(long)]
    hosts: bool,
    /// Configuration file of ssh for `--hosts` and SFTP, instead of ~/.ssh/config
    #[arg(long, value_name = "FILE", env = SSH_CONFIG)]
    ssh_config: Option<PathBuf>,
    /// Maximum number of machines in parallel; default: all for a copy to nodes, otherwise 64
    #[arg(long = "parallel", value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024))]
    fanout: Option<u16>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::UseNodes(3)),
    documents: &[muster_copy::DOCUMENTS],
    // The processes that it starts find the way to the nodes. A transfer on a controller uses that machine's credentials.
    execution: |args| Execution::new(if args.background { Route::Look(Permission::Admin) } else { Route::Here }),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

fn parse_rate(text: &str) -> Result<u64, String> {
    let unit = if text.ends_with(|last: char| last.is_ascii_digit()) { "K" } else { "" };
    format!("{text}{unit}").parse().map(|ByteSize(rate)| rate).map_err(|error| error.to_string())
}

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let mut options: Vec<OsString> = context.is_direct.then(|| "--direct".into()).into_iter().collect();
    options.extend(context.controller.iter().flat_map(|name| ["--context".into(), name.into()]));

    let is_dry_run = args.dry_run;
    let started = Instant::now();
    let summary = perform(args, options, context).await?;
    if context.printer.is_text() {
        report::print(&summary, started.elapsed(), is_dry_run, &context.printer);
    } else {
        context.printer.json(&summary.document())?;
    }
    Ok(summary.status())
}

/// `options` tell the processes that reach the nodes where their commands run.
pub(crate) async fn perform(mut args: Args, mut options: Vec<OsString>, context: &Context) -> Result<Summary, Failure> {
    // Each machine has a process with pipes, and many open files.
    muster_sys::limits::raise_open_files().ok();
    let mut access = Access::of_process();
    if let Some(file) = args.ssh_config {
        let file = if file.starts_with("~") { file } else { std::path::absolute(file)? };
        access.variables.insert(SSH_CONFIG.to_owned(), Redacted::new(file.to_string_lossy().into()));
    }
    options.extend(context.cluster.iter().flat_map(|name| ["--cluster".into(), name.into()]));
    let request = Request {
        target: args.paths.pop().expect("there are two paths"),
        sources: args.paths,
        options: CopyOptions {
            excludes: args.exclude,
            delete: args.delete,
            dry_run: args.dry_run,
            bytes_per_second: args.bwlimit,
            forces: args.ignore_times,
            sets_modes: args.perms,
            ..CopyOptions::default()
        },
        is_background: args.background,
        has_hosts: args.hosts,
        yes: context.yes,
        fanout: args.fanout,
        access,
        transfers: crate::storage::transfers(context),
        program: Program { path: std::env::current_exe()?, options },
        cache: context.paths.cache.clone(),
        reporter: Arc::clone(&context.reporter),
    };
    muster_copy::run(&request).await
}
