//! Replaces inventories of other tools in `hosts` by the hosts that they list.

use std::path::Path;

use muster_doc::read::{Findings, MapReader};
use muster_doc::{Diagnostic, Key, Node, Span, Tree, codes};
use muster_inventory::{Files, Host};

use super::{list_folder, read_bounded};
use crate::compile::layers::Folders;

/// The pattern for all hosts of an inventory.
const ALL: &str = "all";

/// Replaces each `{ inventory: FILE, group: PATTERN }` in the `hosts` of groups.
pub(in crate::compile) fn with_inventories(mut tree: Tree, folders: &Folders, out: &mut Vec<Diagnostic>) -> Tree {
    let mut findings = Findings::default();
    if let Some(groups) = entry(&mut tree, "groups")
        && let Node::Map(groups) = &mut groups.node
    {
        for hosts in groups.iter_mut().filter_map(|(_, group)| entry(group, "hosts")) {
            if lists_inventory(hosts) {
                *hosts = expanded(hosts, folders, &mut findings);
            }
        }
    }
    out.append(&mut findings.diagnostics);
    tree
}

fn entry<'a>(tree: &'a mut Tree, name: &str) -> Option<&'a mut Tree> {
    let Node::Map(entries) = &mut tree.node else { return None };
    entries.iter_mut().find(|(key, _)| key.text == name).map(|(_, value)| value)
}

fn is_inventory(tree: &Tree) -> bool {
    tree.get("inventory").is_some()
}

fn lists_inventory(hosts: &Tree) -> bool {
    is_inventory(hosts) || hosts.as_seq().is_some_and(|items| items.iter().any(is_inventory))
}

fn expanded(hosts: &Tree, folders: &Folders, out: &mut Findings) -> Tree {
    let items = hosts.as_seq().unwrap_or(std::slice::from_ref(hosts));
    let expand = |item: &Tree| if is_inventory(item) { listed(item, folders, out) } else { vec![item.clone()] };
    Tree::seq(items.iter().flat_map(expand).collect(), hosts.span)
}

fn listed(item: &Tree, folders: &Folders, out: &mut Findings) -> Vec<Tree> {
    // So that the rest of the file can still be checked. An error is always reported with it.
    let stand_in = |span| vec![Tree::text("unreadable", span)];
    let Some(mut map) = MapReader::new(item, "an inventory", out) else { return stand_in(item.span) };
    let file: Option<String> = map.required("inventory", "write the path of an inventory file", out);
    let pattern = map.optional::<String>("group", out).unwrap_or_else(|| ALL.to_owned());
    map.finish(out);
    let Some(file) = file else { return stand_in(item.span) };
    let span = item.get("inventory").map_or(item.span, |tree| tree.span);
    match read(&file, &pattern, folders.of(span)) {
        Ok(hosts) => hosts.iter().map(|host| host_tree(host, span)).collect(),
        Err(message) => {
            let hint = format!("`ansible-inventory -i {file} --list` shows how Ansible reads it");
            out.push(Diagnostic::error(codes::HOST, message, hint).at(span, "this inventory"));
            stand_in(span)
        }
    }
}

fn read(file: &str, pattern: &str, folder: &Path) -> Result<Vec<Host>, String> {
    let inventory = muster_inventory::read(file, &Below(folder)).map_err(|error| error.to_string())?;
    let hosts = inventory.hosts(pattern).map_err(|message| format!("{file}: {message}"))?;
    if hosts.is_empty() {
        return Err(format!("{file}: no host matches `{pattern}`"));
    }
    match hosts.iter().find(|host| !["ssh", "smart", "paramiko", "paramiko_ssh"].contains(&host.connection.as_str())) {
        Some(other) => Err(format!(
            "{file}: `{}` uses the connection `{}`, but only ssh is supported: exclude it with `group: '{pattern}:!{}'`",
            other.name, other.connection, other.name
        )),
        None => Ok(hosts),
    }
}

/// The files below a folder that a cluster file may refer to.
struct Below<'a>(&'a Path);

impl Files for Below<'_> {
    fn read(&self, path: &str) -> Option<Vec<u8>> {
        read_bounded(&self.0.join(path)).ok().flatten()
    }

    fn list(&self, folder: &str) -> Option<Vec<String>> {
        list_folder(&self.0.join(folder))
    }
}

/// Writes a host as a cluster file does.
fn host_tree(host: &Host, span: Span) -> Tree {
    let entries = [
        ("address", Some(Tree::text(&host.address, span))),
        ("user", host.user.as_ref().map(|user| Tree::text(user, span))),
        ("port", host.port.map(|port| Tree::plain(port.to_string(), span))),
        ("key", host.key.as_ref().map(|key| Tree::text(key, span))),
        ("jump", host.jump().map(|jump| Tree::text(jump, span))),
    ];
    let entries = entries.into_iter().filter_map(|(name, value)| Some((Key { text: name.to_owned(), span }, value?)));
    Tree { node: Node::Map(entries.collect()), span }
}
