//! Builds the boot files of physical machines: loaders, kernel, initramfs, and the root file system as a squashfs.

use std::collections::BTreeSet;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

use muster_provider::ImageContent;
use muster_sys::mount;

use crate::Release;
use crate::job::Job;
use crate::worker::base::installed;
use crate::worker::disk::Assembly;
use crate::worker::layer::{self, LayerPlan};
use crate::worker::report::{WorkError, system};
use crate::worker::runner::Runner;

/// The kernel with all drivers, the loaders, and the tools of the first stage and of a node that switches others.
const PACKAGES: &str = "linux-image-amd64 firmware-linux-free initramfs-tools busybox zstd udev grub-cloud-amd64 ipxe fdisk \
                        e2fsprogs dosfstools squashfs-tools systemd-timesyncd ipmitool tpm2-tools efibootmgr nftables";
/// Microcode, and the firmware of the network cards and disk controllers of servers.
const FIRMWARE: &str = "intel-microcode amd64-microcode firmware-bnx2 firmware-bnx2x firmware-qlogic firmware-realtek \
                        firmware-misc-nonfree";
/// Debian 13 has moved the firmware of the driver `ice` there.
const FIRMWARE_OF_13: &str = "firmware-intel-misc";
/// The files below `/etc/initramfs-tools`. The same initramfs boots from the network and from the disk.
const INITRAMFS: [(&str, &str); 3] = [
    (
        "conf.d/muster",
        "MODULES=most\nBUSYBOX=y\nRESUME=none\nFSTYPE=ext4\nexport IUCODE_TOOL_INITRAMFS=early IUCODE_TOOL_SCANCPUS=no AMD64UCODE_INITRAMFS=early\n",
    ),
    (
        "hooks/muster",
        "#!/bin/sh\n[ \"$1\" != prereqs ] || exit 0\n. /usr/share/initramfs-tools/hook-functions\n\
         for program in lsblk wipefs; do copy_exec \"$(command -v $program)\"; done\n\
         manual_add_modules squashfs overlay loop efivarfs vfat nls_cp437 nls_ascii nls_utf8 tpm_tis tpm_crb\n",
    ),
    ("scripts/muster", include_str!("initramfs.sh")),
];
const ASSEMBLE: &str = include_str!("network_image.sh");

/// `drivers`: more packages, such as the firmware of a network card.
pub(crate) fn boot_packages(release: Release, drivers: &BTreeSet<String>) -> ImageContent {
    let own = [PACKAGES, FIRMWARE].into_iter().chain((release != Release::Debian12).then_some(FIRMWARE_OF_13));
    ImageContent::of_packages(
        own.flat_map(str::split_whitespace).map(str::to_owned).chain(drivers.iter().cloned()).collect(),
    )
}

/// What the layer with the kernel depends on besides its packages.
pub(crate) fn layer_procedure() -> String {
    format!("{INITRAMFS:?}")
}

/// See `base::procedure`.
pub(crate) fn procedure() -> String {
    format!("{PACKAGES} {FIRMWARE} {} {ASSEMBLE}", layer_procedure())
}

/// Builds the layer with the kernel, which all images share.
pub(crate) fn boot_layer(job: &Job, runner: &Runner<'_>, plan: &LayerPlan<'_>) -> Result<(PathBuf, String), WorkError> {
    for (name, text) in INITRAMFS {
        let path = job.work.join("upper/etc/initramfs-tools").join(name);
        let written = fs_err::create_dir_all(path.parent().unwrap_or(&path))
            .and_then(|()| fs_err::write(&path, text))
            .and_then(|()| fs_err::set_permissions(&path, std::fs::Permissions::from_mode(0o755)));
        written.map_err(system("configure the initramfs"))?;
    }
    let content = available(plan.content, &crate::worker::lists::snapshot(job));
    if content != *plan.content {
        crate::worker::report::report_progress(
            "leaving out firmware and microcode: the mirror has no non-free-firmware",
            "",
        );
    }
    let (tree, content) = layer::build(job, runner, &LayerPlan { content: &content, ..*plan })?;
    Ok((tree, format!("{}\n{content}", layer_procedure())))
}

/// `lists`: the folder with the package lists of apt.
fn available(wanted: &ImageContent, lists: &std::path::Path) -> ImageContent {
    let mut names = fs_err::read_dir(lists).into_iter().flatten().flatten().map(|entry| entry.file_name());
    let mut content = wanted.clone();
    if !names.any(|name| name.to_string_lossy().contains("non-free-firmware")) {
        content
            .packages
            .retain(|package| FIRMWARE.split_whitespace().chain([FIRMWARE_OF_13]).all(|name| name != package));
    }
    content
}

/// Returns the folder with the files, and a description of their content. The first layer of the plan has the kernel.
pub(crate) fn build(job: &Job, runner: &Runner<'_>, plan: &LayerPlan<'_>) -> Result<(PathBuf, String), WorkError> {
    let assembly = Assembly::new(job, runner, plan)?;
    mount::bind(&plan.lower[0], &assembly.folder("tools/run/boot")?)?;
    assembly.run(runner, "writing the boot files", ASSEMBLE, &[])?;
    Ok((assembly.output.clone(), format!("{}\n{}", procedure(), installed(&assembly.tree)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mirror_without_firmware_still_gives_an_image() {
        let (lists, wanted) = (tempfile::tempdir().unwrap(), boot_packages(Release::Debian13, &BTreeSet::new()));
        assert_eq!(available(&wanted, lists.path()).packages.len(), PACKAGES.split_whitespace().count());
        fs_err::write(lists.path().join("mirror_dists_trixie_non-free-firmware_binary-amd64_Packages"), "").unwrap();
        assert_eq!(available(&wanted, lists.path()), wanted);
    }
}
