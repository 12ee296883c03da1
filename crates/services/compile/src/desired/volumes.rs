//! Connects the volumes of a cluster file with its groups.

use muster_api::{Check, CheckKind};
use muster_doc::{Diagnostic, Spanned, codes};
use muster_provider::Factory;
use muster_spec::ClusterSpec;
use muster_types::{GroupName, NodeName};
use muster_volume::Definition;

/// A boot may check the file system first.
const MOUNT_TIMEOUT_MS: u64 = 60_000;

/// Reads the volumes, and lets the groups that mount one wait for the group that stores it.
pub(crate) fn read(spec: &mut ClusterSpec, out: &mut Vec<Diagnostic>) -> Vec<Definition> {
    let volumes = muster_volume::place(spec.section(), &spec.groups, out);
    for volume in &volumes {
        let server = volume.group.clone();
        for group in spec.groups.iter_mut().filter(|group| volume.export.contains(&group.name)) {
            if group.needs.iter().all(|need| need.value != server) {
                group.needs.push(Spanned { value: server.clone(), span: volume.span });
            }
        }
    }
    volumes
}

/// Refuses a volume that nodes without their own kernel would store or mount.
pub(crate) fn unsupported(volumes: &[Definition], group: &GroupName, factory: &dyn Factory) -> Option<Diagnostic> {
    let is_used = |volume: &&Definition| volume.group == *group || volume.export.contains(group);
    let volume = volumes.iter().find(is_used).filter(|_| factory.machine_kind().shares_kernel)?;
    let message = format!(
        "the volume `{}` needs nodes with their own kernel, which `{}` does not have",
        volume.name,
        factory.name()
    );
    let hint = "use `provider: qemu`, existing hosts or a cloud; the recipe `nfs` shares a folder between any nodes";
    Some(Diagnostic::error(codes::VOLUME, message, hint).at(volume.span, "needs LVM and NFS"))
}

/// With these checks, `up` and the controller notice a volume that an interrupted shrink has left unmounted.
pub(crate) fn checks(volumes: &[Definition], node: &NodeName) -> Vec<Check> {
    let check = |volume: &Definition| Check {
        kind: CheckKind::Command { command: vec!["mountpoint".to_owned(), volume.mount.clone()] },
        timeout_ms: MOUNT_TIMEOUT_MS,
        stable_ms: 0,
    };
    volumes.iter().filter(|volume| volume.node == *node).map(check).collect()
}
