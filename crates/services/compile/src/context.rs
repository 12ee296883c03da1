//! Provides the values for templates: `cluster`, `provider`, `vars`, `secrets`, `node`, `group`, `groups`, `nodes` and the
//! functions.
//!
//! An unknown address or fact of a node yields a placeholder and is recorded, so that one rendering finds all values that are
//! missing.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use muster_api::port_filter::Source;
use muster_api::{AGENT_PORT, NodeFacts};
use muster_doc::Spanned;
use muster_doc::template::{Enumerator, Object, Value, error_with_hint, to_value};
use muster_recipe::{System, Systems};
use muster_spec::{GroupSpec, RecipeRef, ScaleBy};
use muster_types::{GroupName, InterfaceAddress, NetworkSelector, NodeName, natural_order};
use parking_lot::Mutex;

use super::desired::ids::node_id;
use super::from_recipe::label::label;
use super::load::HostValues;
use super::render::derived::use_secret;
use super::render::variables::LateVariables;
use super::render::variables::bare_names::look_up;
use super::{Member, Members, NodeValues, functions};
use crate::sections::networks::Networks;

/// Placeholder for an unknown address. The result of a rendering with it is discarded.
pub(crate) const PLACEHOLDER: &str = "0.0.0.0";

/// What a rendering has requested.
#[derive(Debug, Default)]
pub(crate) struct Asked {
    /// Nodes whose address or facts were requested but are unknown.
    pub(crate) missing: BTreeSet<NodeName>,
    /// Whether it has requested the nodes that have joined.
    pub(crate) follows: bool,
    /// Nodes of the groups in these requests that have not joined.
    pub(crate) left_out: BTreeSet<NodeName>,
}

impl Asked {
    /// Adds these requests to those of the rendering that runs now.
    pub(crate) fn repeat(&self) {
        ASKED.with_borrow_mut(|asked| {
            asked.missing.extend(self.missing.iter().cloned());
            asked.follows |= self.follows;
            asked.left_out.extend(self.left_out.iter().cloned());
        });
    }
}

thread_local! {
    /// The requests of the rendering that runs on this thread.
    static ASKED: RefCell<Asked> = RefCell::default();
}

/// Runs a rendering. Returns its result and its requests.
pub(crate) fn noting<T>(rendering: impl FnOnce() -> T) -> (T, Asked) {
    let outer = ASKED.take();
    let result = rendering();
    (result, ASKED.replace(outer))
}

/// Records that the address or facts of a node were requested but are unknown.
pub(crate) fn note_missing(name: &NodeName) {
    ASKED.with_borrow_mut(|asked| asked.missing.insert(name.clone()));
}

/// A node in templates.
#[derive(Debug)]
pub struct NodeValue {
    pub name: NodeName,
    pub group: GroupName,
    addresses: Vec<IpAddr>,
    facts: Option<NodeFacts>,
    pub(crate) values: NodeValues,
    host: Option<HostValues>,
    /// Id of the cluster, from which the node's id is derived.
    cluster_id: Arc<str>,
    networks: Arc<Networks>,
}

const NODE_KEYS: &[&str] = &["name", "group", "index", "id", "address", "addresses", "facts"];

impl NodeValue {
    pub(crate) fn new(name: NodeName, member: &Member, view: &ClusterView) -> Self {
        let Member { group, addresses, facts, values } = member.clone();
        Self {
            host: view.hosts.get(&name).cloned(),
            name,
            group,
            addresses,
            facts,
            values,
            cluster_id: Arc::clone(&view.cluster_id),
            networks: Arc::clone(&view.networks),
        }
    }

    /// Whether it has Red Hat's packages. The rendering waits for its facts.
    pub(crate) fn is_redhat(&self) -> bool {
        if self.facts.is_none() {
            note_missing(&self.name);
        }
        self.facts.as_ref().is_some_and(|facts| facts.family == "redhat")
    }

    /// Whether its address and facts are known.
    pub(crate) fn has_joined(&self) -> bool {
        !self.addresses.is_empty() && self.facts.is_some()
    }

