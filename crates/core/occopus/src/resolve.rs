//! Renders the sections of an implementation for one machine, as Occopus' resolvers do.

use std::collections::BTreeSet;
use std::sync::Arc;

use base64::Engine as _;
use muster_doc::template::jinja::{Jinja, printed};
use muster_doc::template::{Value, included};
use muster_doc::{Diagnostic, Node, SourceMap, Tree, codes, emit, parse};

use crate::functions::{FunctionData, Set, functions};
use crate::lookup::Lookup;
use crate::model::{
    ConfigManagement, Contextualisation, HealthCheck, Implementation, Infrastructure, Mapping, Neighbour, NodeEntry,
    nothing,
};
use crate::render::Renderer;
use crate::scalar::{normalise, to_value};

/// The first line of a cloud-config.
const CLOUD_CONFIG: &str = "#cloud-config";

/// The first line of a multi-part archive, which may contain a cloud-config.
const ARCHIVE: &str = "#cloud-config-archive";

/// The machine to render for.
#[derive(Debug, Clone, Copy)]
pub struct Target<'a> {
    pub infrastructure: &'a Arc<Infrastructure>,
    /// Index in the infrastructure's list of nodes.
    pub node: usize,
    pub implementation: &'a Implementation,
    pub infra_id: &'a str,
    pub node_id: &'a str,
}

impl Target<'_> {
    /// The name that Occopus gives a machine if its resource section has none. Recipes rely on these host names being different.
    pub fn machine_name(&self) -> String {
        let first = |text: &str, count: usize| text.chars().take(count).collect::<String>();
        let (infrastructure, node) = (&self.infrastructure.name.value, &self.entry().name.value);
        format!(
            "occopus-{}-{}-{}-{}",
            first(infrastructure, 18),
            first(self.infra_id, 8),
            first(node, 18),
            first(self.node_id, 8)
        )
    }

    fn entry(&self) -> &NodeEntry {
        &self.infrastructure.nodes[self.node]
    }
}

/// Why rendering failed.
#[derive(Debug, Clone, PartialEq)]
pub enum Fault {
    /// Templates use addresses of instances that are not known yet; contains their node ids.
    Waiting(BTreeSet<String>),
    Bad(Vec<Diagnostic>),
}

#[derive(Debug, Clone, PartialEq)]
pub struct Resolved {
    pub resource: Tree,
    pub config_management: Option<Tree>,
    pub context: Context,
    /// Chef's attributes, including the mappings of edges.
    pub attributes: Tree,
    /// Attributes that must exist before the node is healthy.
    pub synch: Vec<String>,
    /// The commands that `cmd` ran on the owner's machine.
    pub commands: BTreeSet<String>,
    pub warnings: Vec<Diagnostic>,
}

/// The data that the machine receives.
#[derive(Debug, Clone, PartialEq)]
pub enum Context {
    Nothing,
    CloudConfig(Tree),
    /// An unchanged text; if it starts like a cloud-config, also its parsed content.
    Text {
        text: String,
        cloud_config: Option<Tree>,
    },
    Container {
        env: Tree,
        command: Option<Tree>,
    },
}

impl Context {
    /// The text that the machine receives.
    pub fn user_data(&self) -> Option<String> {
        match self {
            Self::CloudConfig(tree) => Some(format!("{CLOUD_CONFIG}\n{}", emit(tree))),
            Self::Text { text, .. } => Some(text.clone()),
            Self::Nothing | Self::Container { .. } => None,
        }
    }

    /// The cloud-config, if it is one.
    pub fn cloud_config(&self) -> Option<&Tree> {
        match self {
            Self::CloudConfig(tree) => Some(tree),
            Self::Text { cloud_config, .. } => cloud_config.as_ref(),
            Self::Nothing | Self::Container { .. } => None,
        }
    }
}

/// The template engine for an implementation.
pub(crate) fn jinja(lookup: Arc<dyn Lookup>) -> Jinja {
    Jinja::new(|environment| {
        environment.set_loader(move |name| lookup.include(name).map(|text| included(name, text)).transpose());
        environment.add_filter("b64encode", |text: &str| base64::engine::general_purpose::STANDARD.encode(text));
    })
}

