//! Finds the nodes among the hosts of the user's own inventory, so that they keep its names, groups and variables.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::os::fd::AsFd as _;
use std::path::Path;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use serde::Deserialize;
use serde_json::json;
use tokio::process::Command;

use super::inventory::{Connection, Host, Inventory};

const INVENTORY_OPTIONS: [&str; 3] = ["-i", "--inventory", "--inventory-file"];
/// Further options that an inventory may need: those with a value, and those without.
const VALUE_OPTIONS: [&str; 5] = ["-e", "--extra-vars", "--vault-id", "--vault-password-file", "--vault-pass-file"];
const FLAGS: [&str; 3] = ["-J", "--ask-vault-password", "--ask-vault-pass"];

/// The user's inventory, as `hosts.py` saves it.
#[derive(Default, Deserialize)]
struct Listing {
    sources: Vec<String>,
    groups: BTreeSet<String>,
    hosts: Vec<ListedHost>,
    /// The inventory plugins that the user's settings enable.
    plugins: Vec<String>,
}

#[derive(Deserialize)]
struct ListedHost {
    name: String,
    address: String,
    port: String,
    has_connection: bool,
}

/// The user's inventory. It is empty unless it lists one of the cluster's existing hosts.
#[derive(Default)]
pub(super) struct Project<'a> {
    listing: Listing,
    /// The nodes, by their names in that inventory.
    pub(super) nodes: BTreeMap<String, &'a Host>,
    /// Whether there is an inventory, but only of other hosts.
    pub(super) is_unrelated: bool,
}

impl<'a> Project<'a> {
    /// Asks Ansible for the inventory of the options, or else of the cluster file, or else of its own settings.
    /// `ansible` has the plugins in `folder`.
    pub(super) async fn read(
        mut ansible: Command,
        folder: &Path,
        options: &[OsString],
        inventory: &'a Inventory,
    ) -> Result<Self, Failure> {
        if !inventory.nodes.iter().any(Host::is_existing) {
            return Ok(Self::default());
        }

        let given = with_values(options, &INVENTORY_OPTIONS);
        let named = if given.is_empty() { inventory.sources.as_slice() } else { &[] };
        for (written, original) in named {
            // This may be another checkout than that of the last `up`.
            let path = Some(Path::new(written)).filter(|path| path.exists()).unwrap_or(original);
            ansible.arg("--inventory").arg(path);
        }
        ansible.args(&given).args(with_values(options, &VALUE_OPTIONS));
        ansible.args(options.iter().filter(|word| FLAGS.iter().any(|flag| word == flag)));

        let mut listing = list(ansible, folder).await?;
        if !given.is_empty() {
            listing.sources.clear();
        }
        let project = Self::of(listing, inventory)?;
        if let Some((written, _)) = named.first().filter(|_| project.nodes.is_empty()) {
            let message =
                format!("the cluster has its hosts from {written}, which is missing here or lists none of them");
            return Err(Failure::usage(
                message,
                "run the command in the folder of the cluster file, or add `-- -i FILE`",
            ));
        }
        Ok(project)
    }

    fn of(listing: Listing, inventory: &'a Inventory) -> Result<Self, Failure> {
        let existing = inventory.nodes.iter().filter(|node| node.is_existing());
        let logins = existing.filter_map(|node| Some((node.endpoints().next()?, node)));
        let logins: BTreeMap<_, _> = logins.map(|((host, port), node)| ((host.to_lowercase(), port), node)).collect();
        let node_of = |host: &ListedHost| logins.get(&(host.address.to_lowercase(), host.port.parse().ok()?)).copied();
        let nodes = listing.hosts.iter().filter_map(|host| Some((host.name.clone(), node_of(host)?))).collect();
        let project = Self { listing, nodes, is_unrelated: false };
        if project.nodes.is_empty() {
            return Ok(Self { is_unrelated: !project.listing.hosts.is_empty(), ..Self::default() });
        }

        if let Some(node) = project.unlisted(inventory).iter().find(|node| project.has_host(node.name.as_str())) {
            let message = format!("{} is a node, and another machine in the inventory", node.name);
            return Err(Failure::usage(message, "give that host the node's address, or another name"));
        }
        Ok(project)
    }