    /// All addresses; peers use the first one.
    pub fn addresses(&self) -> &[IpAddr] {
        &self.addresses
    }

    /// The addresses from which it connects to its peers: also those in its site, and in the named networks of the file.
    pub(crate) fn source_addresses(&self) -> Vec<IpAddr> {
        let interfaces = self.facts.as_ref().map_or(&[][..], |facts| &facts.interfaces);
        let named = self.networks.0.values().filter_map(|selectors| NetworkSelector::choose(selectors, interfaces));
        let others = named.map(|found| found.address).chain(self.values.addresses.site);
        let used: Vec<IpAddr> = self.addresses.iter().copied().chain(others).collect();
        let primary = used.iter().flat_map(|address| primary_addresses(*address, interfaces));
        used.iter().copied().chain(primary).collect()
    }

    /// The address that peers use.
    pub(crate) fn address(&self) -> Value {
        self.pick(self.addresses.first())
    }

    /// The last address, since providers list public addresses first.
    pub(crate) fn private_address(&self) -> Value {
        self.pick(self.addresses.last())
    }

    fn other_address(&self, key: &str) -> Option<Value> {
        let Some(&own) = self.addresses.first() else { return Some(self.address()) };
        let mut other = self.values.addresses;
        // No provider knows the site of an invited machine.
        if other.site == Some(own) {
            if self.facts.is_none() {
                note_missing(&self.name);
            }
            let mut reported = self.facts.iter().flat_map(|facts| &facts.interfaces).map(|found| found.address);
            other.site = reported.find(|address| *address != own && address.is_ipv4()).or(other.site);
        }
        other.named(own).into_iter().find(|(name, _)| *name == key).map(|(_, address)| Value::from(address))
    }

    fn pick(&self, address: Option<&IpAddr>) -> Value {
        match address {
            Some(address) => Value::from(address.to_string()),
            None => {
                note_missing(&self.name);
                Value::from(PLACEHOLDER)
            }
        }
    }

    fn all(&self) -> Value {
        if self.addresses.is_empty() {
            return [self.address()].into_iter().collect();
        }
        self.addresses.iter().map(|address| Value::from(address.to_string())).collect()
    }
}

/// The addresses that the kernel gives to connections from the interface of this one: the first of its subnet, and of each family.
/// Later ones may belong to services, and move with them.
fn primary_addresses(address: IpAddr, interfaces: &[InterfaceAddress]) -> Vec<IpAddr> {
    let Some(own) = interfaces.iter().find(|found| found.address == address) else { return Vec::new() };
    let beside = || interfaces.iter().filter(|found| found.interface == own.interface).map(|found| found.address);
    let of_subnet = beside().find(|other| own.subnet().contains(other));
    [of_subnet, beside().find(IpAddr::is_ipv4), beside().find(IpAddr::is_ipv6)].into_iter().flatten().collect()
}

impl Object for NodeValue {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        self.get_value_by_str(key.as_str()?)
    }

    fn get_value_by_str(self: &Arc<Self>, key: &str) -> Option<Value> {
        match key {
            "name" => Some(Value::from(self.name.as_str())),
            "group" => Some(Value::from(self.group.as_str())),
            "index" => self.name.index().map(Value::from),
            "id" => Some(Value::from(node_id(&self.cluster_id, &self.name))),
            "address" => Some(self.address()),
            "addresses" => Some(self.all()),
            // Not among the keys, so that templates that print whole nodes do not depend on them.
            "url_host" => Some(self.addresses.first().map_or_else(|| self.address(), |address| url_host(*address))),
            "site_address" | "public_address" | "tunnel_address" => self.other_address(key),
            "host" => Some(
                self.host
                    .as_ref()
                    .map(|host| host.name.as_str())
                    .filter(|name| !name.is_empty())
                    .unwrap_or(self.name.as_str())
                    .into(),
            ),
            "inventory" => {
                let listed = self.host.as_ref().map(|host| host.inventory.clone()).filter(|vars| !vars.is_undefined());
                Some(listed.unwrap_or_else(|| Value::from_pairs(std::iter::empty::<(String, Value)>())))
            }
            "networks" => Some(Value::from_object(NetworksValue(Arc::clone(self)))),
            "machine" => {
                if self.facts.is_none() {
                    note_missing(&self.name);
                }
                Some(Value::from(self.values.get(NodeValues::MACHINE).unwrap_or_default()))
            }
            "facts" => Some(Value::from_object(FactsValue(Arc::clone(self)))),
            _ => None,
        }
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Str(NODE_KEYS)
    }
}

