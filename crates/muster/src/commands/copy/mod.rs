//! `muster copy`: copies files and folders between this machine, nodes, hosts and storage systems.

mod distribute;
mod from_nodes;
mod location;
mod pack;
mod progress;
mod report;
mod run_exec;
mod to_nodes;
mod unpack;

use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use muster_api::Permission;
use muster_cluster::context::Context;
use muster_console::env::SSH_CONFIG;
use muster_console::error::Failure;
use muster_console::exit::ExitStatus;
use muster_storage::{Access, CopyOptions, Excludes, Location, Order};
use muster_types::{ByteSize, Redacted};
use tokio::sync::Semaphore;

use crate::declaration::{Declaration, Execution, Route, Run, Section};
use crate::storage::{self, failure};
use from_nodes::Download;
use location::{Place, Remote};
use progress::Progress;
pub(crate) use progress::{describe, show_while};
use report::Summary;
pub(crate) use report::print_failures;
use run_exec::{Exec, FANOUT};
use to_nodes::{Upload, suit_archives};

/// Copy files and folders between this machine, nodes and storage systems
///
/// A path on nodes is `NODES:/PATH` or `NODES:~/PATH`. A URL begins with s3://, s3+https://, swift://, sftp://, https:// or davs://.
/// A destination that ends with `/` is a folder to copy into; otherwise it is the path of the copy. Files appear complete or not at
/// all. What the destination has already is not sent again, so the same command continues an interrupted copy. From several nodes,
/// each gets a folder of its own.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster copy app.conf '@web:/etc/app/'\n  muster copy --delete --exclude .git site 'web-[1-3]:/srv/site'\n  \
                        muster copy '*:/var/log/syslog' logs          logs/web-1/syslog, logs/web-2/syslog…\n  \
                        muster copy lab:db-1:/srv/dump.sql .           from a node of another cluster\n  \
                        muster copy --hosts tool.sh 'n[01-16]:~/bin/'  without a cluster, over ssh\n  \
                        muster copy results s3://lab/2026/\n  \
                        muster copy --background sftp://ops@old.example.org/srv/data s3://archive/data\n\n\
                        With `--hosts`, and from nodes, machines need `sh`, `tar` and `mktemp`. With `sha256sum`, such copies are verified."
)]
#[expect(clippy::struct_excessive_bools, reason = "independent flags")]
pub(crate) struct Args {
    /// Files, folders and URLs, and last the destination
    #[arg(required = true, num_args = 2.., value_name = "PATH")]
    paths: Vec<OsString>,
    /// Remove what only the destination has in the copied folders
    #[arg(long)]
    delete: bool,
    /// Neither copy nor remove what matches, by the rules of rsync: '*.o', /build, cache/
    #[arg(long, value_name = "PATTERN")]
    exclude: Vec<String>,
    /// Only list what would be copied and removed
    #[arg(short = 'n', long)]
    dry_run: bool,
    /// Limit the rate, for each node: 10M; a number without a unit means KiB per second
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    bwlimit: Option<u64>,
    /// Return at once, and continue until it is done; see `muster transfer`. Not for nodes
    #[arg(long, conflicts_with_all = ["dry_run", "hosts"])]
    background: bool,
    /// The names before the colon are hosts that ssh reaches, without a cluster or an agent
    #[arg(long)]
    hosts: bool,
    /// Configuration file of ssh for `--hosts` and SFTP, instead of ~/.ssh/config
    #[arg(long, value_name = "FILE", env = SSH_CONFIG)]
    ssh_config: Option<PathBuf>,
    /// Maximum number of machines in parallel; default: all for a copy to nodes, otherwise 64
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=1024))]
    fanout: Option<u16>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::UseNodes(3)),
    documents: &[report::DOCUMENTS],
    // The processes that it starts find the way to the nodes. A transfer on a controller uses that machine's credentials.
    execution: |args| Execution::new(if args.background { Route::Look(Permission::Admin) } else { Route::Here }),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

fn parse_rate(text: &str) -> Result<u64, String> {
    let unit = if text.ends_with(|last: char| last.is_ascii_digit()) { "K" } else { "" };
    format!("{text}{unit}").parse().map(|ByteSize(rate)| rate).map_err(|error| error.to_string())
}

struct Copy<'a> {
    args: &'a Args,
    options: CopyOptions,
    progress: Arc<Progress>,
    context: &'a Context,
}

async fn run(args: Args, context: &Context) -> Result<ExitStatus, Failure> {
    let Args { delete, dry_run, bwlimit, .. } = args;
    Excludes::new(&args.exclude).map_err(failure)?;
    let options = CopyOptions {
        excludes: args.exclude.clone(),
        delete,
        dry_run,
        bytes_per_second: bwlimit,
        ..CopyOptions::default()
    };
    let (copy, started) = (Copy { args: &args, options, progress: Arc::default(), context }, Instant::now());
    let summary = show_while(Box::pin(copy.run()), || copy.progress.line(), &context.printer).await?;
    summary.print(started.elapsed(), dry_run, &context.printer)
}

