//! Copies files of this machine to nodes or hosts: from node to node where agents can, otherwise as an archive to each machine.

use std::ffi::OsString;
use std::io;
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use muster_cluster::context::Context;
use muster_console::error::Failure;
use muster_console::exit::ExitStatus;
use muster_distribution::{Destination, Link, NodeResult, Origin, Source, Sources, Status};
use muster_storage::{CopyOptions, Excludes};
use parking_lot::Mutex;
use tokio::task::spawn_blocking;

use super::distribute::Relay;
use super::location::{Remote, Target};
use super::pack::{Size, own_name, pack};
use super::progress::Progress;
use super::report::{CopyReport, Summary};
use super::run_exec::{self, Exec};
use crate::commands::copy_relay::OLD_AGENT;
use crate::storage::failure;

const RECEIVE: &str = include_str!("receive.sh");
const MEASURE_EVERY: Duration = Duration::from_millis(500);

pub(super) struct Upload<'a> {
    pub(super) sources: Vec<PathBuf>,
    pub(super) target: Remote,
    pub(super) options: &'a CopyOptions,
    pub(super) fanout: Option<u16>,
    pub(super) exec: &'a Exec,
    pub(super) progress: &'a Progress,
    pub(super) context: &'a Context,
}

/// Whether these options work with archives.
pub(super) fn suit_archives(options: &CopyOptions) -> bool {
    !options.delete && !options.dry_run && options.bytes_per_second.is_none()
}

impl Upload<'_> {
    pub(super) async fn run(self) -> Result<Summary, Failure> {
        if self.exec.has_hosts() {
            return Ok(Summary { nodes: self.send_archive(&self.target.machines).await?, ..Summary::default() });
        }
        let machines = self.exec.names(&self.target.machines).await?;
        let set = |names: Vec<&str>| self.target.with_cluster(&muster_types::fold_names(names));
        let mut summary = Summary::default();
        for wave in machines.chunks(self.fanout.map_or(usize::MAX, usize::from)) {
            self.distribute(set(wave.iter().map(|machine| machine.name.as_str()).collect()), &mut summary).await?;
        }
        if suit_archives(self.options) {
            let old: Vec<CopyReport> =
                summary.nodes.extract_if(.., |node| node.error.as_deref() == Some(OLD_AGENT)).collect();
            if !old.is_empty() {
                summary
                    .nodes
                    .extend(self.send_archive(&set(old.iter().map(|report| report.node.as_str()).collect())).await?);
            }
        }
        Ok(summary)
    }

    fn describe(&self) -> io::Result<(Vec<Source>, Destination)> {
        let Target { folder, name } = Target::new(&self.target.path, self.sources.len());
        let source = |path: &PathBuf| {
            fs_err::metadata(path)?;
            Ok(Source {
                name: name.clone().map_or_else(|| own_name(path), |name| Ok(name.into()))?,
                path: path.clone(),
            })
        };
        let CopyOptions { excludes, delete, dry_run, bytes_per_second, .. } = self.options.clone();
        let own_name = name.as_ref().map(|_| own_name(&self.sources[0])).transpose()?.map(OsString::into_vec);
        let sources = self.sources.iter().map(source).collect::<io::Result<_>>()?;
        Ok((sources, Destination { folder, own_name, excludes, delete, dry_run, bytes_per_second }))
    }

    async fn distribute(&self, machines: String, summary: &mut Summary) -> Result<(), Failure> {
        let ((sources, destination), status) = (self.describe()?, Arc::new(Mutex::new(Status::default())));
        let (exec, path, shared) = (self.exec.clone(), self.target.path.clone(), Arc::clone(&status));
        let mut work = spawn_blocking(move || -> Result<(Vec<String>, Sources, Vec<NodeResult>), Failure> {
            let start = || Relay::start(exec.relay(&machines, &path));
            let first = start()?
                .map_err(|(code, text)| Failure::new(run_exec::reason(&text, code.into()), "", ExitStatus(code)))?;
            let (nodes, mut first) = (first.nodes.clone(), Some(first));
            let connect = || -> io::Result<Box<dyn Link>> {
                let relay = first.take().map_or_else(|| start()?.map_err(|(_, text)| io::Error::other(text)), Ok)?;
                if relay.nodes == nodes { Ok(Box::new(relay)) } else { Err(io::Error::other("the nodes have changed")) }
            };
            let (names, addresses): (Vec<_>, Vec<_>) = nodes.iter().cloned().unzip();
            let origin =
                Origin { sources: &sources, destination: &destination, addresses: &addresses, status: &shared };
            let (sources, results) = origin.run(connect)?;
            Ok((names, sources, results))
        });
        let (names, sources, results) = loop {
            match tokio::time::timeout(MEASURE_EVERY, &mut work).await {
                Ok(result) => break result.map_err(anyhow::Error::from)??,
                Err(_) => self.progress.follow(&status.lock()),
            }
        };
        let size = Size { files: sources.files(), bytes: sources.bytes() };
        summary
            .nodes
            .extend(names.into_iter().zip(results).map(|(name, result)| CopyReport::distributed(name, size, result)));
        summary.skipped = sources.skipped;
        summary.not_read = sources.failed.into_values().collect();
        Ok(())
    }

    async fn send_archive(&self, machines: &str) -> Result<Vec<CopyReport>, Failure> {
        let Target { folder, name } = Target::new(&self.target.path, self.sources.len());
        let (own, name) = (own_name(&self.sources[0])?, name.map(OsString::from));
        let count = self.exec.names(machines).await?.len();
        let (sources, given, cache) = (self.sources.clone(), name.clone(), self.context.paths.cache.clone());
        let excludes = Excludes::new(&self.options.excludes).map_err(failure)?;
        let packing = spawn_blocking(move || pack(&sources, given.as_deref(), &excludes, &cache));
        let packed = packing.await.map_err(anyhow::Error::from)??;
        for path in &packed.skipped {
            self.context.printer.note(&format!("skipped: {} is neither a file nor a folder", path.display()));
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
        self.progress.expect(count, Some(packed.size.bytes));
        let on_line = |machine: &str, line: &str| match line.split_whitespace().next().map(str::parse::<u64>) {
            Some(Ok(kibibytes)) => self.progress.arrived(machine, kibibytes.saturating_mul(1024)),
            _ => self.progress.done(machine, packed.size.bytes),
        };
        let fanout = self.fanout.unwrap_or(run_exec::FANOUT).to_string();
        let command = self.exec.on(machines, &["--jsonl", "--fanout", &fanout], &script);
        let results = run_exec::with_input(command, packed.file, on_line).await?;
        let report = |ran: run_exec::Ran| {
            let time = Duration::from_millis(ran.duration_ms);
            CopyReport::new(ran.node.clone(), ran.result().map(|()| packed.size), time)
        };
        Ok(results.into_iter().map(report).collect())
    }
}