/// An address as it is written before a port.
fn url_host(address: IpAddr) -> Value {
    Value::from(if address.is_ipv6() { format!("[{address}]") } else { address.to_string() })
}

/// The addresses of a node in the named networks of the file. They are among its facts.
#[derive(Debug)]
struct NetworksValue(Arc<NodeValue>);

impl Object for NetworksValue {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        let (node, name) = (&self.0, key.as_str()?);
        let selectors = node.networks.0.get(name)?;
        let interfaces = node.facts.as_ref().map_or(&[][..], |facts| &facts.interfaces);
        if node.facts.is_none() {
            note_missing(&node.name);
        }
        let found = match NetworkSelector::choose(selectors, interfaces) {
            Some(found) => found.clone(),
            // A trial rendering, or one that is discarded. Different guesses give different values.
            None if node.facts.is_none() || interfaces.is_empty() && node.values.placeholder.is_some() => {
                let address = node.addresses.first().copied().unwrap_or(IpAddr::from([0; 4]));
                let prefix = if node.facts.as_ref().is_some_and(|facts| facts.cpus > 2) { 16 } else { 24 };
                InterfaceAddress { interface: node.values.placeholder.clone().unwrap_or_default(), address, prefix }
            }
            None => {
                let miss = NetworkSelector::describe_miss(selectors, interfaces);
                let hint = if interfaces.is_empty() {
                    "its agent may need `muster upgrade`"
                } else {
                    "check `networks`, and the addresses of the node"
                };
                let message = format!("{} is not in the network `{name}`: {miss}", node.name);
                return Some(Value::from(error_with_hint(message, hint)));
            }
        };
        let subnet = found.subnet();
        Some(Value::from_pairs([
            ("address", Value::from(found.address.to_string())),
            ("url_host", url_host(found.address)),
            ("interface", Value::from(found.interface)),
            ("subnet", Value::from(subnet.to_string())),
            ("network", Value::from(subnet.network().to_string())),
            ("prefix", Value::from(found.prefix)),
            ("netmask", Value::from(subnet.netmask().to_string())),
            ("broadcast", Value::from(subnet.broadcast().to_string())),
        ]))
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Values(self.0.networks.0.keys().map(|name| Value::from(name.as_str())).collect())
    }
}

/// `group.listening` in templates.
#[derive(Debug, Clone, Default)]
pub(crate) struct Listening {
    /// Of the group, its recipes and its services, which name no protocol.
    pub(crate) declared: BTreeSet<u16>,
    /// Those of them that only the cluster's nodes need.
    pub(crate) internal: BTreeSet<u16>,
    /// Those of them that the group itself lists under `ports`.
    pub(crate) of_group: BTreeSet<u16>,
    /// The networks that `admit` of the file names, by port.
    pub(crate) admitted: BTreeMap<u16, BTreeSet<Source>>,
    /// Muster's own, apart from that of the agent.
    pub(crate) own: BTreeSet<(&'static str, u16)>,
}

impl Listening {
    fn value(&self) -> Value {
        let own = |wanted| self.own.iter().filter(|(protocol, _)| *protocol == wanted).map(|(_, port)| *port).collect();
        let admission = |(port, sources): (&u16, &BTreeSet<Source>)| {
            let networks: Value = sources.iter().map(|source| Value::from(source.to_string())).collect();
            Value::from_pairs([("port", Value::from(*port)), ("from", networks)])
        };
        Value::from_pairs([
            ("declared", self.declared.iter().copied().collect()),
            ("internal", self.internal.iter().copied().collect()),
            ("of_group", self.of_group.iter().copied().collect()),
            ("admitted", self.admitted.iter().map(admission).collect()),
            ("agent", Value::from(AGENT_PORT)),
            ("tcp", own("tcp")),
            ("udp", own("udp")),
        ])
    }
}

/// A group in templates.
#[derive(Debug)]
pub(crate) struct GroupValue {
    name: GroupName,
    prefix: GroupName,
    pub(crate) nodes: Vec<Arc<NodeValue>>,
    ports: Arc<[u16]>,
    listening: Arc<Listening>,
    recipes: Vec<Spanned<RecipeRef>>,
    scale: Value,
    /// The folders at which they are mounted.
    volumes: Value,
}

const GROUP_KEYS: &[&str] = &["name", "count", "nodes", "ports"];

impl Object for GroupValue {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        self.get_value_by_str(key.as_str()?)
    }

