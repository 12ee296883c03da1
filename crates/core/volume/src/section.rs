//! Reads the section `volumes` of cluster files, and assigns each volume to its node.

use muster_doc::read::{Field, Findings, MapReader, Read as _};
use muster_doc::{Diagnostic, Span, Spanned, codes, suggest};
use muster_spec::{GroupSpec, Section};
use muster_types::{ByteSize, GroupName, NodeName};
use serde_json::{Value, json};

const NAME_BYTES_MAX: usize = 40;
const SIZE_MIN: ByteSize = ByteSize(16 << 20);

/// The volumes of a file, as they are written.
#[derive(Debug, Default)]
pub struct Volumes(Vec<Written>);

#[derive(Debug)]
struct Written {
    name: Spanned<String>,
    size: Option<ByteSize>,
    mount: String,
    disks: Vec<String>,
    node: Option<Spanned<String>>,
    export: Vec<Spanned<String>>,
}

/// A volume of the cluster file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Definition {
    pub name: String,
    /// The smallest size that it may have.
    pub size: Option<ByteSize>,
    pub mount: String,
    /// Paths of devices.
    pub disks: Vec<String>,
    pub node: NodeName,
    /// The group of that node.
    pub group: GroupName,
    pub export: Vec<GroupName>,
    /// The position of its name.
    pub span: Span,
}

pub fn check_name(text: &str) -> Result<String, String> {
    let is_plain = text.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_".contains(letter));
    if is_plain && text.len() <= NAME_BYTES_MAX && text.starts_with(|letter: char| letter.is_ascii_alphanumeric()) {
        return Ok(text.to_owned());
    }
    Err(format!(
        "the name of a volume has 1 to {NAME_BYTES_MAX} letters, digits, `-` and `_`, and starts with neither sign"
    ))
}

/// Paths are written to fstab, exports, systemd units and tags of LVM, which have no common way of quoting.
pub fn check_path(text: &str) -> Result<String, String> {
    let is_part = |part: &str| {
        !matches!(part, "" | "." | "..")
            && part.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.+:".contains(letter))
    };
    let path = text.trim_end_matches('/');
    if path.strip_prefix('/').is_some_and(|rest| rest.split('/').all(is_part)) {
        return Ok(path.to_owned());
    }
    Err(format!("`{text}` is not an absolute path below `/` of letters, digits and `-_.+:`"))
}

pub fn check_size(text: &str) -> Result<ByteSize, String> {
    match text.parse::<ByteSize>() {
        Ok(size) if size < SIZE_MIN => Err(format!("`{text}` is less than {SIZE_MIN}; write a unit, as in 200G")),
        parsed => parsed.map_err(|error| error.to_string()),
    }
}

fn mistake(message: impl Into<String>, hint: impl Into<String>, span: Span) -> Diagnostic {
    Diagnostic::error(codes::VOLUME, message, hint).at(span, "here")
}

fn checked<T>(field: &Field<'_>, check: fn(&str) -> Result<T, String>, example: &str, out: &mut Findings) -> Option<T> {
    let text = String::read(field, out)?;
    check(&text)
        .map_err(|message| out.push(mistake(message, format!("write it as in `{example}`"), field.tree.span)))
        .ok()
}

fn volume(name: Spanned<String>, field: &Field<'_>, out: &mut Findings) -> Option<Written> {
    let mut map = MapReader::new(field.tree, "a volume", out)?;
    let size = map.field("size").and_then(|size| checked(&size, check_size, "size: 200G", out));
    let disks = map.field("disks").map(|disks| disks.items(true, out)).unwrap_or_default();
    let disks = disks.iter().filter_map(|disk| checked(disk, check_path, "disks: [/dev/sdb]", out)).collect();
    let (node, export) = (map.optional("node", out), map.list("export", true, out));
    let mount = map.field("mount");
    if mount.is_none() {
        map.missing("mount", "say where nodes see the volume, as in `mount: /srv/work`", out);
    }
    map.finish(out);
    let mount = checked(&mount?, check_path, "mount: /srv/work", out)?;
    Some(Written { name, size, mount, disks, node, export })
}

impl Section for Volumes {
    const KEY: &'static str = "volumes";

    fn read(field: &Field<'_>, out: &mut Findings) -> Self {
        let Some(map) = MapReader::new(field.tree, "`volumes`", out) else { return Self::default() };
        let mut all = Vec::new();
        for (key, tree) in map.entries() {
            match check_name(&key.text) {
                Ok(value) => all.extend(volume(Spanned { value, span: key.span }, &Field::new(&key.text, tree), out)),
                Err(message) => out.push(mistake(message, "rename it", key.span)),
            }
        }
        Self(all)
    }

