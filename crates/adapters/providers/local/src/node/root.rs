//! Builds the root of a node: layers, shared folders, devices, and kernel file systems.

use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use muster_images::{folder_in, make_manual_folders};
use muster_sys::mount;
use nix::mount::MsFlags;

use crate::node::init::{NodeError, NodeStart, system};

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

fn devices(dev: &Path, memory: Option<u64>) -> Result<(), NodeError> {
    mount::pseudo("tmpfs", dev, MsFlags::MS_NOSUID, "mode=755,size=64k")?;
    let optional = ["fuse", "net/tun"].into_iter().filter(|name| Path::new("/dev").join(name).exists());
    let make = |name: &str| fs_err::create_dir(dev.join(name)).map_err(system("create a folder in /dev"));
    make("net")?;
    for name in ["null", "zero", "full", "random", "urandom", "tty"].into_iter().chain(optional) {
        let target = dev.join(name);
        fs_err::write(&target, "").map_err(system("make a device"))?;
        mount::bind(&Path::new("/dev").join(name), &target)?;
    }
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