    fn get_value_by_str(self: &Arc<Self>, key: &str) -> Option<Value> {
        match key {
            "name" => Some(Value::from(self.name.as_str())),
            "count" => Some(Value::from(self.nodes.len())),
            "nodes" => Some(list(&self.nodes)),
            "ports" => Some(self.ports.iter().copied().map(Value::from).collect()),
            // Not among the keys, so that templates that print whole groups do not depend on them.
            "node_prefix" => Some(Value::from(self.prefix.as_str())),
            "listening" => Some(self.listening.value()),
            "scale" => Some(self.scale.clone()),
            "volumes" => Some(self.volumes.clone()),
            "recipes" => Some(self.recipes.iter().map(|recipe| Value::from(label(recipe))).collect()),
            _ => None,
        }
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Str(GROUP_KEYS)
    }
}

pub(crate) fn list(nodes: &[Arc<NodeValue>]) -> Value {
    nodes.iter().map(|node| Value::from_dyn_object(Arc::clone(node))).collect()
}

/// All groups and known nodes of a cluster, as templates see them.
#[derive(Debug)]
pub struct ClusterView {
    /// In the order of the file.
    groups: Vec<Arc<GroupValue>>,
    /// In the order of the file, and within a group by number.
    nodes: Vec<Arc<NodeValue>>,
    hosts: BTreeMap<NodeName, HostValues>,
    groups_by_name: HashMap<String, usize>,
    nodes_by_name: HashMap<String, usize>,
    pub(crate) cluster_id: Arc<str>,
    networks: Arc<Networks>,
}

/// Caches the last `ClusterView`s with their members, since a plan renders each node with the same few sets of members.
#[derive(Debug, Default)]
pub(crate) struct LastView(Mutex<Vec<(Members, Arc<ClusterView>)>>);

impl LastView {
    const KEPT: usize = 4;

    pub(crate) fn get(&self, members: &Members, make: impl FnOnce() -> ClusterView) -> Arc<ClusterView> {
        let mut last = self.0.lock();
        if let Some((_, view)) = last.iter().find(|(of, _)| of.0.is_copy_of(&members.0)) {
            return Arc::clone(view);
        }
        let equal = last.first().filter(|(of, _)| of == members);
        let view = equal.map_or_else(|| Arc::new(make()), |(_, view)| Arc::clone(view));
        last.insert(0, (members.clone(), Arc::clone(&view)));
        last.truncate(Self::KEPT);
        view
    }
}

/// The nodes of these groups that have joined. The configuration that is being rendered has to follow changes of them.
pub(crate) fn joined(groups: &[Arc<GroupValue>]) -> Vec<Arc<NodeValue>> {
    let nodes = groups.iter().flat_map(|group| &group.nodes);
    let (joined, others): (Vec<_>, Vec<_>) = nodes.cloned().partition(|node| node.has_joined());
    ASKED.with_borrow_mut(|asked| {
        asked.follows = true;
        asked.left_out.extend(others.iter().map(|node| node.name.clone()));
    });
    joined
}