    fn schema() -> Value {
        let text = |about: &str, example: &str| json!({"type": "string", "description": about, "examples": [example]});
        let list = |about: &str, example: &str| {
            let kinds = ["array", "string"];
            json!({"type": kinds, "items": {"type": "string"}, "description": about, "examples": [[example]]})
        };
        let properties = json!({
            "size": text("`up` grows the volume to this size; default: all of `disks`, or the size that it has", "200G"),
            "mount": text("Where its node and the groups of `export` see it", "/srv/work"),
            "export": list("Groups whose nodes mount it with NFS", "compute"),
            "node": text("Its node; default: the first one of the first group that is not in `export`", "store-1"),
            "disks": list("Empty devices of that node, if its provider cannot add disks", "/dev/sdb"),
        });
        let example = json!({"size": "200G", "mount": "/srv/work"});
        json!({
            "type": ["object", "null"],
            "additionalProperties": {
                "type": "object",
                "additionalProperties": false,
                "required": ["mount"],
                "properties": properties,
                "description": "A volume",
                "examples": [example],
            },
            "description": "File systems on LVM that can grow and shrink, and that other nodes mount with NFS",
            "examples": [{"scratch": example}],
        })
    }
}

/// Finds the node and the groups of each volume. Volumes with mistakes are left out.
pub fn place(volumes: Volumes, groups: &[GroupSpec], out: &mut Vec<Diagnostic>) -> Vec<Definition> {
    let mut placed: Vec<Definition> = Vec::new();
    for written in volumes.0 {
        let Some(volume) = place_one(written, groups, out) else { continue };
        match placed.iter().find_map(|other| conflict(&volume, other)) {
            Some(message) => out.push(mistake(message, "change one of them", volume.span)),
            None => placed.push(volume),
        }
    }
    placed
}

fn conflict(volume: &Definition, other: &Definition) -> Option<String> {
    let both = format!("the volumes `{}` and `{}`", other.name, volume.name);
    if let Some(disk) = volume.disks.iter().find(|disk| volume.node == other.node && other.disks.contains(disk)) {
        return Some(format!("{both} both use {disk}"));
    }
    let is_seen = |one: &Definition, by: &Definition| one.export.contains(&by.group);
    let meet = volume.node == other.node
        || is_seen(volume, other)
        || is_seen(other, volume)
        || volume.export.iter().any(|group| other.export.contains(group));
    (meet && volume.mount == other.mount).then(|| format!("{both} are both mounted at {}", volume.mount))
}

fn place_one(written: Written, groups: &[GroupSpec], out: &mut Vec<Diagnostic>) -> Option<Definition> {
    let Written { name, size, mount, disks, node, export } = written;
    let names: Vec<&str> = groups.iter().map(|group| group.name.as_str()).collect();
    for unknown in export.iter().filter(|group| !names.contains(&group.value.as_str())) {
        let (message, hint) =
            (format!("there is no group `{}`", unknown.value), suggest::hint(&unknown.value, &names, "group"));
        out.push(Diagnostic::error(codes::GROUP_UNKNOWN, message, hint).at(unknown.span, "no such group"));
    }
    let (clients, servers): (Vec<&GroupSpec>, Vec<&GroupSpec>) =
        groups.iter().partition(|group| export.iter().any(|name| name.value == group.name.as_str()));
    // Only these nodes exist at every size of their groups.
    let mut permanent = servers.iter().flat_map(|group| {
        let mut nodes = group.first_nodes(group.population.bounds().min);
        // A host that moves into the group does not become its first node.
        nodes.sort_by_key(|node| (node.group() != *group.prefix(), node.index()));
        nodes.into_iter().map(|node| (node, &group.name))
    });
    let Some((found, group)) =
        permanent.find(|(found, _)| node.as_ref().is_none_or(|node| node.value == found.as_str()))
    else {
        let hint = "it must be a node that always exists, in a group that is not in `export`, as in `node: store-1`";
        out.push(match node {
            Some(node) => {
                mistake(format!("`{}` cannot store the volume `{}`", node.value, name.value), hint, node.span)
            }
            None => mistake(format!("no node can store the volume `{}`", name.value), hint, name.span),
        });
        return None;
    };
    let is_label = |host: &muster_spec::HostSpec| {
        host.node.as_ref().filter(|_| host.mac.is_some()).or(host.label.as_ref()) == Some(&found)
    };
    if node.is_none() && groups.iter().flat_map(GroupSpec::hosts).any(is_label) {
        let message = format!("the node of the volume `{}` depends on the order of the hosts", name.value);
        out.push(mistake(message, format!("name it, as in `node: {found}`"), name.span));
    }
    if node.is_none() && permanent.any(|(_, other)| other != group) {
        let message = format!("the node of the volume `{}` depends on the order of the groups", name.value);
        let hint = format!("name it with `node`; a new volume would be created on {found}");
        out.push(Diagnostic::warning(codes::VOLUME, message, hint).at(name.span, "has no `node`"));
    }
    let export = clients.iter().map(|group| group.name.clone()).collect();
    Some(Definition {
        name: name.value,
        size,
        mount,
        disks,
        node: found,
        group: group.clone(),
        export,
        span: name.span,
    })
}