/// Renders all sections for one machine.
pub fn resolve(target: &Target<'_>, lookup: Arc<dyn Lookup>, sources: &mut SourceMap) -> Result<Resolved, Fault> {
    let infrastructure = target.infrastructure;
    let jinja = jinja(Arc::clone(&lookup));
    let as_before = lookup.as_before();
    let world = FunctionData::new(target, lookup);
    let implementation = target.implementation;
    let set = match &implementation.contextualisation {
        Contextualisation::CloudInit { .. } => Set::CloudInit,
        Contextualisation::Docker { .. } => Set::Docker,
        Contextualisation::Basic { .. } => Set::Basic,
    };
    let mut names = names(target);
    names.extend(functions(&world, set));
    let mut renderer = Renderer::new(&jinja, sources, names);
    renderer.as_before = as_before;
    let mappings = infrastructure.mappings_of(target.node);
    let (mut resource, mut config_management) =
        (implementation.resource.tree.clone(), implementation.config_management.tree().cloned());
    let mut text = None;
    let (context, attributes) = match &implementation.contextualisation {
        Contextualisation::CloudInit { template, attributes } => {
            resource = updated(&resource, &renderer.compact(&resource));
            renderer.define([("resource".to_owned(), to_value(&resource))]);
            config_management = config_management.map(|tree| updated(&tree, &renderer.compact(&tree)));
            managed(&implementation.config_management, config_management.as_ref(), &mut renderer);
            let context = if template.as_map().is_some() {
                Context::CloudConfig(renderer.block(template))
            } else {
                text = renderer.text(template);
                Context::Nothing
            };
            let attributes = attributes.as_ref().map(|tree| renderer.texts(tree));
            (context, attributes)
        }
        Contextualisation::Docker { env, command, variables } => {
            own_variables(&variables.clone().unwrap_or_else(|| nothing(env.span)), &mut renderer);
            let env = renderer.texts(env);
            let command = command.as_ref().map(|tree| renderer.texts(tree));
            (Context::Container { env, command }, None)
        }
        Contextualisation::Basic { attributes } => {
            (Context::Nothing, attributes.as_ref().map(|tree| renderer.texts(tree)))
        }
    };
    let mut diagnostics = std::mem::take(&mut renderer.diagnostics);
    let context = match text {
        Some(text) => parsed(text, target, sources, &mut diagnostics),
        None => context,
    };
    let attributes = connected(attributes, target, &mappings.inbound);
    let synch = mappings.outbound.iter().flat_map(|neighbour| neighbour.mappings);
    let synch = synch.filter(|mapping| mapping.synch).map(|mapping| mapping.source.clone()).collect();
    let warnings = finish(diagnostics, &world)?;
    let commands = world.commands();
    Ok(Resolved { resource, config_management, context, attributes, synch, commands, warnings })
}

/// The health checks of a machine whose addresses are known.
pub fn resolve_health(target: &Target<'_>, lookup: Arc<dyn Lookup>, sources: &SourceMap) -> Result<HealthCheck, Fault> {
    let check = &target.implementation.health;
    // Nothing needs the machine's address.
    if check.urls.is_empty() && check.databases.is_empty() {
        return Ok(check.clone());
    }
    let jinja = jinja(Arc::clone(&lookup));
    let world = FunctionData::new(target, lookup);
    let names = health_names(target, &world)?;
    let mut renderer = Renderer::new(&jinja, sources, names);
    let urls = check.urls.iter().map(|url| renderer.texts(url)).collect();
    let databases = check.databases.iter().map(|database| renderer.texts(database)).collect();
    let diagnostics = std::mem::take(&mut renderer.diagnostics);
    finish(diagnostics, &world)?;
    Ok(HealthCheck { urls, databases, ..check.clone() })
}

/// Templates of health checks can use only `ip`, `variables`, `node_id`, `instance_data` and `ibget`.
pub(crate) fn health_names(target: &Target<'_>, world: &Arc<FunctionData>) -> Result<Vec<(String, Value)>, Fault> {
    let entry = target.entry();
    let own = world.lookup.instance(target.node_id);
    let Some(address) = own.as_ref().and_then(|own| own.addresses.first()) else {
        return Err(Fault::Waiting(BTreeSet::from([target.node_id.to_owned()])));
    };
    let mut names = vec![
        ("ip".to_owned(), Value::from(address.as_str())),
        ("variables".to_owned(), to_value(&target.infrastructure.variables_of(entry))),
        ("node_id".to_owned(), Value::from(target.node_id)),
        ("instance_data".to_owned(), own.as_ref().map_or_else(Value::default, |own| world.record(own))),
    ];
    names.extend(functions(world, Set::Health));
    Ok(names)
}

fn finish(diagnostics: Vec<Diagnostic>, world: &FunctionData) -> Result<Vec<Diagnostic>, Fault> {
    let missing = world.missing.take();
    if diagnostics.iter().any(Diagnostic::is_error) {
        return Err(Fault::Bad(diagnostics));
    }
    if missing.is_empty() { Ok(diagnostics) } else { Err(Fault::Waiting(missing)) }
}

/// Every key of the node's entry, additions of the infrastructure, and the sections of the implementation.
pub(crate) fn names(target: &Target<'_>) -> Vec<(String, Value)> {
    let (infrastructure, entry) = (target.infrastructure, target.entry());
    let mut names: Vec<(String, Value)> = vec![("node_id".to_owned(), Value::from(target.node_id))];
    let keys = entry.tree.as_map().unwrap_or_default().iter();
    names.extend(keys.map(|(key, value)| (key.text.clone(), to_value(value))));
    let scaling = [("min", entry.scaling.min), ("max", entry.scaling.max)];
    let mappings = infrastructure.mappings_of(target.node);
    let own = [
        ("scaling", Value::from_pairs(scaling)),
        ("variables", to_value(&infrastructure.variables_of(entry))),
        ("infra_id", Value::from(target.infra_id)),
        ("infra_name", Value::from(infrastructure.name.value.as_str())),
        ("user_id", infrastructure.user.as_ref().map_or_else(Value::default, to_value)),
        (
            "mappings",
            Value::from_pairs([("inbound", edges(&mappings.inbound)), ("outbound", edges(&mappings.outbound))]),
        ),
    ];
    let sections = target.implementation.tree.as_map().unwrap_or_default().iter();
    let sections = sections.map(|(key, value)| (key.text.clone(), to_value(value)));
    for (name, value) in own.into_iter().map(|(name, value)| (name.to_owned(), value)).chain(sections) {
        names.retain(|(known, _)| *known != name);
        names.push((name, value));
    }
    names
}