/// Settings of a group in the file.
pub(crate) struct GroupFrame<'a> {
    pub(crate) spec: &'a GroupSpec,
    /// The node that comes before the others, whatever its name is.
    pub(crate) first: Option<&'a NodeName>,
    pub(crate) ports: &'a Arc<[u16]>,
    pub(crate) listening: &'a Arc<Listening>,
    pub(crate) volumes: &'a [muster_volume::Definition],
}

/// How a group scales, and the size of the nodes that it would get; what the file does not say is empty or 0.
fn scale_value(group: &GroupSpec) -> Value {
    let by = group.scale.map_or("", |scale| match scale.by {
        ScaleBy::Queue => "queue",
        ScaleBy::Slurm => "slurm",
    });
    Value::from_pairs([
        ("by", Value::from(by)),
        ("max", Value::from(group.population.bounds().max)),
        ("has_hosts", Value::from(group.hosts().next().is_some())),
        ("size", Value::from(group.size.name.as_deref().unwrap_or_default())),
        ("cpus", Value::from(group.size.cpus.unwrap_or_default())),
        ("memory_mb", Value::from(group.size.memory.map_or(0, |memory| memory.0 >> 20))),
    ])
}

impl ClusterView {
    /// `groups` in the order of the file.
    pub(crate) fn new<'a>(
        groups: impl Iterator<Item = GroupFrame<'a>>,
        members: &Members,
        cluster_id: &str,
        networks: Networks,
        hosts: BTreeMap<NodeName, HostValues>,
    ) -> Self {
        let mut view = Self {
            hosts,
            groups: Vec::new(),
            nodes: Vec::with_capacity(members.0.len()),
            groups_by_name: HashMap::new(),
            nodes_by_name: HashMap::with_capacity(members.0.len()),
            cluster_id: cluster_id.into(),
            networks: Arc::new(networks),
        };
        let mut of_group: BTreeMap<&GroupName, Vec<Arc<NodeValue>>> = BTreeMap::new();
        for (name, member) in members.0.iter() {
            of_group.entry(&member.group).or_default().push(Arc::new(NodeValue::new(name.clone(), member, &view)));
        }
        for GroupFrame { spec, first, ports, listening, volumes } in groups {
            let name = &spec.name;
            let mut nodes = of_group.remove(name).unwrap_or_default();
            let prefix = spec.prefix().clone();
            if spec.has_host_names() {
                nodes.sort_by(|one, other| natural_order(one.name.as_str(), other.name.as_str()));
            }
            // A host that moves into the group does not become its first node.
            nodes
                .sort_by_cached_key(|node| (Some(&node.name) != first, node.name.group() != prefix, node.name.index()));
            for node in &nodes {
                view.nodes_by_name.insert(node.name.to_string(), view.nodes.len());
                view.nodes.push(Arc::clone(node));
            }
            view.groups_by_name.insert(name.to_string(), view.groups.len());
            let (name, ports, recipes) = (name.clone(), Arc::clone(ports), spec.recipes.clone());
            let (listening, scale) = (Arc::clone(listening), scale_value(spec));
            let volumes = volumes.iter().map(|volume| volume.mount.as_str()).collect();
            view.groups.push(Arc::new(GroupValue { name, prefix, nodes, ports, listening, recipes, scale, volumes }));
        }
        view
    }

    /// In the order of the file, and within a group by number.
    pub fn nodes(&self) -> &[Arc<NodeValue>] {
        &self.nodes
    }

    /// The nodes that have joined. The configuration that is being rendered has to follow changes of them.
    pub(crate) fn joined_nodes(&self) -> Vec<Arc<NodeValue>> {
        joined(&self.groups)
    }

    /// The nodes of a group by number; none if there is no such group.
    pub fn nodes_of(&self, group: &str) -> &[Arc<NodeValue>] {
        self.group(group).map_or(&[], |group| &group.nodes)
    }

    /// The groups with a role of a recipe.
    pub(crate) fn of_role(&self, recipe: &str, role: &str) -> Vec<Arc<GroupValue>> {
        let fits = |of: &Spanned<RecipeRef>| of.value.is(recipe, role);
        self.groups.iter().filter(|group| group.recipes.iter().any(fits)).cloned().collect()
    }

    pub(crate) fn group(&self, name: &str) -> Option<&Arc<GroupValue>> {
        self.groups_by_name.get(name).map(|at| &self.groups[*at])
    }

    pub fn node(&self, name: &str) -> Option<&Arc<NodeValue>> {
        self.nodes_by_name.get(name).map(|at| &self.nodes[*at])
    }

    pub(crate) fn group_names(&self) -> Vec<&str> {
        self.groups.iter().map(|group| group.name.as_str()).collect()
    }

    pub(crate) fn names(&self) -> Vec<&str> {
        self.group_names().into_iter().chain(self.nodes.iter().map(|node| node.name.as_str())).collect()
    }
}

