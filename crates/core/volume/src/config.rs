//! Builds the cloud-config that exports a volume and mounts it on clients. Its templates follow the members of the cluster.

use std::collections::BTreeMap;

use muster_doc::Tree;
use muster_types::{GroupName, NodeName, VolumeIdentity};

use crate::Definition;

/// `mountpoint`: the empty folder is not exported while the volume is not mounted.
const EXPORT_OPTIONS: &str = "rw,sync,no_subtree_check,no_root_squash,mountpoint";
/// Programs wait while the server is away, and a client boots without it.
const MOUNT_OPTIONS: &str = "hard,nofail,_netdev,x-systemd.automount";

/// Starts the first line of the exports of a volume.
const HEAD: &str = "# The volume ";

/// The volumes that a node had when it got a configuration with these contents of files.
pub fn configured<'a>(files: impl Iterator<Item = &'a [u8]>, node: &NodeName) -> BTreeMap<String, VolumeIdentity> {
    let volume = |content: &[u8]| {
        let text = str::from_utf8(content.strip_prefix(HEAD.as_bytes())?).ok()?;
        let words: Vec<&str> = text.lines().next()?.split(' ').collect();
        let [name, "of", owner, "at", _, ref rest @ ..] = words[..] else { return None };
        let used_paths = rest.iter().filter(|word| word.starts_with('/')).map(|path| (*path).to_owned()).collect();
        (owner == node.as_str()).then(|| (name.to_owned(), VolumeIdentity { used_paths, ..VolumeIdentity::default() }))
    };
    files.filter_map(volume).collect()
}

pub(crate) fn exports_file(volume: &str) -> String {
    format!("/etc/exports.d/muster-{volume}.exports")
}

/// What the volume adds to the configuration of a group.
pub fn cloud_config(volume: &Definition, group: &GroupName) -> Option<Tree> {
    let Definition { name, mount, node, export, span, .. } = volume;
    let text = |text: &str| Tree::text(text, *span);
    let list = |items: &[&str]| Tree::seq(items.iter().map(|item| text(item)).collect(), *span);
    let one = |item: Tree| Tree::seq(vec![item], *span);
    if export.contains(group) {
        let server = format!("groups[\"{}\"].nodes | selectattr(\"name\", \"eq\", \"{node}\") | first", volume.group);
        let source = format!("{{{{ ({server}).address }}}}:{mount}");
        let line = list(&[&source, mount, "nfs4", MOUNT_OPTIONS, "0", "0"]);
        return Some(Tree::map([("packages", list(&["nfs-common"])), ("mounts", one(line))], *span));
    }
    if volume.group != *group {
        return None;
    }
    // Each client has its own line, since a line without clients would export the volume to everybody.
    let lines = export.iter().map(|group| {
        let line = format!("{mount} {{{{ client.address }}}}({EXPORT_OPTIONS})");
        format!("{{% for client in members(\"{group}\") %}}\n{line}\n{{% endfor %}}\n")
    });
    // With the size and the disks in this file, a plan shows their changes, and selects the node.
    let size = volume.size.map(|size| format!(", {} MiB", size.0 >> 20)).unwrap_or_default();
    let head = format!("{HEAD}{name} of {node} at {mount}{size} {}", volume.disks.join(" "));
    let lines: String = lines.collect();
    let content = format!("{}\n{{% if node.name == \"{node}\" %}}\n{lines}{{% endif %}}\n", head.trim_end());
    let path = exports_file(name);
    let file = Tree::map([("path", text(&path)), ("content", text(&content))], *span);
    let (packages, command): (&[&str], _) = if export.is_empty() {
        (&["lvm2"], "if systemctl --quiet is-active nfs-server; then exportfs -ra; fi")
    } else {
        let start = "systemctl --quiet is-active nfs-server || systemctl enable --now nfs-server; exportfs -ra";
        (&["lvm2", "nfs-kernel-server"], start)
    };
    let reload = [("name", text(&format!("volume-{name}"))), ("files", list(&[&path])), ("command", text(command))];
    let reload = Tree::map([("reload", one(Tree::map(reload, *span)))], *span);
    Some(Tree::map([("packages", list(packages)), ("write_files", one(file)), ("muster", reload)], *span))
}
