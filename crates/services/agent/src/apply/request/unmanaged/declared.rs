//! Lists the packages, files, accounts and units about which the node's document says something.

use muster_cloudinit::{GrantKind, Item, Step, StepKind, grants, keys_of};
use muster_unmanaged::accounts::{key_name, key_of, membership_name};
use muster_unmanaged::{Declaration, Extent, Kind, Subjects, digest};

use crate::apply::steps::Machine;
use crate::apply::steps::kinds::users::{sudo_file, sudo_rules};

/// All paths have the kind `File` here.
pub(super) fn subjects(machine: &Machine, steps: &[Step]) -> Subjects<Declaration> {
    let mut subjects = Subjects::<Declaration>::default();
    let mut add = |kind, name: &str, extent: Extent, says: &str| {
        let declaration = subjects.get_or_default(kind, name);
        declaration.digest = digest(format!("{}{says}", declaration.digest).as_bytes());
        declaration.extent = declaration.extent.max(extent);
    };

    for step in steps {
        for effect in step.effects() {
            if let Some(path) = effect.item.place() {
                add(Kind::File, path, extent_of(&effect.item), step.hash.as_str());
            } else if let Some((kind, name)) = subject_of(&effect.item) {
                let value = effect.value.as_ref().map(|value| value.expose().as_str()).unwrap_or_default();
                add(kind, name, Extent::Nothing, &format!("{:?} {value}", effect.item));
            }
        }
        if let StepKind::User(user) = &step.kind
            && !user.sudo.is_empty()
        {
            add(Kind::File, &sudo_file_of(machine, &user.name), Extent::Whole, &sudo_rules(user));
        }
    }

    for grant in grants(steps) {
        if let GrantKind::Group(group) = &grant.kind {
            add(Kind::Membership, &membership_name(&grant.user, group), Extent::Nothing, "");
        }
        for line in (grant.kind == GrantKind::Keys).then(|| keys_of(steps, &grant.user)).into_iter().flatten() {
            if let Some(fingerprint) = key_of(line).and_then(muster_pki::named::ssh_fingerprint) {
                add(Kind::Key, &key_name(&grant.user, &fingerprint), Extent::Nothing, line);
            }
        }
    }
    subjects
}

pub(super) fn sudo_file_of(machine: &Machine, user: &str) -> String {
    machine.path_on_node(&sudo_file(machine, user))
}

fn extent_of(item: &Item) -> Extent {
    match item {
        Item::Copy { is_tree: true, .. } | Item::Software { .. } => Extent::Tree,
        Item::File(_) | Item::Copy { .. } | Item::Link(_) | Item::Absence(_) => Extent::Whole,
        Item::Addition { .. } | Item::Line { .. } => Extent::Lines,
        _ => Extent::Nothing,
    }
}

/// For items that have no path of their own.
fn subject_of(item: &Item) -> Option<(Kind, &str)> {
    Some(match item {
        Item::User(name)
        | Item::Setting { user: name, .. }
        | Item::Creation { user: name, .. }
        | Item::FirstPassword { user: name, .. } => (Kind::Account, name),
        Item::Group(name) => (Kind::Group, name),
        Item::Unit(name) => (Kind::Unit, name),
        Item::Package(name) | Item::AbsentPackage(name) | Item::PackageFile(name) => (Kind::Package, name),
        Item::Hold(name) => (Kind::Hold, name),
        Item::Mount(_) => (Kind::File, "/etc/fstab"),
        Item::Hostname { .. } => (Kind::File, "/etc/hostname"),
        _ => return None,
    })
}
