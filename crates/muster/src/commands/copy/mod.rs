//! `muster copy`: copies files and folders to nodes and from nodes, by `muster exec`, so that it works with every controller.

mod location;
mod pack;
mod progress;
mod run_exec;
mod unpack;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use muster_cluster::context::Context;
use muster_console::documents;
use muster_console::env::SSH_CONFIG;
use muster_console::error::Failure;
use muster_console::exit::ExitStatus;
use muster_console::output::printer::Tone;
use muster_console::output::table::{bytes, duration};
use muster_console::output::{VERSION, Version, milliseconds};
use muster_types::natural_order;
use schemars::JsonSchema;
use serde::Serialize;
use tokio::sync::Semaphore;
use tokio::task::{JoinSet, spawn_blocking};

use crate::declaration::{Declaration, Execution, Route, Run, Section};
use location::{Place, Remote, Target};
use pack::{Size, own_name, pack};
use progress::Progress;
use run_exec::Exec;
use unpack::{LocalTarget, Received, unpack};

const RECEIVE: &str = include_str!("receive.sh");
const SEND: &str = include_str!("send.sh");
/// How often the size of a download is read.
const MEASURE_EVERY: Duration = Duration::from_secs(1);

/// Copy files and folders to nodes, or from nodes
///
/// A path on nodes is `NODES:/PATH` or `NODES:~/PATH`. A destination that ends with `/` is a folder to copy into; otherwise it is the path
/// of the copy. Files appear complete or not at all, with their modes and times; folders that exist keep theirs. From several nodes, each gets a folder of its own.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster copy app.conf '@web:/etc/app/'\n  muster copy site 'web-[1-3]:/srv/site'\n  \
                        muster copy '*:/var/log/syslog' logs          logs/web-1/syslog, logs/web-2/syslog…\n  \
                        muster copy lab:db-1:/srv/dump.sql .           from a node of another cluster\n  \
                        muster copy --hosts tool.sh 'n[01-16]:~/bin/'  without a cluster, over ssh\n\n\
                        Machines need `sh`, `tar` and `mktemp`. With `sha256sum`, copies are verified."
)]
pub(crate) struct Args {
    /// Files and folders, and last the destination
    #[arg(required = true, num_args = 2.., value_name = "PATH")]
    paths: Vec<OsString>,
    /// The names before the colon are hosts that ssh reaches, without a cluster or an agent
    #[arg(long)]
    hosts: bool,
    /// Configuration file of ssh for `--hosts`, instead of ~/.ssh/config
    #[arg(long, value_name = "FILE", env = SSH_CONFIG)]
    ssh_config: Option<PathBuf>,
    /// Maximum number of machines to copy to or from in parallel
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=1024))]
    fanout: u16,
}

/// The result of a copy.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Document<'a> {
    version: Version,
    /// The exit code of `muster copy`.
    exit: u8,
    nodes: &'a [CopyReport],
}

/// The result for one node or host.
#[derive(Debug, Serialize, JsonSchema)]
struct CopyReport {
    node: String,
    files: u64,
    bytes: u64,
    /// Why nothing was copied.
    error: Option<String>,
    duration_ms: u64,
}

impl CopyReport {
    fn new(node: String, result: Result<Size, String>, time: Duration) -> Self {
        let Size { files, bytes } = result.as_ref().copied().unwrap_or_default();
        Self { node, files, bytes, error: result.err(), duration_ms: milliseconds(time) }
    }
}