impl Copy<'_> {
    async fn run(&self) -> Result<Summary, Failure> {
        let mut sources: Vec<Place> = self.args.paths.iter().map(|word| Place::parse(word)).collect();
        let target = sources.pop().expect("there are two paths");
        let remote: Vec<Remote> = sources.iter().filter_map(|place| place.remote().cloned()).collect();
        let has_url = sources.iter().chain([&target]).any(|place| matches!(place, Place::Url(_)));
        let between = "a path on nodes is NODES:/PATH; copy to this machine first, and from there to other nodes";
        match &target {
            _ if self.args.background && (target.remote().is_some() || !remote.is_empty()) => Err(Failure::usage(
                "`--background` does not work with nodes",
                "run it again if it is interrupted: it continues",
            )),
            Place::Remote(target) if remote.is_empty() => self.to_nodes(&sources, target).await,
            Place::Here(path) if remote.len() == sources.len() => self.download(remote, path.clone()).await,
            Place::Url(url) if remote.len() == sources.len() => self.store_from_nodes(remote, url).await,
            _ if !remote.is_empty() => Err(Failure::usage("cannot copy between nodes", between)),
            _ if !has_url => {
                Err(Failure::usage("none of the paths is on a node or a URL", "a path on nodes is NODES:/PATH"))
            }
            _ => {
                let words = sources.iter().map(Place::word).collect::<Result<Vec<_>, _>>()?;
                self.transfer(&words, &target.word()?, self.options.clone()).await
            }
        }
    }

    fn exec(&self) -> Result<Exec, Failure> {
        let Args { hosts, ssh_config, .. } = self.args;
        Exec::new(self.context, *hosts, ssh_config.clone())
    }

    fn require_plain_options(&self, case: &str) -> Result<(), Failure> {
        if suit_archives(&self.options) {
            return Ok(());
        }
        let message = format!("`--delete`, `--dry-run` and `--bwlimit` do not work {case}");
        Err(Failure::usage(message, "if the machine has sshd, name it by a URL: sftp://HOST/PATH"))
    }

    async fn transfer(&self, sources: &[String], target: &str, options: CopyOptions) -> Result<Summary, Failure> {
        let mut access = Access::of_process();
        if let Some(file) = &self.args.ssh_config {
            access
                .variables
                .insert(SSH_CONFIG.to_owned(), Redacted::new(std::path::absolute(file)?.to_string_lossy().into()));
        }
        let sources = sources.iter().map(|source| storage::absolute(source)).collect::<Result<_, _>>()?;
        let (target, source_access) = (storage::absolute(target)?, access.clone());
        let order = Order { sources, target, options, source_access, target_access: access, guest: None };
        let transfers = storage::transfers(self.context);
        if self.args.background {
            return Ok(Summary {
                transfer: Some(transfers.submit(&order).await.map_err(failure)?),
                ..Summary::default()
            });
        }
        let connector = transfers.connector();
        self.progress.follow_storage(Some(Arc::clone(&connector.progress)));
        let report = transfers.run(&order, &connector).await.map_err(failure)?;
        self.progress.follow_storage(None);
        Ok(Summary { storage: Some(report), ..Summary::default() })
    }

    /// A folder for files on their way between nodes and storage systems. After a kill, the same command uses it again.
    fn staging(&self) -> Result<Staging, Failure> {
        let name = <sha2::Sha256 as sha2::Digest>::digest(format!("{:?}", self.args.paths));
        let folder = self.context.paths.cache.join("copies").join(hex::encode(&name[..12]));
        muster_stdx::create_private_dir(&folder)?;
        Ok(Staging(folder))
    }

    async fn to_nodes(&self, sources: &[Place], target: &Remote) -> Result<Summary, Failure> {
        if self.args.hosts {
            self.require_plain_options("with `--hosts`")?;
        }
        let (mut paths, mut staging) = (Vec::new(), None);
        for source in sources {
            let Place::Url(url) = source else {
                paths.push(source.path());
                continue;
            };
            let folder = match &staging {
                Some(Staging(folder)) => folder.clone(),
                None => staging.insert(self.staging()?).0.clone(),
            };
            let name = Location::parse(url).map_err(failure)?.name().to_owned();
            let path = folder.join(paths.len().to_string()).join(if name.is_empty() { "data" } else { &name });
            let options = CopyOptions { dry_run: false, delete: true, ..self.options.clone() };
            let fetched = self.transfer(std::slice::from_ref(url), &path.to_string_lossy(), options).await?;
            if fetched.storage.as_ref().is_some_and(|report| !report.failures.is_empty()) {
                return Ok(Summary { not_read: vec!["nothing was copied to the nodes".to_owned()], ..fetched });
            }
            paths.push(path);
        }
        let Self { args, options, progress, context } = self;
        Upload {
            sources: paths,
            target: target.clone(),
            options,
            fanout: args.fanout,
            exec: &self.exec()?,
            progress,
            context,
        }
        .run()
        .await
    }

    async fn download(&self, sources: Vec<Remote>, target: PathBuf) -> Result<Summary, Failure> {
        self.require_plain_options("for copies from nodes")?;
        let download = Download {
            exec: self.exec()?,
            cache: self.context.paths.cache.clone(),
            target,
            excludes: Excludes::new(&self.options.excludes).map_err(failure)?,
            limit: Semaphore::new(self.args.fanout.unwrap_or(FANOUT).into()),
            progress: Arc::clone(&self.progress),
        };
        Ok(Summary { nodes: Arc::new(download).run(sources).await?, ..Summary::default() })
    }

    /// The URL is treated like a path of this machine.
    async fn store_from_nodes(&self, sources: Vec<Remote>, url: &str) -> Result<Summary, Failure> {
        let (staging, location) = (self.staging()?, Location::parse(url).map_err(failure)?);
        let copy = staging.0.join(if location.ends_with_slash { "copy/" } else { "copy" });
        let Summary { nodes, .. } = self.download(sources, copy.clone()).await?;
        if nodes.iter().all(|node| node.error.is_some()) {
            return Ok(Summary { nodes, ..Summary::default() });
        }
        let (source, target) = (copy.to_string_lossy().into_owned(), url.trim_end_matches('/'));
        Ok(Summary { nodes, ..self.transfer(&[source], target, CopyOptions::default()).await? })
    }
}

struct Staging(PathBuf);

impl Drop for Staging {
    fn drop(&mut self) {
        fs_err::remove_dir_all(&self.0).ok();
    }
}
