//! Builds bootable disks for virtual machines: the base, a layer with the kernel and cloud-init, and the packages of a group.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use muster_provider::ImageContent;
use muster_sys::mount;
use muster_types::ByteSize;
use nix::mount::{MntFlags, umount2};

use crate::job::Job;
use crate::worker::base::installed;
use crate::worker::layer::{self, LayerPlan};
use crate::worker::report::{WorkError, report_progress, system};
use crate::worker::runner::Runner;

/// The name of the disk in the folder of its image.
pub(crate) const FILE: &str = "disk.qcow2";
/// The size of built disks.
pub const BYTES: ByteSize = ByteSize(8 << 30);

/// What a machine with its own kernel needs in addition to the base, and the tools that `ASSEMBLE` uses.
const BOOT_PACKAGES: &str =
    "linux-image-cloud-amd64 tiny-initramfs udev cloud-init grub-pc-bin grub-efi-amd64-bin mtools fdisk e2fsprogs";
/// By default, the initramfs would get the drivers of the machine that builds it.
const INITRAMFS: &str = "AUTO_MODULES=no\nMICROCODE=no\nINCLUDE_MODULES=virtio_pci,virtio_blk,virtio_net,virtio_rng\n";
const ASSEMBLE: &str = include_str!("assemble.sh");
/// The script by which a virtual machine starts its agent. Built disks contain it, and others get it from cloud-init.
pub const MOUNT_SEED: &str = include_str!("mount-seed.sh");

pub(crate) fn boot_packages() -> ImageContent {
    ImageContent::of_packages(BOOT_PACKAGES.split(' ').map(str::to_owned).collect())
}

/// See `base::procedure`.
pub(crate) fn procedure() -> String {
    format!("{BYTES} {BOOT_PACKAGES} {INITRAMFS} {ASSEMBLE} {MOUNT_SEED}")
}

/// Builds the layer with the kernel, which all disks share.
pub(crate) fn boot_layer(job: &Job, runner: &Runner<'_>, plan: &LayerPlan<'_>) -> Result<(PathBuf, String), WorkError> {
    let settings = job.work.join("upper/etc/tiny-initramfs");
    fs_err::create_dir_all(&settings).map_err(system("create a folder"))?;
    fs_err::write(settings.join("tiny-initramfs.conf"), INITRAMFS).map_err(system("configure the initramfs"))?;
    layer::build(job, runner, plan)
}

/// Returns a raw disk in the work folder, and a description of its content.
pub(crate) fn build(job: &Job, runner: &Runner<'_>, plan: &LayerPlan<'_>) -> Result<(PathBuf, String), WorkError> {
    let assembly = Assembly::new(job, runner, plan)?;
    let bytes = BYTES.0.to_string();
    let environment = [("MOUNT_SEED", OsStr::new(MOUNT_SEED)), ("DISK_BYTES", bytes.as_ref())];
    assembly.run(runner, "writing the disk", ASSEMBLE, &environment)?;
    Ok((assembly.output.join("disk"), format!("{}\n{}", procedure(), installed(&assembly.tree)?)))
}

/// A complete system whose own tools write an image of it, from a second view of its files in which nothing else is mounted.
pub(super) struct Assembly {
    folder: PathBuf,
    /// `/run/tree` for the tools.
    pub(super) tree: PathBuf,
    /// `/run/output` for the tools.
    pub(super) output: PathBuf,
}

impl Assembly {
    /// Installs the packages of the plan first.
    pub(super) fn new(job: &Job, runner: &Runner<'_>, plan: &LayerPlan<'_>) -> Result<Self, WorkError> {
        let mut lower = plan.lower.to_vec();
        if !plan.content.is_empty() {
            lower.insert(0, layer::build(job, runner, plan)?.0);
            let unmounted = umount2(&job.work.join("root"), MntFlags::MNT_DETACH);
            unmounted.map_err(|error| system("unmount the layer")(error.into()))?;
        }
        let folder = job.work.join("disk");
        let assembly = Self { tree: folder.join("tree"), output: folder.join("output"), folder };
        let (tree, tools) = (assembly.folder("tree")?, assembly.folder("tools")?);
        let lower: Vec<&Path> = lower.iter().map(PathBuf::as_path).collect();
        mount::overlay_for_layer(&lower, &assembly.folder("upper")?, &assembly.folder("work")?, &tree)?;
        mount::bind(&tree, &tools)?;
        layer::kernel_file_systems(&tools)?;
        mount::bind(&tree, &assembly.folder("tools/run/tree")?)?;
        mount::bind(&assembly.folder("output")?, &assembly.folder("tools/run/output")?)?;
        Ok(assembly)
    }

    pub(super) fn folder(&self, name: &str) -> Result<PathBuf, WorkError> {
        let path = self.folder.join(name);
        fs_err::create_dir_all(&path).map(|()| path).map_err(system("create a folder"))
    }

    pub(super) fn run(
        &self,
        runner: &Runner<'_>,
        step: &'static str,
        script: &str,
        environment: &[(&str, &OsStr)],
    ) -> Result<(), WorkError> {
        report_progress(step, "");
        let tools = self.folder.join("tools");
        runner.run("chroot", step, &[tools.as_os_str(), "sh".as_ref(), "-c".as_ref(), script.as_ref()], environment)
    }
}
