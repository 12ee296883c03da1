//! Reports whether installed updates wait for a reboot.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use muster_api::StatusReply;

use crate::node::Node;
use crate::parts::{Parts, StatusPart};

/// Packages of Debian and Ubuntu create it, and add their names to the file with the ending `.pkgs`.
const REQUEST: &str = "run/reboot-required";
/// Only nodes that run from memory have it. All their files are newer than the boot.
const DISKLESS: &str = "etc/systemd/system/muster-state.service";
const PACKAGES_SHOWN_MAX: usize = 5;

struct Reboot(Arc<Node>);

pub(crate) fn add(parts: &mut Parts) {
    parts.status(Reboot(Arc::clone(&parts.node)));
}

#[async_trait]
impl StatusPart for Reboot {
    async fn fill(&self, status: &mut StatusReply, _drift: bool) {
        // The clock may have been set since the agent has started.
        let booted_at = super::boot::this(None).map_or(self.0.boot.at, |boot| boot.at);
        let reason = reason(&self.0.root, &status.facts.kernel, booted_at.as_second());
        status.parts.insert(StatusReply::REBOOT.to_owned(), reason.unwrap_or_default().into());
    }
}

fn reason(root: &Path, running: &str, booted_at: i64) -> Option<String> {
    match new_kernel(&root.join("boot"), running, booted_at).filter(|_| !root.join(DISKLESS).exists()) {
        Some(version) if version == running => {
            return Some(format!("a new build of the kernel {version} is installed"));
        }
        Some(version) => return Some(format!("the kernel {version} is installed, and {running} runs")),
        None => {}
    }
    let request = Some(root.join(REQUEST)).filter(|path| path.exists())?;
    let names = fs_err::read_to_string(request.with_extension("pkgs")).unwrap_or_default();
    let names: std::collections::BTreeSet<&str> = names.split_whitespace().collect();
    let names: Vec<&str> = names.into_iter().take(PACKAGES_SHOWN_MAX).collect();
    Some(format!("an update of {} asks for it", if names.is_empty() { "a package".into() } else { names.join(", ") }))
}

/// The last kernel that was installed since the boot. Containers run a kernel that is not theirs.
fn new_kernel(folder: &Path, running: &str, booted_at: i64) -> Option<String> {
    fs_err::metadata(folder.join(format!("vmlinuz-{running}"))).ok()?;
    let kernels = fs_err::read_dir(folder).ok()?.flatten().filter_map(|entry| {
        let version = entry.file_name().to_str()?.strip_prefix("vmlinuz-")?.to_owned();
        Some((entry.metadata().ok()?.ctime(), version))
    });
    kernels.filter(|(installed, _)| *installed > booted_at).max().map(|(_, version)| version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kernel_counts_until_the_next_boot_and_a_request_until_it_is_gone() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            fs_err::create_dir_all(root.path().join(path).parent().unwrap()).unwrap();
            fs_err::write(root.path().join(path), text).unwrap();
        };
        write("boot/vmlinuz-6.1", "");
        assert_eq!(reason(root.path(), "6.0", 0), None);
        assert_eq!(reason(root.path(), "6.1", 0).unwrap(), "a new build of the kernel 6.1 is installed");
        write("boot/vmlinuz-6.2", "");
        assert_eq!(reason(root.path(), "6.1", 0).unwrap(), "the kernel 6.2 is installed, and 6.1 runs");
        assert_eq!(reason(root.path(), "6.1", i64::MAX), None);
        write(REQUEST, "");
        write("run/reboot-required.pkgs", "dbus\nlibc6\ndbus\n");
        assert_eq!(reason(root.path(), "6.1", i64::MAX).unwrap(), "an update of dbus, libc6 asks for it");
    }
}