fn edges(list: &[Neighbour<'_>]) -> Value {
    let one = |mapping: &Mapping| {
        let attributes: Value = [&mapping.source, &mapping.destination].into_iter().map(String::as_str).collect();
        let further = mapping.further.iter().map(|(key, value)| (key.text.clone(), to_value(value)));
        let own = [("attributes".to_owned(), attributes), ("synch".to_owned(), Value::from(mapping.synch))];
        Value::from_pairs(own.into_iter().chain(further))
    };
    Value::from_pairs(
        list.iter().map(|Neighbour { node, mappings }| (*node, mappings.iter().map(one).collect::<Value>())),
    )
}

/// Python's `dict.update`: replaces whole values by key.
pub(crate) fn updated(tree: &Tree, by: &Tree) -> Tree {
    let (Node::Map(base), Node::Map(over)) = (&tree.node, &by.node) else { return by.clone() };
    let same = |(key, _): &&(muster_doc::Key, Tree)| by.get(&key.text).is_none();
    let node = Node::Map(over.iter().chain(base.iter().filter(same)).cloned().collect());
    Tree { node, span: tree.span }
}

/// Defines a container's own variables, separately and as a mapping.
pub(crate) fn own_variables(variables: &Tree, renderer: &mut Renderer<'_>) {
    let variables = renderer.block(variables);
    let own = variables.as_map().unwrap_or_default().iter();
    // Existing names have precedence over those of the section.
    let own: Vec<_> = own.map(|(key, value)| (key.text.clone(), to_value(value))).collect();
    renderer.define_missing(own);
    renderer.define([("context_variables".to_owned(), to_value(&variables))]);
}

/// `puppet.modules`, `.manifests` and `.attributes`: the items as formatted by Python, separated by spaces.
pub(crate) fn managed(kind: &ConfigManagement, rendered: Option<&Tree>, renderer: &mut Renderer<'_>) {
    if let Some(tree) = rendered {
        renderer.define([("config_management".to_owned(), to_value(tree))]);
    }
    if !matches!(kind, ConfigManagement::PuppetSolo { .. }) {
        return;
    }
    let joined = |key: &'static str| {
        let items = rendered.and_then(|tree| tree.get(key)).and_then(Tree::as_seq).unwrap_or_default();
        let items: Vec<String> = items.iter().map(|item| printed(&to_value(item))).collect();
        (key, Value::from(items.join(" ")))
    };
    let puppet = Value::from_pairs([joined("modules"), joined("manifests"), joined("attributes")]);
    renderer.define([("puppet".to_owned(), puppet)]);
}

/// Chef's attributes, with the edges in the format of the cookbook `connect`.
fn connected(attributes: Option<Tree>, target: &Target<'_>, inbound: &[Neighbour<'_>]) -> Tree {
    let span = target.implementation.span;
    let connections = inbound.iter().flat_map(|Neighbour { node, mappings }| {
        mappings.iter().map(move |mapping| {
            let role = format!("{}_{node}", target.infra_id);
            let entries = [
                ("source_role", role),
                ("source_attribute", mapping.source.clone()),
                ("destination_attribute", mapping.destination.clone()),
            ];
            Tree::map(entries.map(|(key, value)| (key, Tree::text(value, span))), span)
        })
    });
    let connections = Tree::map([("connections", Tree::seq(connections.collect(), span))], span);
    attributes.filter(|tree| tree.as_map().is_some()).unwrap_or_else(|| nothing(span)).merged(&connections)
}

/// A text that starts like a cloud-config must be a valid one, because cloud-init would ignore it silently.
fn parsed(text: String, target: &Target<'_>, sources: &mut SourceMap, out: &mut Vec<Diagnostic>) -> Context {
    if !text.starts_with(CLOUD_CONFIG) || text.starts_with(ARCHIVE) {
        return Context::Text { text, cloud_config: None };
    }
    let name = format!("the configuration of `{}`", target.entry().name.value);
    let (tree, found) = parse(sources, &name, &text);
    let mut tree = tree;
    for mut found in found {
        if found.is_error() {
            found.message = format!("the cloud-config is not valid YAML after rendering: {}", found.message);
            found.code = codes::OCCOPUS_CONTEXT;
        }
        out.push(found);
    }
    if let Some(tree) = &mut tree {
        // Only the machine interprets file modes: it receives the text.
        normalise(tree, &mut Vec::new());
    }
    Context::Text { text, cloud_config: tree }
}
