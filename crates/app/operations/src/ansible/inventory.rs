//! Describes the nodes of a cluster as an inventory of Ansible, and as a configuration of `ssh`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::PathBuf;

use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::file::saved_files;
use muster_cluster::select::select;
use muster_doc::template::to_value;
use muster_doc::{Node, Tree};
use muster_engine::compile::Compiled;
use muster_spec::HostSpec;
use muster_store::NodeRecord;
use muster_types::shell::quote;
use muster_types::{ClusterName, NodeName};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

/// The variable that lists further groups of a node.
const MORE_GROUPS: &str = "ansible_groups";

pub(super) const SSH_PORT: u16 = 22;

type Variables = Map<String, Value>;

/// Needs no state, so that it can be sent from a controller.
#[derive(Debug, Serialize, Deserialize)]
pub struct Inventory {
    pub cluster: ClusterName,
    vars: Variables,
    /// The variables of the file's groups.
    groups: BTreeMap<String, Variables>,
    pub nodes: Vec<Host>,
    /// The inventories that the cluster file names: each as it is written, and with its place at the last `up`.
    #[serde(default)]
    pub(super) sources: Vec<(String, PathBuf)>,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct Host {
    pub name: NodeName,
    pub is_selected: bool,
    /// Its own group, and those of `ansible_groups`.
    pub groups: Vec<String>,
    /// The groups and the name that its host has in the user's own inventory.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub known_as: Vec<String>,
    address: Option<String>,
    vars: Variables,
    /// For an existing host.
    login: Option<Login>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Login {
    host: String,
    user: Option<String>,
    port: Option<u16>,
    key: Option<String>,
    jump: Option<String>,
}

/// How Ansible reaches the nodes.
#[derive(Clone, Copy)]
pub enum Connection<'a> {
    /// The words start this program, for the nodes that have no log-in of their own.
    Ssh(&'a [String]),
    Agents,
}

impl Host {
    pub(super) fn is_existing(&self) -> bool {
        self.login.is_some()
    }

    /// The names and addresses at which `ssh` would reach it, each with its port. The first is that of its log-in.
    pub(super) fn endpoints(&self) -> impl Iterator<Item = (&str, u16)> {
        let login = self.login.as_ref().map(|login| (login.host.as_str(), login.port.unwrap_or(SSH_PORT)));
        login.into_iter().chain(self.address.as_deref().map(|address| (address, SSH_PORT)))
    }
}

impl Inventory {
    pub async fn read(nodes: &str, context: &Context) -> Result<Self, Failure> {
        let (opened, selected) = select(nodes, context).await?;
        let selected: BTreeSet<NodeName> = selected.into_iter().map(|node| node.name).collect();
        let record = opened.store.cluster(&opened.name).await?;
        let file = record.map(|record| saved_files::compile(&record, context)).transpose()?;
        let specs = file.iter().flat_map(|file| &file.spec.groups);
        let mut inventory = Self {
            cluster: opened.name.clone(),
            vars: file.as_ref().map(|file| variables(&file.spec.vars)).unwrap_or_default(),
            groups: specs.map(|group| (group.name.to_string(), variables(&group.vars))).collect(),
            nodes: Vec::new(),
            sources: file.as_ref().map(|file| file.inventories.clone()).unwrap_or_default(),
        };
        let listed = file.as_ref().map(listed_hosts).unwrap_or_default();
        let mut records = opened.nodes().await?;
        records.sort_by_key(|node| (node.group.clone(), node.name.index()));
        for node in records {
            let mut host = inventory.host(&node, listed.get(&node.name), selected.contains(&node.name));
            if let Some(file) = &file {
                host.known_as = file.inventory_groups(&node.name);
                let name = listed.get(&node.name).and_then(|(listed, _)| listed.inventory_name.clone());
                host.known_as.extend(name.filter(|name| name != node.name.as_str()));
            }
            inventory.nodes.push(host);
        }
        Ok(inventory)
    }

    fn host(&self, node: &NodeRecord, listed: Option<&(&HostSpec, Option<Login>)>, is_selected: bool) -> Host {
        let vars = listed.map(|(host, _)| variables(&host.vars)).unwrap_or_default();
        let layers = [Some(&vars), self.groups.get(node.group.as_str()), Some(&self.vars)];
        let more = layers.into_iter().flatten().filter_map(|vars| vars.get(MORE_GROUPS));
        let more = more.flat_map(|names| names.as_array().map_or(std::slice::from_ref(names), Vec::as_slice));
        Host {
            name: node.name.clone(),
            is_selected,
            groups: std::iter::once(node.group.as_str())
                .chain(more.filter_map(Value::as_str))
                .map(str::to_owned)
                .collect(),
            known_as: Vec::new(),
            address: node.addresses.first().map(ToString::to_string),
            login: listed.and_then(|(_, login)| login.clone()),
            vars,
        }
    }

    /// As scripts print it, and as `ansible-inventory --list` does.
    pub fn dynamic(&self, nodes: &[&Host], connection: Connection<'_>) -> Value {
        let mut all = Map::new();
        for (name, members) in Self::members(nodes) {
            let hosts: Vec<&NodeName> = members.iter().map(|host| &host.name).collect();
            all.insert(name.to_owned(), json!({ "hosts": hosts, "vars": self.vars_of(name) }));
        }
        let children: Vec<&String> = all.keys().collect();
        let top = json!({ "children": children, "vars": self.common_vars() });
        let hostvars: Variables =
            nodes.iter().map(|host| (host.name.to_string(), self.host_vars(host, connection))).collect();
        all.extend([("all".to_owned(), top), ("_meta".to_owned(), json!({ "hostvars": hostvars }))]);
        all.into()
    }

    /// As Ansible reads it from a file. It is written by hand, since the order of the hosts is that of Ansible's work.
    pub fn file(&self, nodes: &[&Host], connection: Connection<'_>) -> String {
        let mut groups = Self::members(nodes);
        if matches!(connection, Connection::Agents) {
            // Hosts of the user's inventory join these groups in another file.
            for name in Self::members(&Vec::from_iter(&self.nodes)).into_keys() {
                groups.entry(name).or_default();
            }
        }
        let groups = groups.into_iter().map(|(name, members)| {
            let hosts = members.iter().map(|host| {
                let vars = if host.groups[0] == name { self.host_vars(host, connection) } else { json!({}) };
                format!("\n    {}: {vars}", json!(host.name))
            });
            format!(
                "\n  {}: {{\"vars\": {}, \"hosts\": {{{}}}}}",
                json!(name),
                self.vars_of(name),
                hosts.collect::<Vec<_>>().join(",")
            )
        });
        format!(
            "{{\"all\": {{\"vars\": {}, \"children\": {{{}}}}}}}",
            self.common_vars(),
            groups.collect::<Vec<_>>().join(",")
        )
    }

    pub fn ssh_config(&self, nodes: &[&Host], program: &[String]) -> String {
        let mut text = String::new();
        for host in nodes {
            let settings = match host.login.clone() {
                Some(Login { host, user, port, key, jump }) => vec![
                    ("HostName", Some(host)),
                    ("User", user),
                    ("Port", port.map(|port| port.to_string())),
                    ("IdentityFile", key.map(|key| format!("\"{key}\""))),
                    ("ProxyJump", jump),
                ],
                None => vec![
                    ("ProxyCommand", Some(self.proxy_command(host, program))),
                    ("HostKeyAlias", Some(format!("{}.{}", host.name, self.cluster))),
                ],
            };
            writeln!(text, "Host {}", host.name).ok();
            for (key, value) in settings.into_iter().filter_map(|(key, value)| Some((key, value?))) {
                writeln!(text, "  {key} {value}").ok();
            }
        }
        text
    }

    fn members<'a>(nodes: &[&'a Host]) -> BTreeMap<&'a str, Vec<&'a Host>> {
        let mut members: BTreeMap<&str, Vec<&Host>> = BTreeMap::new();
        for host in nodes {
            for group in BTreeSet::from_iter(&host.groups) {
                // Ansible has this group itself, and cannot have it as its own child.
                members.entry(if group == "all" { "all_nodes" } else { group }).or_default().push(host);
            }
        }
        members
    }

