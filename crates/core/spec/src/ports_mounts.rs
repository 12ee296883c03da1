//! Reads published ports and mounted folders of a group.

use muster_doc::read::{Field, Findings, MapReader};
use muster_doc::{Diagnostic, Key, Node, Spanned, Tree, codes};

use crate::model::{GroupSpec, MountSpec, PublishSpec};

/// Folders that a node needs to start.
const OWN: [&str; 14] = [
    "",
    "/bin",
    "/boot",
    "/dev",
    "/etc",
    "/lib",
    "/lib64",
    "/proc",
    "/run",
    "/sbin",
    "/sys",
    "/usr",
    "/var",
    "/var/lib/muster",
];
/// Folders below these cannot be replaced either.
const KERNELS: [&str; 4] = ["/dev/", "/proc/", "/run/", "/sys/"];

/// `8080:80`: port 8080 of the owner's machine is forwarded to port 80 of the nodes. `80` alone is the same port on both
/// sides. `{ port: "8080:80", anyone: true }` allows all users of that machine to use it.
pub(crate) fn publish(map: &mut MapReader<'_>, out: &mut Findings) -> Vec<PublishSpec> {
    let Some(field) = map.field("publish").filter(|field| !field.tree.is_null()) else { return Vec::new() };
    field.items(true, out).iter().filter_map(|item| published(item, out)).collect()
}

fn published(field: &Field<'_>, out: &mut Findings) -> Option<PublishSpec> {
    if field.tree.as_map().is_none() {
        return ports(field, false, out);
    }
    let mut map = MapReader::new(field.tree, "the published port", out)?;
    let port = map.field("port");
    if port.is_none() {
        map.missing("port", "add the ports, as in `port: 8080:80`", out);
    }
    let anyone = map.optional("anyone", out).unwrap_or(false);
    map.finish(out);
    ports(&port?, anyone, out)
}

fn ports(field: &Field<'_>, anyone: bool, out: &mut Findings) -> Option<PublishSpec> {
    const HINT: &str = "write a port of this machine and a port of the nodes, as in `8080:80`";
    let scalar = field.scalar("a published port", HINT, out)?;
    let (own, node) = scalar.text.split_once(':').unwrap_or((&scalar.text, &scalar.text));
    let port = |text: &str| text.trim().parse::<u16>().ok().filter(|port| *port > 0);
    if let (Some(port), Some(target)) = (port(own), port(node)) {
        return Some(PublishSpec { port, target, anyone, span: field.tree.span });
    }
    let message = format!("`{}` is not a port mapping", scalar.text);
    out.push(Diagnostic::error(codes::PUBLISH, message, HINT).at(field.tree.span, "not a port mapping"));
    None
}

/// Reports ports of the owner's machine that are published more than once.
pub(crate) fn check_published(groups: &[GroupSpec]) -> Vec<Diagnostic> {
    let all: Vec<&PublishSpec> = groups.iter().flat_map(|group| &group.publish).collect();
    let twice = all.iter().enumerate().filter_map(|(index, found)| {
        let first = all[..index].iter().find(|other| other.port == found.port)?;
        let message = format!("port {} is published twice", found.port);
        let hint = format!("choose another port of this machine, as in `{}:{}`", free(&all, found.port), found.target);
        let found = Diagnostic::error(codes::PUBLISH, message, hint).at(found.span, "taken");
        Some(found.related(first.span, "first published here"))
    });
    twice.collect()
}

fn free(all: &[&PublishSpec], port: u16) -> u16 {
    (port..=u16::MAX).find(|port| all.iter().all(|known| known.port != *port)).unwrap_or(port)
}

/// `/srv/site: ./site`, or `/srv/data: { from: /data, write: true }`.
pub(crate) fn mounts(map: &mut MapReader<'_>, out: &mut Findings) -> Vec<MountSpec> {
    let Some(field) = map.field("mounts").filter(|field| !field.tree.is_null()) else { return Vec::new() };
    let Some(entries) = field.tree.as_map() else {
        let hint = "write the mount point and the folder of this machine, as in `/srv/site: ./site`";
        field.wrong("a mapping", hint, out);
        return Vec::new();
    };
    entries.iter().filter_map(|(key, tree)| mount(key, tree, out)).collect()
}

fn mount(key: &Key, tree: &Tree, out: &mut Findings) -> Option<MountSpec> {
    let target = Spanned { value: key.text.trim_end_matches('/').to_owned(), span: key.span };
    if OWN.contains(&target.value.as_str()) || KERNELS.iter().any(|own| key.text.starts_with(own)) {
        let message = format!("`{}` is a system folder of the node and cannot be a mount point", key.text);
        let hint = "choose a folder such as /srv/site";
        out.push(Diagnostic::error(codes::MOUNT, message, hint).at(key.span, "system folder"));
        return None;
    }
    if !target.value.starts_with('/') || target.value.split('/').any(|part| part == ".." || part == ".") {
        let message = format!("`{}` cannot be a mount point", key.text);
        let hint = "write the absolute path of the mount point, as in `/srv/site: ./site`";
        out.push(Diagnostic::error(codes::MOUNT, message, hint).at(key.span, "not an absolute path"));
        return None;
    }
    if let Node::Scalar(scalar) = &tree.node {
        let source = Spanned { value: scalar.text.clone(), span: tree.span };
        return Some(MountSpec { source, target, writable: false });
    }
    let what = format!("the mount `{}`", key.text);
    let mut map = MapReader::new(tree, &what, out)?;
    let source = map.required("from", "name the folder of this machine, as in `from: ./site`", out);
    let writable = map.optional("write", out).unwrap_or(false);
    map.finish(out);
    Some(MountSpec { source: source?, target, writable })
}
