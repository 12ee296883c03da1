//! Turns the steps of a plan into shell scripts for the volume's node.

use muster_types::ByteSize;
use muster_types::shell::quote;

use crate::config::exports_file;
use crate::{Source, Step};

/// The logical volume that protects a shrink.
pub(crate) const SNAPSHOT: &str = "muster-shrink";
/// Followed by `VOLUME.conf`: keeps the NFS server from starting while the volume is not mounted.
pub(crate) const OFFLINE_PREFIX: &str = "/etc/systemd/system/nfs-server.service.d/muster-shrink-";

/// The name of the logical volume of new volumes.
const LOGICAL: &str = "data";
const FUNCTIONS: &str = include_str!("steps.sh");

fn call(volume: &str, logical: Option<&str>, words: &[&str]) -> String {
    let (drop_in, exports) = (format!("{OFFLINE_PREFIX}{volume}.conf"), exports_file(volume));
    let variables = [
        ("group", volume),
        ("logical", logical.unwrap_or(LOGICAL)),
        ("snapshot", SNAPSHOT),
        ("drop_in", &drop_in),
        ("exports", &exports),
    ];
    let variables = variables.map(|(name, value)| format!("{name}={}", quote(value)));
    let words: Vec<String> = words.iter().map(|word| quote(word)).collect();
    format!("{}\n{FUNCTIONS}\n{}", variables.join(" "), words.join(" "))
}

/// Prints the smallest possible size of the file system, in bytes.
pub fn minimum_script(volume: &str, logical: &str) -> String {
    call(volume, Some(logical), &["print_minimum"])
}

/// What the removal of a volume does on the nodes that mount it with NFS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientStep {
    /// Unmounts it unless it is in use, so that the server can unmount it.
    Suspend,
    /// Undoes `Suspend`.
    Resume,
    /// Unmounts it in any case, and removes its line from fstab.
    Remove,
}

impl ClientStep {
    /// `server`: the address of the volume's node.
    pub fn script(self, volume: &str, server: &str, mount: &str) -> String {
        let function = match self {
            Self::Suspend => "suspend_client",
            Self::Resume => "resume_client",
            Self::Remove => "unmount_client",
        };
        call(volume, None, &[function, &format!("{server}:{mount}"), mount])
    }
}

impl Step {
    /// `logical`: the name of the logical volume, if it exists. `serial`: that of the provider's disk that the step names.
    pub fn script(&self, volume: &str, logical: Option<&str>, serial: &str) -> String {
        let run = |words: &[&str]| call(volume, logical, &[&["locked"], words].concat());
        let with_list = |function: &str, list: &[String]| {
            run(&std::iter::once(function).chain(list.iter().map(String::as_str)).collect::<Vec<_>>())
        };
        let sized = |function: &str, size: &ByteSize| run(&[function, &size.0.to_string()]);
        let allocating = |function: &str, size: Option<ByteSize>, all: &str| match size {
            Some(size) => run(&[function, "--size", &format!("{}b", size.0)]),
            None => run(&[function, "--extents", all]),
        };
        match self {
            Self::AddDisk(Source::Device(path)) => run(&["add_device", path]),
            Self::AddDisk(Source::Provider { .. }) => run(&["add_serial", serial]),
            Self::Create(size) => allocating("create", *size, "100%FREE"),
            Self::Activate => run(&["activate"]),
            Self::Format => run(&["format"]),
            Self::Mount(path) => run(&["mount_volume", path]),
            Self::Protect(path) => run(&["protect", path]),
            Self::Forget => run(&["forget"]),
            Self::Unexport(mounts) => with_list("unexport", mounts),
            Self::Extend(size) => allocating("extend", *size, "+100%FREE"),
            Self::GrowFileSystem => run(&["grow_file_system"]),
            Self::BeginShrink(tags) => with_list("begin_shrink", tags),
            Self::Unmount(path) => run(&["unmount_volume", path]),
            Self::Snapshot(size) => sized("take_snapshot", size),
            Self::ShrinkFileSystem(size) => sized("shrink_file_system", size),
            Self::RollBack => run(&["roll_back"]),
            Self::RemoveSnapshot => run(&["remove_snapshot"]),
            Self::Reduce(size) => sized("reduce", size),
            Self::MoveData { device, .. } => run(&["move_data", device]),
            Self::ReleaseDevice(path) => run(&["release_device", path]),
            Self::DeleteDisk(_) => run(&["release_serial", serial]),
            Self::CancelShrink => run(&["cancel_shrink"]),
            Self::EndShrink => run(&["end_shrink"]),
            Self::Destroy(mounts) => with_list("destroy", mounts),
        }
    }
}