    fn common_vars(&self) -> Value {
        self.vars.clone().into_iter().chain([("muster_cluster".to_owned(), json!(self.cluster))]).collect()
    }

    fn vars_of(&self, group: &str) -> Value {
        self.groups.get(if group == "all_nodes" { "all" } else { group }).cloned().unwrap_or_default().into()
    }

    pub(super) fn host_vars(&self, host: &Host, connection: Connection<'_>) -> Value {
        let mut vars = vec![
            ("muster_node", json!(format!("{}:{}", self.cluster, host.name))),
            ("muster_address", json!(host.address)),
            ("ansible_host", json!(host.login.as_ref().map(|login| &login.host).or(host.address.as_ref()))),
        ];
        match (connection, &host.login) {
            (Connection::Agents, _) => {}
            (Connection::Ssh(_), Some(Login { user, port, key, jump, .. })) => vars.extend([
                ("ansible_user", json!(user)),
                ("ansible_port", json!(port)),
                ("ansible_ssh_private_key_file", json!(key)),
                ("ansible_ssh_common_args", json!(jump.as_ref().map(|jump| format!("-o ProxyJump={}", quote(jump))))),
            ]),
            (Connection::Ssh(program), None) => {
                let proxy = format!("ProxyCommand={}", self.proxy_command(host, program));
                let options = format!("-o {} -o HostKeyAlias={}.{}", quote(&proxy), host.name, self.cluster);
                vars.push(("ansible_ssh_common_args", json!(options)));
            }
        }
        let ours = vars.into_iter().filter(|(_, value)| !value.is_null()).map(|(key, value)| (key.to_owned(), value));
        ours.chain(host.vars.clone()).collect()
    }