/// All values that one template can use.
#[derive(Clone)]
pub(crate) struct Scope {
    pub(crate) cluster: Value,
    pub(crate) provider: Value,
    pub(crate) vars: Value,
    pub(crate) late_vars: LateVariables,
    /// The entries of `let` of the recipe.
    pub(crate) named_values: Value,
    /// Secrets of the file and of the group's recipe.
    pub(crate) secrets: Value,
    pub(crate) has_secrets: bool,
    pub(crate) has_bare_names: bool,
    pub(crate) origin: Option<Origin>,
    /// The system that the name of the node's image stands for.
    pub(crate) image_system: Option<System>,
    /// `None` when machines are described, which are the same for all nodes of a group.
    pub(crate) node: Option<Arc<NodeValue>>,
    pub(crate) group: Option<Arc<GroupValue>>,
    pub(crate) view: Arc<ClusterView>,
}

/// A recipe of a group.
#[derive(Debug, Clone)]
pub(crate) struct Origin {
    pub(crate) recipe: String,
    /// All roles of the recipe.
    pub(crate) roles: Vec<String>,
    pub(crate) secrets: Vec<String>,
    /// The roles that the group needs, each with the names of the values that it publishes.
    pub(crate) readable: BTreeMap<String, Vec<String>>,
    pub(crate) systems: Arc<Systems>,
}

const SCOPE_KEYS: &[&str] =
    &["cluster", "cluster_id", "provider", "vars", "secrets", "node", "group", "groups", "nodes"];

impl Scope {
    pub(crate) fn without_secrets(self) -> Self {
        Self { secrets: Value::from_pairs(std::iter::empty::<(String, Value)>()), has_secrets: false, ..self }
    }

    /// The recipe's names and paths for the node's system.
    fn system(&self) -> Option<Value> {
        let (systems, node) = (&self.origin.as_ref()?.systems, self.node.as_ref()?);
        if node.facts.is_none() && self.image_system.is_none() {
            note_missing(&node.name);
        }
        let reported = node.facts.as_ref().and_then(|facts| System::of_fact(&facts.os));
        systems.values_for(reported.as_ref().or(self.image_system.as_ref())).map(to_value)
    }
}

impl fmt::Debug for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Scope").field("node", &self.node).finish_non_exhaustive()
    }
}

impl Object for Scope {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        self.get_value_by_str(key.as_str()?)
    }

    fn get_value_by_str(self: &Arc<Self>, key: &str) -> Option<Value> {
        match key {
            "cluster" => Some(self.cluster.clone()),
            "cluster_id" => Some(Value::from(self.view.cluster_id.to_string())),
            "provider" => Some(self.provider.clone()),
            "vars" => Some(self.late_vars.over(self.vars.clone(), Value::from_dyn_object(Arc::clone(self)))),
            "secrets" => Some(use_secret(self.secrets.clone())),
            "node" => self.node.clone().map(Value::from_dyn_object),
            "group" => self.group.clone().map(Value::from_dyn_object),
            "groups" => {
                let groups = self.view.groups.iter();
                Some(Value::from_pairs(
                    groups.map(|group| (group.name.as_str(), Value::from_dyn_object(Arc::clone(group)))),
                ))
            }
            "nodes" => Some(list(&self.view.nodes)),
            "let" => Some(self.named_values.clone()),
            "system" => self.system(),
            _ if !self.has_bare_names => functions::find(key, self),
            _ => functions::find(key, self)
                .or_else(|| look_up(&self.get_value_by_str("vars")?, key))
                .or_else(|| look_up(&self.named_values, key))
                // With Ansible's text, a file that is taken over stays the same.
                .or_else(|| (key == "ansible_managed").then(|| Value::from("Ansible managed"))),
        }
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Str(SCOPE_KEYS)
    }
}

