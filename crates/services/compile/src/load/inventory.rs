//! Replaces inventories of other tools in `hosts` by the hosts that they list.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use muster_doc::read::{Findings, MapReader};
use muster_doc::template::{Configure, Value};
use muster_doc::{Diagnostic, Node, Span, Tree, codes};
use muster_inventory::HostVariables;
use muster_inventory::{Host, Inventory, Skipped, Unsupported};
use sha2::{Digest as _, Sha256};

use super::tables::Tables;
use crate::files::{Files, FilesOrigin, InventoryMachine, Unreadable};
use crate::load::layers::Folders;

/// The pattern for all hosts of an inventory.
pub(super) const ALL: &str = "all";

const CONNECTIONS: [&str; 4] = ["ssh", "smart", "paramiko", "paramiko_ssh"];

/// The keys of a host in a cluster file.
pub(super) type Settings = BTreeMap<String, String>;
/// JSON lists of `Settings`. Hosts can depend on the user's environment and vault password, which a controller lacks, so copies of
/// an inventory come with these files.
type HostLists = BTreeMap<PathBuf, String>;

/// The hosts from inventories of Ansible, by the place of the inventory in the file, and by `HostSpec::place`.
pub(crate) type InventoryHosts = HashMap<(Span, String), HostValues>;

/// What templates know of an existing host before it has joined.
#[derive(Debug, Clone)]
pub(crate) struct HostValues {
    /// As the inventory or the file has it.
    pub(crate) name: String,
    /// A mapping.
    pub(crate) inventory: Value,
}

/// An inventory in a cluster file.
#[derive(Clone)]
pub(super) struct Reference {
    pub(super) file: String,
    pub(super) pattern: String,
    /// Names of settings, entries and encrypted files that do not matter.
    pub(super) ignore: Vec<String>,
    /// The column of a table that has the names of the nodes.
    pub(super) names: Option<String>,
    span: Span,
    origin: FilesOrigin,
    filters: Configure,
}

/// What reading the inventories of a cluster file has produced, besides their hosts.
#[derive(Default)]
pub(crate) struct Inventories {
    pub(crate) lists: HostLists,
    /// See `Compiled::inventories`.
    pub(crate) files: Vec<(String, PathBuf)>,
    pub(crate) hosts: InventoryHosts,
    /// Of the files of each inventory.
    pub(crate) hashes: String,
    tables: Tables,
    findings: Findings,
    /// The places of the hosts that stand in for unreadable inventories.
    stand_ins: Vec<Span>,
}

