//! Copies files of nodes or hosts to this machine, as one archive from each.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use muster_console::error::Failure;
use muster_storage::Excludes;
use tokio::sync::Semaphore;
use tokio::task::{JoinSet, spawn_blocking};

use super::location::Remote;
use super::pack::Size;
use super::progress::Progress;
use super::report::CopyReport;
use super::run_exec::Exec;
use super::unpack::{LocalTarget, Received, unpack};

const SEND: &str = include_str!("send.sh");
/// How often the size of a download is read.
const MEASURE_EVERY: Duration = Duration::from_secs(1);

/// Files of other machines that are copied here.
pub(super) struct Download {
    pub(super) exec: Exec,
    pub(super) cache: PathBuf,
    pub(super) target: PathBuf,
    pub(super) excludes: Excludes,
    pub(super) limit: Semaphore,
    pub(super) progress: Arc<Progress>,
}

impl Download {
    pub(super) async fn run(self: Arc<Self>, sources: Vec<Remote>) -> Result<Vec<CopyReport>, Failure> {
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
        let received = Received { archive, sha256, name, excludes: self.excludes.clone() };
        spawn_blocking(move || unpack(received, &target)).await.map_err(|error| error.to_string())?.map_err(failed)
    }
}
