//! Builds the root of a node: layers, shared folders, devices, and kernel file systems.

use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use muster_sys::mount;
use nix::mount::MsFlags;

use crate::node::init::{NodeError, NodeStart, system};

/// Packages with alternatives, such as every Java, put links to manuals here. Images without manuals lack the folders,
/// and dpkg then fails to configure such packages.
const MANUALS: &str = "usr/share/man";
const MANUAL_SECTIONS: std::ops::RangeInclusive<u8> = 1..=8;
/// The shares of the node's memory that files in `/dev/shm` and `/run` may use.
pub(crate) const SHM_PERCENT: u64 = 50;
pub(crate) const RUN_PERCENT: u64 = 20;
pub(crate) const MEMORY_FLAGS: MsFlags = MsFlags::MS_NOSUID.union(MsFlags::MS_NODEV);

/// Stacks the layers and mounts what a node needs. The caller must have its own mount namespace.
pub(crate) fn build(start: &NodeStart) -> Result<(), NodeError> {
    mount::make_private()?;
    let lower: Vec<&Path> = start.lower.iter().map(PathBuf::as_path).collect();
    mount::overlay(&lower, &start.upper, &start.work, &start.root)?;
    let inside = |path: &Path| start.root.join(path.strip_prefix("/").unwrap_or(path));
    if start.binds.is_empty() {
        make_manual_folders(&start.root).map_err(system("create the folders for manual pages"))?;
    }
    for path in &start.binds {
        mount::bind_read_only(path, &inside(path))?;
    }
    for folder in &start.shared {
        let target =
            folder_in(&start.root, &folder.target).map_err(system("create the mount point of a shared folder"))?;
        mount::bind(&folder.source, &target)?;
    }
    for folder in &start.host_folders {
        let target =
            folder_in(&start.root, &folder.target).map_err(system("create the mount point of a host folder"))?;
        let show = if folder.writable { mount::bind } else { mount::bind_read_only };
        show(&folder.source, &target)?;
    }
    mount::bind(&start.hosts, &start.root.join("etc/hosts"))?;
    // An image may lack some mount points; existing folders stay as they are.
    for name in ["dev", "proc", "run", "sys"] {
        fs_err::create_dir_all(start.root.join(name)).map_err(system("create a mount point"))?;
    }
    let memory = start.size.memory.map(|memory| memory.0);
    devices(&start.root.join("dev"), memory)?;
    kernel_file_systems(&start.root)?;
    let options = format!("mode=755,size={}", share_of(memory, RUN_PERCENT));
    mount::pseudo("tmpfs", &start.root.join("run"), MEMORY_FLAGS, &options)?;
    fs_err::create_dir(start.root.join("run/lock")).map_err(system("make /run/lock"))?;
    own_disk(start)
}

/// Gives the node a folder on this machine's file system, for the `disks` of recipes: container engines and file servers
/// cannot work on an overlay. It is removed with the machine.
fn own_disk(start: &NodeStart) -> Result<(), NodeError> {
    let (source, target) = (start.upper.with_file_name("disk"), start.root.join("run/muster-disk"));
    for folder in [&source, &target] {
        fs_err::create_dir_all(folder).map_err(system("make the node's disk"))?;
    }
    Ok(mount::bind(&source, &target)?)
}

/// The size of a tmpfs: a percentage of the node's memory limit, or of this machine's memory if there is none.
pub(crate) fn share_of(memory: Option<u64>, percent: u64) -> String {
    memory.map_or_else(|| format!("{percent}%"), |bytes| (bytes / 100 * percent).to_string())
}

/// Creates the folders for manuals in a system with Debian packages.
pub(crate) fn make_manual_folders(root: &Path) -> io::Result<()> {
    if !root.join("var/lib/dpkg/info").is_dir() {
        return Ok(());
    }
    for section in MANUAL_SECTIONS {
        match folder_in(root, &Path::new(MANUALS).join(format!("man{section}"))) {
            // The manuals are elsewhere, behind a link.
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => return Ok(()),
            folder => folder?,
        };
    }
    Ok(())
}