documents! {
    const DOCUMENTS:
    "copy" => Document<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::UseNodes(3)),
    documents: &[DOCUMENTS],
    // `muster exec`, which it starts, finds the way to the nodes.
    execution: |_| Execution::new(Route::Here),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &Context) -> Result<ExitStatus, Failure> {
    let mut places: Vec<Place> = args.paths.iter().map(|word| Place::parse(word)).collect();
    let target = places.pop();
    let exec = Exec::new(context, args.hosts, args.ssh_config)?;
    let started = Instant::now();
    let progress = Arc::new(Progress::default());
    let work = async {
        match (split(places), target) {
            ((here, remote), Some(Place::Remote(target))) if remote.is_empty() => {
                let sent = Upload { sources: here, target, fanout: args.fanout };
                sent.run(&exec, &progress, context).await
            }
            ((here, remote), Some(Place::Here(target))) if here.is_empty() => {
                let (cache, limit) = (context.paths.cache.clone(), Semaphore::new(args.fanout.into()));
                let download = Download { exec, cache, target, limit, progress: Arc::clone(&progress) };
                Arc::new(download).run(remote).await
            }
            ((_, remote), _) => {
                let hint = "a path on nodes is NODES:/PATH; copy to this machine first, and from there to other nodes";
                let message =
                    if remote.is_empty() { "none of the paths is on a node" } else { "cannot copy between nodes" };
                Err(Failure::usage(message, hint))
            }
        }
    };
    let mut reports = tokio::select! {
        // Ends when all machines are done.
        reports = work => reports?,
        // Only prints.
        never = progress.show(&context.printer, started) => match never {},
    };
    reports.sort_by(|one, other| natural_order(&one.node, &other.node));
    conclude(&reports, started, context)
}

fn split(places: Vec<Place>) -> (Vec<PathBuf>, Vec<Remote>) {
    let (mut here, mut remote) = (Vec::new(), Vec::new());
    for place in places {
        match place {
            Place::Here(path) => here.push(path),
            Place::Remote(place) => remote.push(place),
        }
    }
    (here, remote)
}

/// Files of this machine that are copied to others.
struct Upload {
    sources: Vec<PathBuf>,
    target: Remote,
    fanout: u16,
}

impl Upload {
    async fn run(self, exec: &Exec, progress: &Progress, context: &Context) -> Result<Vec<CopyReport>, Failure> {
        let Target { folder, name } = Target::new(&self.target.path, self.sources.len());
        let own = match self.sources.first() {
            Some(source) => own_name(source)?,
            None => OsString::new(),
        };
        let machines = exec.names(&self.target.machines).await?.len();
        let name = name.map(OsString::from);
        let (sources, given, cache) = (self.sources, name.clone(), context.paths.cache.clone());
        let packed =
            spawn_blocking(move || pack(&sources, given.as_deref(), &cache)).await.map_err(anyhow::Error::from)??;
        for path in &packed.skipped {
            context.printer.note(&format!("skipped: {} is neither a file nor a folder", path.display()));
        }
        let script = [
            "sh".into(),
            "-c".into(),
            RECEIVE.into(),
            "muster-copy".into(),
            folder.into(),
            name.unwrap_or_default(),
            own,
        ];
        progress.expect(machines, Some(packed.size.bytes));
        let on_line = |machine: &str, line: &str| match line.split_whitespace().next().map(str::parse::<u64>) {
            Some(Ok(kibibytes)) => progress.arrived(machine, kibibytes.saturating_mul(1024)),
            _ => progress.done(machine, packed.size.bytes),
        };
        let command = exec.on(&self.target.machines, &["--jsonl", "--fanout", &self.fanout.to_string()], &script);
        let results = run_exec::with_input(command, packed.file, on_line).await?;
        let report = |ran: run_exec::Ran| {
            let time = Duration::from_millis(ran.duration_ms);
            CopyReport::new(ran.node.clone(), ran.result().map(|()| packed.size), time)
        };
        Ok(results.into_iter().map(report).collect())
    }
}

/// Files of other machines that are copied here.
struct Download {
    exec: Exec,
    cache: PathBuf,
    target: PathBuf,
    limit: Semaphore,
    progress: Arc<Progress>,
}

