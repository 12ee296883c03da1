//! The mounts of logical volumes, as an agent reports them in its status.

use serde::{Deserialize, Serialize};

/// The key in `StatusReply::parts` of a list of [`VolumeMount`].
pub const MOUNTS_PART: &str = "mounts";

/// A logical volume that is mounted, or that Muster has entered in fstab.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeMount {
    /// Its volume group.
    pub volume: String,
    pub path: String,
    /// Whether Muster has written its line in fstab.
    pub is_managed: bool,
    pub state: MountState,
    pub used_bytes: Option<u64>,
    pub free_bytes: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MountState {
    Writable,
    ReadOnly,
    Unmounted,
    /// Unmounted by a shrink, which is running or was interrupted.
    Shrinking,
}