/// Creates a folder in the node if it is missing. Refuses links on the way, which could lead out of the node's root.
fn folder_in(root: &Path, path: &Path) -> io::Result<PathBuf> {
    let mut folder = root.to_owned();
    for part in path.strip_prefix("/").unwrap_or(path) {
        folder.push(part);
        match folder.symlink_metadata() {
            Ok(metadata) if metadata.is_dir() => {}
            Ok(_) => {
                let at = folder.strip_prefix(root).unwrap_or(&folder).display().to_string();
                return Err(io::Error::new(
                    io::ErrorKind::NotADirectory,
                    format!("in the node, /{at} is not a folder"),
                ));
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => fs_err::create_dir(&folder)?,
            Err(error) => return Err(error),
        }
    }
    Ok(folder)
}

fn devices(dev: &Path, memory: Option<u64>) -> Result<(), NodeError> {
    mount::pseudo("tmpfs", dev, MsFlags::MS_NOSUID, "mode=755,size=64k")?;
    let fuse = Path::new("/dev/fuse").exists().then_some("fuse");
    for name in ["null", "zero", "full", "random", "urandom", "tty"].into_iter().chain(fuse) {
        let target = dev.join(name);
        fs_err::write(&target, "").map_err(system("make a device"))?;
        mount::bind(&Path::new("/dev").join(name), &target)?;
    }
    let make = |name: &str| fs_err::create_dir(dev.join(name)).map_err(system("create a folder in /dev"));
    make("pts")?;
    make("shm")?;
    mount::terminals(&dev.join("pts"))?;
    let options = format!("mode=1777,size={}", share_of(memory, SHM_PERCENT));
    mount::pseudo("tmpfs", &dev.join("shm"), MEMORY_FLAGS, &options)?;
    let links = [
        ("pts/ptmx", "ptmx"),
        ("/proc/self/fd", "fd"),
        ("/proc/self/fd/0", "stdin"),
        ("/proc/self/fd/1", "stdout"),
        ("/proc/self/fd/2", "stderr"),
    ];
    for (target, name) in links {
        symlink(target, dev.join(name)).map_err(system("create a link in /dev"))?;
    }
    Ok(())
}

/// Mounts `/proc` and `/sys`, and makes the parts that affect the machine itself read-only or hidden. A node's own network
/// settings stay writable.
fn kernel_file_systems(root: &Path) -> Result<(), NodeError> {
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    let proc = root.join("proc");
    mount::pseudo("proc", &proc, flags, "")?;
    mount::pseudo("sysfs", &root.join("sys"), flags | MsFlags::MS_RDONLY, "")?;
    let net = proc.join("sys/net");
    mount::bind(&net, &net)?;
    // A read-only mount of `sys` would include `net`, so its siblings are mounted read-only one by one.
    for name in ["abi", "debug", "dev", "fs", "kernel", "vm", "user"] {
        let path = proc.join("sys").join(name);
        if path.is_dir() {
            mount::bind_read_only(&path, &path)?;
        }
    }
    for name in ["sysrq-trigger", "irq", "bus", "fs", "acpi", "scsi"] {
        let path = proc.join(name);
        if path.exists() {
            mount::bind_read_only(&path, &path)?;
        }
    }
    for name in ["kcore", "keys", "timer_list"] {
        let path = proc.join(name);
        if path.exists() {
            mount::bind(Path::new("/dev/null"), &path)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manuals_have_folders_in_systems_of_debian_s_packages() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        make_manual_folders(root).unwrap();
        assert!(!root.join("usr").exists());
        fs_err::create_dir_all(root.join("var/lib/dpkg/info")).unwrap();
        make_manual_folders(root).unwrap();
        assert!(root.join("usr/share/man/man1").is_dir() && root.join("usr/share/man/man8").is_dir());
        fs_err::remove_dir_all(root.join("usr")).unwrap();
        symlink("/nowhere", root.join("usr")).unwrap();
        make_manual_folders(root).unwrap();
    }

    #[test]
    fn a_link_of_the_node_does_not_lead_out_of_it() {
        let folder = tempfile::tempdir().unwrap();
        let (root, outside) = (folder.path().join("root"), folder.path().join("outside"));
        fs_err::create_dir_all(root.join("srv")).unwrap();
        fs_err::create_dir(&outside).unwrap();
        symlink(&outside, root.join("home")).unwrap();
        assert_eq!(folder_in(&root, Path::new("/srv/a/b")).unwrap(), root.join("srv/a/b"));
        assert!(root.join("srv/a/b").is_dir());
        let refused = folder_in(&root, Path::new("/home/a")).unwrap_err();
        assert_eq!(refused.to_string(), "in the node, /home is not a folder");
        assert!(!outside.join("a").exists());
    }
}
