//! Provides Debian with systemd to test machines that run in namespaces.

pub(crate) mod repository;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::{PATIENCE, Sandbox, wait_for};

pub(crate) const START_SYSTEMD: &str = include_str!("start_systemd.sh");

/// Builds Debian 12 with these packages, and returns its folders as the `lowerdir` of an overlay. The first build needs the
/// network of this machine. The sandbox must have the shared images.
pub(crate) fn layers(sandbox: &Sandbox, packages: &str) -> String {
    layers_of("debian-12", sandbox, packages)
}

/// The same for another image.
pub(crate) fn layers_of(image: &str, sandbox: &Sandbox, packages: &str) -> String {
    let layers = [&["--with", packages][..], &[]].map(|packages| {
        let build = sandbox.start(&[&["image", "build", image, "--json"], packages].concat());
        let built = build.wait_within(Duration::from_mins(20)).success().json();
        let id = built["images"][0]["id"].as_str().expect("an image has an id");
        format!("{}/images/layers/{id}/root", crate::images().display())
    });
    layers.join(":")
}

/// The parent of the control groups of the machines that keep their files in this folder.
pub(crate) fn cgroup_for(folder: &Path) -> PathBuf {
    let unified = Path::new("/sys/fs/cgroup/unified");
    let root = if unified.exists() { unified } else { Path::new("/sys/fs/cgroup") };
    root.join(folder.file_name().expect("a temporary folder has a name"))
}

/// Waits until the processes of those machines have ended, and removes their control groups.
pub(crate) fn remove_cgroups(folder: &Path) {
    let cgroup = cgroup_for(folder);
    wait_for("the end of machines with systemd", PATIENCE, || {
        if cgroup.exists() {
            Command::new("find").arg(&cgroup).args(["-type", "d", "-delete"]).output().expect("there is `find`");
        }
        (!cgroup.exists()).then_some(())
    });
}