    fn proxy_command(&self, host: &Host, program: &[String]) -> String {
        let words: Vec<String> = program.iter().map(|word| quote(word).replace('%', "%%")).collect();
        format!("{} forward {}:{} --stdio %p", words.join(" "), self.cluster, host.name)
    }
}

/// The entries of `hosts` by their nodes, each with its log-in if it is an existing host.
fn listed_hosts(file: &Compiled) -> BTreeMap<NodeName, (&HostSpec, Option<Login>)> {
    let specs = file.spec.groups.iter().flat_map(|group| group.hosts().map(move |host| (host.place(), (group, host))));
    let specs: BTreeMap<_, _> = specs.collect();
    let listed = file.hosts().into_iter().filter_map(|listed| {
        let (group, host) = *specs.get(&listed.place)?;
        let blocks = [group.blocks.get("ssh"), file.spec.blocks.get("ssh")];
        let setting = |own: &Option<String>, key| {
            own.clone().or_else(|| blocks.iter().find_map(|block| Some(block.as_ref()?.get(key)?.as_str()?.to_owned())))
        };
        let login = (!host.boots_from_network && !host.address.is_empty()).then(|| Login {
            host: host.address.clone(),
            user: setting(&host.user, "user"),
            port: host.port,
            key: setting(&host.key, "key"),
            jump: setting(&host.jump, "jump"),
        });
        Some((listed.node?, (host, login)))
    });
    listed.collect()
}

/// Leaves out those for one recipe, whose names are none for Ansible.
fn variables(tree: &Tree) -> Variables {
    let entries = tree.as_map().unwrap_or_default().iter().filter(|(key, _)| !key.text.contains('/'));
    entries.map(|(key, value)| (key.text.clone(), json_of(value))).collect()
}

/// Values have the types that Muster's templates see.
fn json_of(tree: &Tree) -> Value {
    match &tree.node {
        Node::Null => Value::Null,
        Node::Seq(items) => items.iter().map(json_of).collect(),
        Node::Map(entries) => entries.iter().map(|(key, value)| (key.text.clone(), json_of(value))).collect(),
        // Keeps Ansible from evaluating it.
        Node::Scalar(scalar) if ["{{", "{%", "{#"].iter().any(|mark| scalar.text.contains(mark)) => {
            json!({ "__ansible_unsafe": scalar.text })
        }
        Node::Scalar(scalar) => {
            let typed = Some(to_value(tree)).filter(|value| value.as_str().is_none());
            typed.and_then(|value| value.to_string().to_lowercase().parse().ok()).unwrap_or_else(|| json!(scalar.text))
        }
    }
}
