//! The process that builds one image, as PID 1 of its own namespaces, so that its mounts and processes end with it.

pub(crate) mod base;
pub(crate) mod disk;
pub(crate) mod disk_import;
mod fetch;
mod import;
mod layer;
mod lists;
pub(crate) mod network_image;
mod output;
mod prepare;
mod report;
mod runner;
pub(crate) mod setup;

use std::io::{self, Read as _};
use std::path::Path;

use muster_sys::mount;
use nix::mount::MsFlags;

use crate::job::{Job, JobKind, WorkerLine};
use crate::worker::report::{WorkError, report_progress, send, system};
use crate::worker::runner::Runner;

/// Builds the image that standard input describes; returns the exit code. The calling process must be PID 1 of its own
/// mount namespace, and have only one thread.
pub fn run() -> io::Result<i32> {
    let mut text = Vec::new();
    io::stdin().read_to_end(&mut text)?;
    let job: Job = serde_json::from_slice(&text).map_err(io::Error::other)?;
    let (result, code) = match work(&job) {
        Ok(result) => (result, 0),
        Err(error) => {
            if !matches!(job.what, JobKind::Import { .. } | JobKind::ImportDisk { .. }) {
                lists::expire(&job);
            }
            (WorkerLine::Failed(error.failure(&job)), 1)
        }
    };
    send(&result)?;
    Ok(code)
}

fn work(job: &Job) -> Result<WorkerLine, WorkError> {
    nix::sys::stat::umask(nix::sys::stat::Mode::from_bits_truncate(0o022));
    mount::make_private()?;
    let plain = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    // Shows only the processes of this namespace; maintainer scripts look for theirs.
    mount::pseudo("proc", Path::new("/proc"), plain, "")?;
    if let Some(bytes) = job.memory {
        mount::pseudo("tmpfs", &job.work, MsFlags::empty(), &format!("mode=700,size={bytes}"))?;
    }
    let runner = Runner::new(job)?;
    let (tree, content) = match &job.what {
        JobKind::Base => {
            lists::update(job, &runner, job.refresh)?;
            base::build(job, &runner)?
        }
        JobKind::Layer { base, packages } => {
            let fetched = lists::update(job, &runner, job.refresh)?;
            layer::build(
                job,
                &runner,
                &layer::LayerPlan { lower: std::slice::from_ref(base), content: packages, fetched, recommended: true },
            )?
        }
        JobKind::BootLayer { base } => {
            let fetched = lists::update(job, &runner, job.refresh)?;
            let (lower, packages) = (std::slice::from_ref(base), &disk::boot_packages());
            disk::boot_layer(job, &runner, &layer::LayerPlan { lower, content: packages, fetched, recommended: false })?
        }
        JobKind::Disk { lower, packages, qemu_img } => {
            let fetched = !packages.is_empty() && lists::update(job, &runner, job.refresh)?;
            let (raw, content) =
                disk::build(job, &runner, &layer::LayerPlan { lower, content: packages, fetched, recommended: true })?;
            return Ok(WorkerLine::Done { bytes: disk_import::store(job, &runner, qemu_img, &raw)?, content });
        }
        JobKind::NetworkLayer { base, packages: content } => {
            let (fetched, lower) = (lists::update(job, &runner, job.refresh)?, std::slice::from_ref(base));
            network_image::boot_layer(job, &runner, &layer::LayerPlan { lower, content, fetched, recommended: false })?
        }
        JobKind::NetworkImage { lower, packages: content } => {
            let fetched = !content.is_empty() && lists::update(job, &runner, job.refresh)?;
            network_image::build(job, &runner, &layer::LayerPlan { lower, content, fetched, recommended: true })?
        }
        JobKind::ImportDisk { name, file, qemu_img } => {
            let content = format!("{name} {}", disk_import::check(qemu_img, file)?);
            return Ok(WorkerLine::Done { bytes: disk_import::store(job, &runner, qemu_img, file)?, content });
        }
        JobKind::Packages { status, packages } => {
            let content = fetch::fetch(job, &runner, status, packages)?;
            return Ok(WorkerLine::Done { bytes: 0, content });
        }
        JobKind::Import { file } => import::build(job, file)?,
    };
    let bytes = store(&tree, job, &runner)?;
    Ok(WorkerLine::Done { bytes, content })
}

/// Copies the result to its final folder, with hard links, extended attributes and whiteouts.
fn store(tree: &Path, job: &Job, runner: &Runner<'_>) -> Result<u64, WorkError> {
    let bytes = size_of(tree).map_err(system("measure the image"))?;
    let folder = job.target.parent().unwrap_or(&job.target);
    let status = nix::sys::statvfs::statvfs(folder).map_err(|error| system("measure the disk")(error.into()))?;
    let free = status.blocks_available() * status.fragment_size();
    if free < bytes {
        let (needed_mb, free_mb) = (bytes.div_ceil(1 << 20), free >> 20);
        return Err(WorkError::NoRoom { needed_mb, free_mb, folder: folder.to_owned() });
    }
    report_progress("storing the image", &format!("{} MB", bytes.div_ceil(1 << 20)));
    let arguments = ["-a".as_ref(), "--".as_ref(), tree.as_os_str(), job.target.as_os_str()];
    runner.run("cp", "storing the image", &arguments, &[])?;
    Ok(bytes)
}

/// Size on a disk with 4 KiB blocks. A file with several names counts once.
fn size_of(folder: &Path) -> io::Result<u64> {
    use std::os::unix::fs::MetadataExt as _;
    let mut seen = std::collections::HashSet::new();
    let mut open = vec![folder.to_owned()];
    let mut bytes = 0;
    while let Some(folder) = open.pop() {
        for entry in fs_err::read_dir(folder)? {
            let entry = entry?;
            let metadata = entry.metadata()?;
            if metadata.is_dir() {
                open.push(entry.path());
            }
            if metadata.nlink() < 2 || metadata.is_dir() || seen.insert(metadata.ino()) {
                bytes += metadata.len().div_ceil(4096).max(1) * 4096;
            }
        }
    }
    Ok(bytes)
}