/// Facts of a node. A configuration that uses them waits until the node has reported them.
#[derive(Debug)]
struct FactsValue(Arc<NodeValue>);

const FACT_KEYS: &[&str] = &["cpus", "memory_mb", "memory_bytes", "architecture"];

impl Object for FactsValue {
    fn get_value(self: &Arc<Self>, key: &Value) -> Option<Value> {
        self.get_value_by_str(key.as_str()?)
    }

    fn get_value_by_str(self: &Arc<Self>, key: &str) -> Option<Value> {
        let placeholder = NodeFacts::default();
        let pick = |of: fn(&NodeFacts) -> Value| {
            let facts = self.0.facts.as_ref().unwrap_or_else(|| {
                note_missing(&self.0.name);
                &placeholder
            });
            Some(of(facts))
        };
        match key {
            "cpus" => pick(|facts| Value::from(facts.cpus)),
            "memory_mb" => pick(|facts| Value::from(facts.memory_bytes >> 20)),
            "memory_bytes" => pick(|facts| Value::from(facts.memory_bytes)),
            "architecture" => pick(|facts| Value::from(facts.architecture.as_str())),
            // Not among the keys, so that templates that print all facts do not depend on them.
            "sockets" => pick(|facts| Value::from(facts.sockets.unwrap_or_default())),
            "threads_per_core" => pick(|facts| Value::from(facts.threads_per_core.unwrap_or_default())),
            "kernel" => pick(|facts| Value::from(facts.kernel.as_str())),
            "system" => pick(|facts| Value::from(system_of(facts).0)),
            "version" => pick(|facts| Value::from(system_of(facts).1)),
            "hostname" | "family" | "codename" if self.0.facts.as_ref().is_some_and(lacks_names) => Some(
                error_with_hint(
                    format!("the agent of {} has not reported `{key}`", self.0.name),
                    "run `muster upgrade`",
                )
                .into(),
            ),
            "hostname" => pick(|facts| Value::from(facts.hostname.as_str()))
                .filter(Value::is_true)
                .or_else(|| Some(self.0.name.as_str().into())),
            "family" => pick(|facts| match system_of(facts).0 {
                _ if !facts.family.is_empty() => Value::from(facts.family.as_str()),
                "debian" | "ubuntu" => Value::from("debian"),
                _ => Value::from("redhat"),
            }),
            "codename" => {
                pick(|facts| Value::from(if facts.hostname.is_empty() { "bookworm" } else { &facts.codename }))
            }
            "gpus" => pick(|facts| facts.gpus.iter().map(|device| Value::from(device.as_str())).collect()),
            _ => None,
        }
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Str(FACT_KEYS)
    }
}

/// The id and the version. Renderings that are not applied lack facts, and assume the system of the default image.
fn system_of(facts: &NodeFacts) -> (&str, &str) {
    if facts.os.is_empty() && facts.family.is_empty() {
        ("debian", "12")
    } else {
        facts.os.split_once(' ').unwrap_or((&facts.os, ""))
    }
}

/// Whether a machine has reported its facts without its names, which must not be guessed then. Placeholders have no kernel.
fn lacks_names(facts: &NodeFacts) -> bool {
    !facts.kernel.is_empty() && facts.hostname.is_empty() && facts.family.is_empty()
}