    pub(super) fn has_host(&self, name: &str) -> bool {
        self.listing.hosts.iter().any(|host| host.name == name)
    }

    /// The hosts that have other names than their nodes, by the names of these.
    pub(super) fn renamed(&self) -> BTreeMap<&str, &str> {
        let pairs = self.nodes.iter().map(|(host, node)| (node.name.as_str(), host.as_str()));
        pairs.filter(|(node, _)| self.nodes.get(*node).is_none_or(|found| found.name.as_str() != *node)).collect()
    }

    pub(super) fn plugins(&self) -> &[String] {
        &self.listing.plugins
    }

    /// The files that the options do not name already.
    pub(super) fn sources(&self) -> &[String] {
        &self.listing.sources
    }

    /// The nodes that are not in the user's inventory, and so have their own names.
    pub(super) fn unlisted(&self, inventory: &'a Inventory) -> Vec<&'a Host> {
        let listed: BTreeSet<_> = self.nodes.values().map(|node| &node.name).collect();
        inventory.nodes.iter().filter(|node| !listed.contains(&node.name)).collect()
    }

    /// An inventory that follows the user's. It says how the hosts are reached, and changes none of the user's groups.
    /// The hosts are written by hand, since their order here becomes that of the group `all`.
    pub(super) fn additions(&self, inventory: &Inventory) -> String {
        let (mut hosts, mut children) = (Vec::new(), json!({}));
        for ListedHost { name, has_connection, .. } in &self.listing.hosts {
            let vars = if let Some(node) = self.nodes.get(name) {
                let groups = node.groups.iter().map(String::as_str).chain([node.name.as_str()]);
                for group in groups.filter(|group| !self.listing.groups.contains(*group) && !self.has_host(group)) {
                    children[group]["hosts"][name] = json!({});
                }
                inventory.host_vars(node, Connection::Agents)
            } else if *has_connection {
                json!({})
            } else {
                json!({ "ansible_connection": "ssh" })
            };
            hosts.push(format!("{}: {vars}", json!(name)));
        }
        format!(r#"{{"all": {{"hosts": {{{}}}, "children": {children}}}}}"#, hosts.join(", "))
    }
}

pub(super) fn missing_ansible(error: &std::io::Error) -> Failure {
    let hint = "install it with `sudo apt-get install ansible`, or with `pipx install ansible-core`";
    Failure::new(format!("cannot run ansible-playbook: {error}"), hint, ExitStatus::FAILED)
}

async fn list(mut ansible: Command, folder: &Path) -> Result<Listing, Failure> {
    ansible.arg(folder.join("listing/hosts.yml")).envs([
        ("ANSIBLE_STDOUT_CALLBACK", "muster.agent.hosts"),
        // The user's callbacks would report this as a run.
        ("ANSIBLE_CALLBACKS_ENABLED", "muster.agent.hosts"),
        ("ANSIBLE_INVENTORY_UNPARSED_WARNING", "false"),
        ("ANSIBLE_INVENTORY_UNPARSED_FAILED", "false"),
        ("ANSIBLE_LOCALHOST_WARNING", "false"),
    ]);
    ansible.stdout(std::io::stderr().as_fd().try_clone_to_owned()?);
    ansible.status().await.map_err(|error| missing_ansible(&error))?;

    let listing = fs_err::read(folder.join("hosts.json")).ok().and_then(|text| serde_json::from_slice(&text).ok());
    let hint = "its message is above; `-- -i FILE` names another one";
    listing.ok_or_else(|| Failure::new("Ansible cannot read your inventory", hint, ExitStatus::FAILED))
}

/// These options with their values, which may be part of the same word.
fn with_values<'a>(options: &'a [OsString], names: &[&str]) -> Vec<&'a OsString> {
    let mut found = Vec::new();
    let mut words = options.iter();
    while let Some(word) = words.next() {
        let text = word.to_string_lossy();
        if names.contains(&&*text) {
            found.extend(std::iter::once(word).chain(words.next()));
        } else if names.iter().any(|name| text.starts_with(name)) {
            found.push(word);
        }
    }
    found
}