/// Replaces each `{ inventory: FILE, group: PATTERN }` in the `hosts` of groups.
pub(crate) fn with_inventories(mut tree: Tree, folders: &Folders, filters: Configure) -> (Tree, Inventories) {
    let mut inventories = Inventories::default();
    if let Some(groups) = entry(&mut tree, "groups")
        && let Node::Map(groups) = &mut groups.node
    {
        for hosts in groups.iter_mut().filter_map(|(_, group)| entry(group, "hosts")) {
            if lists_inventory(hosts) {
                *hosts = inventories.expanded(hosts, folders, filters);
            }
        }
    }
    inventories.tables.report(&mut inventories.findings);
    (tree, inventories)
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

impl Inventories {
    /// Adds the messages about inventories, and removes those that later checks have made about stand-ins.
    pub(crate) fn report(&mut self, out: &mut Vec<Diagnostic>) {
        out.retain(|found| found.span.is_none_or(|span| !self.stand_ins.contains(&span)));
        out.append(&mut self.findings.diagnostics);
    }

    fn expanded(&mut self, hosts: &Tree, folders: &Folders, filters: Configure) -> Tree {
        let mut expanded = Vec::new();
        for item in hosts.as_seq().unwrap_or(std::slice::from_ref(hosts)) {
            let Some(file) = item.get("inventory") else {
                expanded.push(item.clone());
                continue;
            };

            if let Some(listed) = self.listed(item, file.span, folders, filters) {
                expanded.extend(listed.iter().map(|host| host_tree(host, file.span)));
            } else {
                // With a stand-in, the rest of the file can still be checked.
                let span = Span { end: file.span.start, ..file.span };
                expanded.push(Tree::text("unreadable", span));
                self.stand_ins.push(span);
            }
        }
        Tree::seq(expanded, hosts.span)
    }

    /// Returns `None` only after it has reported an error.
    fn listed(&mut self, item: &Tree, span: Span, folders: &Folders, filters: Configure) -> Option<Vec<Settings>> {
        let out = &mut self.findings;
        let mut map = MapReader::new(item, "an inventory", out)?;
        let file: Option<String> = map.required("inventory", "write the path of an inventory file", out);
        let pattern = map.optional::<String>("group", out).unwrap_or_else(|| ALL.to_owned());
        let ignore = map.list("ignore", true, out);
        let names =
            file.as_deref().filter(|file| muster_inventory::is_table(file)).and_then(|_| map.optional("names", out));
        map.finish(out);

        let disk = folders.files();
        let reference = Reference { file: file?, pattern, ignore, names, span, origin: disk.origin(), filters };
        let (hosts, hint) = if muster_inventory::is_table(&reference.file) {
            (self.tables.select(&reference, disk, folders.of(span)), "correct the table, and save it as CSV".to_owned())
        } else {
            let file = (reference.file.clone(), disk.original_place(folders.of(span).join(&reference.file)));
            if !self.files.contains(&file) {
                self.files.push(file);
            }
            let hint = format!("`ansible-inventory -i {} --list` shows how Ansible reads it", reference.file);
            let read = reference.read(disk, folders.of(span), &mut self.lists, &mut self.hashes, out);
            (read.map(|(hosts, variables)| note_values(&mut self.hosts, span, hosts, &variables)), hint)
        };
        hosts.map_err(|message| out.push(Diagnostic::error(codes::HOST, message, hint).at(span, "this inventory"))).ok()
    }
}

impl Reference {
    fn read(
        &self,
        disk: &dyn Files,
        folder: &Path,
        lists: &mut HostLists,
        hashes: &mut String,
        out: &mut Findings,
    ) -> Result<(Vec<Settings>, Arc<HostVariables>), String> {
        let hash = Sha256::new_with_prefix(format!("{:?}", (&self.file, &self.pattern, &self.ignore)));
        let files = Below { disk, folder, hash: RefCell::new(hash), unreadable: RefCell::default() };
        let inventory = muster_inventory::read(&self.file, &files);
        files.unreadable.into_inner().map_or(Ok(()), Err)?;
        let inventory = inventory.map_err(|error| error.to_string())?;
        self.report_skipped(&inventory.skipped, out);
        self.report_skipped(&inventory.unmatched(&self.file, &self.pattern), out);
        let variables = HostVariables::new(inventory.clone(), self.filters);
        let hash = hex::encode(files.hash.into_inner().finalize());
        hashes.push_str(&hash);
        let list = folder.join(format!(".hosts-{hash}.json"));
        if self.origin != FilesOrigin::User
            && let Ok(copied) = disk.read(&list)
        {
            return serde_json::from_slice(&copied).map(|hosts| (hosts, variables)).map_err(|error| error.to_string());
        }
        let machine = disk.inventory_machine(&folder.join(&self.file));
        // A saved copy may lack the list. It has been applied, so its hosts were reached without the skipped settings.
        let is_applied = self.origin == FilesOrigin::Stored;
        let inventory = if is_applied { inventory } else { self.decrypted(inventory, &*machine)? };
        let mut hosts = self.select(&inventory, Arc::clone(&machine))?;
        machine.report_defaults(&mut hosts).map_err(|error| error.to_string())?;
        if !is_applied {
            self.report_unsupported(&hosts, out);
        }
        let settings: Vec<Settings> = hosts.into_iter().map(settings).collect();
        lists.insert(list, serde_json::json!(settings).to_string());
        Ok((settings, variables))
    }

    /// Reports nothing for the saved copy of an applied file, which users cannot correct and controllers must read.
    pub(super) fn report_skipped(&self, skipped: &[Skipped], out: &mut Findings) {
        if self.origin == FilesOrigin::Stored {
            return;
        }

        for Skipped { place, name, message, fix, is_error } in skipped {
            if !self.is_ignored(name) {
                let hint = format!("{fix}; to leave it out, add `ignore: [{name:?}]` next to `inventory`");
                let new = if *is_error { Diagnostic::error } else { Diagnostic::warning };
                out.push(new(codes::HOST, format!("{place}: {message}"), hint).at(self.span, "this inventory"));
            }
        }
    }

    fn is_ignored(&self, name: &str) -> bool {
        self.ignore.iter().any(|ignored| ignored.eq_ignore_ascii_case(name))
    }

    fn decrypted(&self, inventory: Inventory, machine: &dyn InventoryMachine) -> Result<Inventory, String> {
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

    fn select(&self, inventory: &Inventory, machine: Arc<dyn InventoryMachine>) -> Result<Vec<Host>, String> {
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
    disk: &'a dyn Files,
    folder: &'a Path,
    /// Of all that was read.
    hash: RefCell<Sha256>,
    /// The message about a file that exists, but cannot be read.
    unreadable: RefCell<Option<String>>,
}

impl muster_inventory::Files for Below<'_> {
    fn read(&self, path: &str) -> Option<Vec<u8>> {
        let found = self.disk.read(&self.folder.join(path));
        match &found {
            Ok(content) => {
                self.hash.borrow_mut().update(Sha256::new_with_prefix(path).chain_update(content).finalize());
            }
            Err(Unreadable::Missing | Unreadable::NoTarget(_)) => {}
            Err(reason) => drop(self.unreadable.replace(Some(format!("{path} cannot be read: {reason}")))),
        }
        found.ok()
    }

    fn list(&self, folder: &str) -> Option<Vec<String>> {
        let names = self.disk.list(&self.folder.join(folder))?;
        names.map_err(|reason| self.unreadable.replace(Some(format!("{folder} cannot be read: {reason}")))).ok()
    }
}

/// Returns the hosts without their names. A saved list may have none.
fn note_values(
    all: &mut InventoryHosts,
    span: Span,
    mut hosts: Vec<Settings>,
    variables: &Arc<HostVariables>,
) -> Vec<Settings> {
    for host in &mut hosts {
        let address = host.get("address").cloned().unwrap_or_default();
        let place = host.get("port").map_or_else(|| address.clone(), |port| format!("{address}:{port}"));
        let name = host.remove("name").unwrap_or(address);
        all.insert((span, place), HostValues { inventory: variables.of(&name).unwrap_or_default(), name });
    }
    hosts
}

fn settings(host: Host) -> Settings {
    let port = host.port.map(|port| port.to_string());
    let entries = [
        ("name", Some(host.name)),
        ("address", Some(host.address)),
        ("user", host.user),
        ("port", port),
        ("key", host.key),
        ("jump", host.jump),
    ];
    entries.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
}

fn host_tree(host: &Settings, span: Span) -> Tree {
    let value = |name: &str, text: &str| if name == "port" { Tree::plain(text, span) } else { Tree::text(text, span) };
    Tree::map(host.iter().map(|(name, text)| (name.as_str(), value(name, text))), span)
}