impl Download {
    async fn run(self: Arc<Self>, sources: Vec<Remote>) -> Result<Vec<CopyReport>, Failure> {
        let count = sources.len();
        let mut jobs = JoinSet::new();
        for Remote { machines, path } in sources {
            let names = self.exec.names(&machines).await?;
            // A single machine that was named as such needs no folder of its own.
            let is_one = matches!(names.as_slice(), [one] if machines.ends_with(one.name.as_str()));
            self.progress.expect(names.len(), None);
            for machine in names {
                let target = self.local_target(count, (!is_one).then_some(machine.name.as_str()));
                let (download, path) = (Arc::clone(&self), path.clone());
                jobs.spawn(async move {
                    // The semaphore is never closed.
                    let _permit = download.limit.acquire().await.ok();
                    let started = Instant::now();
                    let result = download.fetch(&machine.address, &path, target).await;
                    CopyReport::new(machine.name, result, started.elapsed())
                });
            }
        }
        let mut reports = Vec::new();
        while let Some(report) = jobs.join_next().await {
            reports.push(report.map_err(anyhow::Error::from)?);
        }
        Ok(reports)
    }

    fn local_target(&self, sources: usize, folder: Option<&str>) -> LocalTarget {
        let text = self.target.as_os_str().as_encoded_bytes();
        let is_into = sources > 1 || text.ends_with(b"/") || self.target.file_name().is_none();
        match (folder, self.target.file_name()) {
            (Some(folder), _) => LocalTarget { folder: self.target.join(folder), name: None },
            (None, Some(name)) if !is_into => {
                let folder = self.target.parent().filter(|parent| !parent.as_os_str().is_empty());
                LocalTarget { folder: folder.unwrap_or(Path::new(".")).to_owned(), name: Some(name.into()) }
            }
            _ => LocalTarget { folder: self.target.clone(), name: None },
        }
    }

    async fn fetch(&self, machine: &str, path: &str, target: LocalTarget) -> Result<Size, String> {
        let failed = |error: std::io::Error| error.to_string();
        muster_stdx::create_private_dir(&self.cache).map_err(failed)?;
        let archive = tempfile::tempfile_in(&self.cache).map_err(failed)?;
        let script = ["sh", "-c", SEND, "muster-copy", path].map(OsString::from);
        let transfer = format!("{machine}:{path}");
        let length = || archive.metadata().map_or(0, |found| found.len());
        let sha256 = {
            let mut receiving = std::pin::pin!(self.exec.output_to_file(machine, &script, &archive));
            loop {
                match tokio::time::timeout(MEASURE_EVERY, &mut receiving).await {
                    Ok(result) => break result?,
                    Err(_) => self.progress.arrived(&transfer, length()),
                }
            }
        };
        self.progress.done(&transfer, length());
        let name = Path::new(path).file_name().filter(|_| path != "~" && path != "~/").map(PathBuf::from);
        let received = Received { archive, sha256, name };
        spawn_blocking(move || unpack(received, &target)).await.map_err(|error| error.to_string())?.map_err(failed)
    }
}

fn conclude(reports: &[CopyReport], started: Instant, context: &Context) -> Result<ExitStatus, Failure> {
    let good = reports.iter().filter(|report| report.error.is_none()).count();
    let status = match good {
        0 => ExitStatus::FAILED,
        good if good == reports.len() => ExitStatus::DONE,
        _ => ExitStatus::PARTLY,
    };
    let printer = &context.printer;
    if !printer.is_text() {
        printer.json(&Document { version: VERSION, exit: status.0, nodes: reports })?;
        return Ok(status);
    }
    for report in reports {
        if let Some(error) = &report.error {
            // Errors of connections start with the name already.
            let error = error.strip_prefix(&format!("{}: ", report.node)).unwrap_or(error);
            printer.note(&format!("{} {}: {error}", printer.tone("error:", Tone::Bad), report.node));
        }
    }
    let (files, size) =
        reports.iter().fold((0, 0), |(files, size), report| (files + report.files, size + report.bytes));
    let time = duration(started.elapsed().as_millis());
    printer.note(&format!("copied {files} files, {}, in {time}; {good} of {} machines", bytes(size), reports.len()));
    Ok(status)
}
