//! Replaces inventories of other tools in `hosts` by the hosts that they list.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use muster_doc::read::{Findings, MapReader};
use muster_doc::{Diagnostic, Node, Span, Tree, codes};
use muster_inventory::{Files, Host, Inventory, Unsupported};
use sha2::{Digest as _, Sha256};

use super::ansible::UserMachine;
use super::{NO_SUCH_FILE, REACH, list_folder, read_bounded};
use crate::compile::layers::Folders;

/// The pattern for all hosts of an inventory.
const ALL: &str = "all";

const CONNECTIONS: [&str; 4] = ["ssh", "smart", "paramiko", "paramiko_ssh"];

/// The keys of a host in a cluster file.
type Settings = BTreeMap<String, String>;
/// JSON lists of `Settings`. Hosts can depend on the user's environment and vault password, which a controller lacks, so copies of
/// an inventory come with these files.
type HostLists = BTreeMap<PathBuf, String>;

/// An inventory in a cluster file.
struct Reference {
    file: String,
    pattern: String,
    /// Names of settings and of encrypted files that do not matter.
    ignore: Vec<String>,
    span: Span,
}

/// Replaces each `{ inventory: FILE, group: PATTERN }` in the `hosts` of groups.
pub(in crate::compile) fn with_inventories(
    mut tree: Tree,
    folders: &Folders,
    out: &mut Vec<Diagnostic>,
) -> (Tree, HostLists) {
    let mut lists = HostLists::new();
    let mut findings = Findings::default();
    if let Some(groups) = entry(&mut tree, "groups")
        && let Node::Map(groups) = &mut groups.node
    {
        for hosts in groups.iter_mut().filter_map(|(_, group)| entry(group, "hosts")) {
            if lists_inventory(hosts) {
                *hosts = expanded(hosts, folders, &mut lists, &mut findings);
            }
        }
    }
    out.append(&mut findings.diagnostics);
    (tree, lists)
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

fn expanded(hosts: &Tree, folders: &Folders, lists: &mut HostLists, out: &mut Findings) -> Tree {
    let items = hosts.as_seq().unwrap_or(std::slice::from_ref(hosts));
    let expand = |item: &Tree| if is_inventory(item) { listed(item, folders, lists, out) } else { vec![item.clone()] };
    Tree::seq(items.iter().flat_map(expand).collect(), hosts.span)
}

fn listed(item: &Tree, folders: &Folders, lists: &mut HostLists, out: &mut Findings) -> Vec<Tree> {
    // So that the rest of the file can still be checked. An error is always reported with it.
    let stand_in = |span| vec![Tree::text("unreadable", span)];
    let Some(mut map) = MapReader::new(item, "an inventory", out) else { return stand_in(item.span) };
    let file: Option<String> = map.required("inventory", "write the path of an inventory file", out);
    let pattern = map.optional::<String>("group", out).unwrap_or_else(|| ALL.to_owned());
    let ignore = map.list("ignore", true, out);
    map.finish(out);
    let Some(file) = file else { return stand_in(item.span) };
    let span = item.get("inventory").map_or(item.span, |tree| tree.span);
    let (hosts, hint) = if muster_inventory::is_table(&file) {
        (table(&file, &pattern, folders.of(span)), "correct the table, and save it as CSV".to_owned())
    } else {
        let hint = format!("`ansible-inventory -i {file} --list` shows how Ansible reads it");
        (Reference { file, pattern, ignore, span }.read(folders.of(span), lists, out), hint)
    };
    match hosts {
        Ok(hosts) => hosts.iter().map(|host| host_tree(host, span)).collect(),
        Err(message) => {
            out.push(Diagnostic::error(codes::HOST, message, hint).at(span, "this inventory"));
            stand_in(span)
        }
    }
}

fn table(file: &str, group: &str, folder: &Path) -> Result<Vec<Settings>, String> {
    let bytes = read_bounded(&folder.join(file)).and_then(|found| found.ok_or_else(|| "it is too large".to_owned()));
    let bytes = bytes.map_err(|reason| format!("{file} cannot be read: {reason}"))?;
    muster_inventory::read_table(file, &bytes, Some(group).filter(|group| *group != ALL))
        .map_err(|error| error.to_string())
}

impl Reference {
    fn read(&self, folder: &Path, lists: &mut HostLists, out: &mut Findings) -> Result<Vec<Settings>, String> {
        let hash = Sha256::new_with_prefix(format!("{:?}", (&self.file, &self.pattern, &self.ignore)));
        let files = Below { folder, hash: RefCell::new(hash), unreadable: RefCell::default() };
        let inventory = muster_inventory::read(&self.file, &files);
        files.unreadable.into_inner().map_or(Ok(()), Err)?;
        let inventory = inventory.map_err(|error| error.to_string())?;
        let list = folder.join(format!(".hosts-{}.json", hex::encode(files.hash.into_inner().finalize())));
        let reach = REACH.with_borrow(Clone::clone);
        if reach.is_some()
            && let Ok(Some(copied)) = read_bounded(&list)
        {
            return serde_json::from_slice(&copied).map_err(|error| error.to_string());
        }
        let machine = Arc::new(UserMachine::new(reach.is_none().then(|| folder.join(&self.file))));
        // A copy that version 0.2 has saved has no list. Its hosts were reached without what that version has skipped.
        let is_applied = reach.is_some_and(|reach| reach.mounts);
        let inventory = if is_applied { inventory } else { self.decrypted(inventory, &machine)? };
        let mut hosts = self.select(&inventory, Arc::clone(&machine))?;
        machine.report_defaults(&mut hosts);
        if !is_applied {
            self.report_unsupported(&hosts, out);
        }
        let settings: Vec<Settings> = hosts.into_iter().map(settings).collect();
        lists.insert(list, serde_json::json!(settings).to_string());
        Ok(settings)
    }

    fn is_ignored(&self, name: &str) -> bool {
        self.ignore.iter().any(|ignored| ignored.eq_ignore_ascii_case(name))
    }

    fn decrypted(&self, inventory: Inventory, machine: &UserMachine) -> Result<Inventory, String> {
        let files: Vec<String> =
            inventory.encrypted_files(&self.pattern).into_iter().filter(|file| !self.is_ignored(file)).collect();
        if files.is_empty() {
            return Ok(inventory);
        }
        let listing = machine.listing().map_err(|reason| {
            format!(
                "encrypted files may say how hosts are reached, and cannot be read ({reason}): install Ansible and set \
                 ANSIBLE_VAULT_PASSWORD_FILE, or add `ignore: [{}]`",
                files.join(", ")
            )
        })?;
        muster_inventory::read_listing(&self.file, &listing).map_err(|error| error.to_string())
    }

    fn select(&self, inventory: &Inventory, machine: Arc<UserMachine>) -> Result<Vec<Host>, String> {
        let Self { file, pattern, .. } = self;
        let hosts = inventory.hosts(pattern, machine).map_err(|message| format!("{file}: {message}"))?;
        match hosts.iter().find(|host| !CONNECTIONS.contains(&host.connection.trim_start_matches("ansible.builtin."))) {
            Some(Host { name, connection, .. }) => Err(format!(
                "{file}: `{name}` uses the connection `{connection}`, but only ssh is supported: exclude it with `group: '{pattern}:!{name}'`"
            )),
            None if hosts.is_empty() => Err(format!("{file}: no host matches `{pattern}`")),
            None => Ok(hosts),
        }
    }

    fn report_unsupported(&self, hosts: &[Host], out: &mut Findings) {
        let mut found: BTreeMap<&Unsupported, Vec<&str>> = BTreeMap::new();
        for host in hosts {
            for setting in host.unsupported.iter().filter(|setting| !self.is_ignored(&setting.name)) {
                found.entry(setting).or_default().push(&host.name);
            }
        }
        for (Unsupported { name, selects_machine }, hosts) in found {
            let message = format!("{}: `{name}` of {} cannot be used", self.file, muster_types::fold_names(hosts));
            let hint =
                format!("set it in ~/.ssh/config or under `ssh`, and add `ignore: [{name}]` next to `inventory`");
            let new = if *selects_machine { Diagnostic::error } else { Diagnostic::warning };
            out.push(new(codes::HOST, message, hint).at(self.span, "this inventory"));
        }
    }
}

/// The files below a folder that a cluster file may refer to.
struct Below<'a> {
    folder: &'a Path,
    /// Of all that was read.
    hash: RefCell<Sha256>,
    /// The message about a file that exists, but cannot be read.
    unreadable: RefCell<Option<String>>,
}

impl Files for Below<'_> {
    fn read(&self, path: &str) -> Option<Vec<u8>> {
        let found = read_bounded(&self.folder.join(path))
            .and_then(|content| content.ok_or_else(|| "it is too large".to_owned()));
        match &found {
            Ok(content) => {
                self.hash.borrow_mut().update(Sha256::new_with_prefix(path).chain_update(content).finalize());
            }
            Err(reason) if reason == NO_SUCH_FILE => {}
            Err(reason) => drop(self.unreadable.replace(Some(format!("{path} cannot be read: {reason}")))),
        }
        found.ok()
    }

    fn list(&self, folder: &str) -> Option<Vec<String>> {
        list_folder(&self.folder.join(folder))
    }
}

fn settings(host: Host) -> Settings {
    let port = host.port.map(|port| port.to_string());
    let entries =
        [("address", Some(host.address)), ("user", host.user), ("port", port), ("key", host.key), ("jump", host.jump)];
    entries.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
}

fn host_tree(host: &Settings, span: Span) -> Tree {
    let value = |name: &str, text: &str| if name == "port" { Tree::plain(text, span) } else { Tree::text(text, span) };
    Tree::map(host.iter().map(|(name, text)| (name.as_str(), value(name, text))), span)
}
