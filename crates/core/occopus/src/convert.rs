//! Converts an infrastructure and its node definitions to a cluster: nodes become groups, implementations variants.
//!
//! Templates stay unchanged, with Occopus' semantics: this crate renders what a variant provides.

use std::collections::{BTreeMap, HashMap, HashSet};

use muster_doc::{Diagnostic, Spanned, Tree, codes, suggest};
use muster_spec::{CloudInit, ClusterSpec, Count, GroupSpec, HealingSpec, Lifetime, Population, Variant};
use muster_types::{ClusterName, GroupName, NameError, NodeName};

use crate::model::{
    Contextualisation, Definition, Definitions, HealthCheck, Implementation, Infrastructure, NodeEntry,
};

/// The highest number after the name of a node.
const INDEX_MAX: u32 = 99_999;

/// Which providers create the machines.
#[derive(Debug, Clone, Copy)]
pub struct Options<'a> {
    /// Replaces every resource section.
    pub provider: Option<&'a str>,
    /// The names of existing providers.
    pub known: &'a [&'a str],
}

/// An infrastructure as a cluster, and the information that a cluster file cannot express.
#[derive(Debug, Clone, PartialEq)]
pub struct Cluster {
    pub spec: ClusterSpec,
    /// The node of each group; `origins[group].implementations` is in the order of the group's variants.
    pub origins: BTreeMap<GroupName, Origin>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct Origin {
    /// Index in the infrastructure's list of nodes.
    pub node: usize,
    pub implementations: Vec<Implementation>,
}

impl Cluster {
    /// The implementation from which a variant of a group was created.
    pub fn implementation(&self, group: &GroupName, variant: &Variant) -> Option<&Implementation> {
        self.origins.get(group)?.implementations.iter().find(|found| found.span == variant.span)
    }
}

/// Combines both files. Reports all mistakes at once; returns a cluster only if there are no errors.
pub fn to_cluster(
    infrastructure: &Infrastructure,
    definitions: &Definitions,
    options: &Options<'_>,
) -> (Option<Cluster>, Vec<Diagnostic>) {
    let mut out = Vec::new();
    let name = &infrastructure.name;
    let cluster = named("a cluster", ClusterName::new(name.value.as_str()), name, &mut out);
    let mut groups = Vec::new();
    let mut origins = BTreeMap::new();
    // If a name is used twice, the first definition has it.
    let by_name = definitions.0.iter().rev().map(|definition| (definition.name.value.as_str(), definition));
    let by_name: HashMap<&str, &Definition> = by_name.collect();
    for (index, node) in infrastructure.nodes.iter().enumerate() {
        let definition = by_name.get(node.definition.value.as_str()).copied();
        match definition {
            Some(definition) => check_choice(node, definition, options, &mut out),
            None => out.push(unknown_type(node, definitions)),
        }
        let (Some(name), Some(definition)) = (group_name(node, &mut out), definition) else { continue };
        let origin = Origin { node: index, implementations: definition.implementations.clone() };
        groups.push(group(name.clone(), infrastructure, index, definition, options));
        origins.insert(name, origin);
    }
    if out.iter().any(Diagnostic::is_error) {
        return (None, out);
    }
    let spec = cluster.map(|cluster| ClusterSpec {
        name: Spanned { value: cluster, span: name.span },
        providers: Vec::new(),
        vars: infrastructure.variables.clone(),
        healing: HealingSpec::default(),
        blocks: BTreeMap::new(),
        secrets: Vec::new(),
        groups,
        on: None,
        lifetime: Lifetime::default(),
        confirm_undo: true,
        names_after_hosts: false,
    });
    (spec.map(|spec| Cluster { spec, origins }), out)
}

fn unknown_type(node: &NodeEntry, definitions: &Definitions) -> Diagnostic {
    let wanted = &node.definition;
    let known: Vec<&str> = definitions.0.iter().map(|definition| definition.name.value.as_str()).collect();
    let message =
        format!("`{}` has the type `{}`, for which there is no node definition", node.name.value, wanted.value);
    let hint = if known.is_empty() {
        format!("write `'node_def:{}':` into the file of node definitions", wanted.value)
    } else {
        suggest::hint(&wanted.value, &known, "node definition")
    };
    Diagnostic::error(codes::OCCOPUS_NODE_TYPE, message, hint).at(wanted.span, "no such definition")
}

/// Checks that an implementation matches the filter, and that its provider is available.
fn check_choice(node: &NodeEntry, definition: &Definition, options: &Options<'_>, out: &mut Vec<Diagnostic>) {
    let mut candidates = definition.candidates(node.filter.as_ref()).peekable();
    if candidates.peek().is_none() {
        // Unreadable implementations have been reported already.
        let Some(filter) = node.filter.as_ref().filter(|_| !definition.implementations.is_empty()) else { return };
        let message =
            format!("no implementation of `{}` matches the filter of `{}`", definition.name.value, node.name.value);
        let hint =
            "add the keys and values of `filter` to the resource section of an implementation, or relax the filter";
        let found = Diagnostic::error(codes::VARIANT_NONE, message, hint).at(filter.span, "nothing matches this");
        out.push(found.related(definition.name.span, "the definition"));
        return;
    }
    if options.provider.is_some() {
        return;
    }
    let candidates: Vec<&Implementation> = candidates.collect();
    if candidates.iter().any(|candidate| options.known.contains(&candidate.resource.plugin.provider())) {
        return;
    }
    let resource = &candidates[0].resource;
    let message = format!(
        "`{}` needs the provider `{}`, which is not available here",
        node.name.value,
        resource.plugin.provider()
    );
    let hint =
        format!("choose another with `--provider`, which replaces the resource sections: {}", options.known.join(", "));
    let found = Diagnostic::error(codes::PROVIDER_UNKNOWN, message, hint).at(resource.span, "no such provider");
    out.push(found.related(node.name.span, "for this node"));
}

fn group_name(node: &NodeEntry, out: &mut Vec<Diagnostic>) -> Option<GroupName> {
    let name = named("a group of nodes", GroupName::new(node.name.value.as_str()), &node.name, out)?;
    // The name is followed by a number, and the result becomes a host name.
    named("a group of nodes", NodeName::of(&name, INDEX_MAX), &node.name, out).map(|_| name)
}

fn named<T>(what: &str, name: Result<T, NameError>, given: &Spanned<String>, out: &mut Vec<Diagnostic>) -> Option<T> {
    name.map_err(|error| {
        let message = format!("`{}` cannot be the name of {what}: {error}", given.value);
        let hint = "use letters, digits and inner dashes; node names add a dash and a number, and 63 characters \
                    are the limit";
        out.push(Diagnostic::error(codes::NAME, message, hint).at(given.span, "invalid name"));
    })
    .ok()
}

fn group(
    name: GroupName,
    infrastructure: &Infrastructure,
    index: usize,
    definition: &Definition,
    options: &Options<'_>,
) -> GroupSpec {
    let node = &infrastructure.nodes[index];
    let mut group = GroupSpec::new(name, node.name.span);
    group.population = Population::Count(Count { min: node.scaling.min, max: node.scaling.max });
    // Occopus replaces every node that has failed.
    group.disposable = true;
    let mut needed = HashSet::new();
    for edge in infrastructure.needs(index).filter(|edge| needed.insert(edge.dependee)) {
        let Ok(need) = GroupName::new(infrastructure.nodes[edge.dependee].name.value.as_str()) else { continue };
        group.needs.push(Spanned { value: need, span: edge.span });
    }
    group.vars = node.variables.clone();
    group.filter.clone_from(&node.filter);
    group.variants = definition.implementations.iter().map(|found| variant(found, options)).collect();
    group
}

fn variant(found: &Implementation, options: &Options<'_>) -> Variant {
    let resource = &found.resource;
    let own = resource.plugin.provider();
    let provider = options.provider.unwrap_or(own);
    let cloud_init = match &found.contextualisation {
        Contextualisation::CloudInit { template, .. } if template.as_map().is_some() => {
            Some(CloudInit::Mapping(template.clone()))
        }
        Contextualisation::CloudInit { template, .. } => Some(CloudInit::Text(template.clone())),
        Contextualisation::Docker { .. } | Contextualisation::Basic { .. } => None,
    };
    // Another provider could not use the block.
    let blocks = (provider == own).then(|| (own.to_owned(), resource.tree.clone()));
    Variant {
        span: found.span,
        provider: Some(Spanned { value: provider.to_owned(), span: resource.span }),
        image: None,
        size: muster_spec::SizeSpec::default(),
        tags: BTreeMap::new(),
        cloud_init,
        health: Some(health(&found.health, found)),
        blocks: blocks.into_iter().collect(),
        // Occopus applies filters only to the resource section.
        tree: resource.tree.clone(),
    }
}

/// An equivalent `health` block. Its timeout starts with the first failure.
fn health(check: &HealthCheck, found: &Implementation) -> Tree {
    let span = check.span.unwrap_or(found.span);
    let mut entries = vec![("ping", Tree::plain(check.ping.to_string(), span))];
    if !check.ports.is_empty() {
        let ports = check.ports.iter().map(|port| Tree::plain(port.to_string(), span)).collect();
        entries.push(("ports", Tree::seq(ports, span)));
    }
    if !check.urls.is_empty() {
        entries.push(("urls", Tree::seq(check.urls.clone(), span)));
    }
    if !check.databases.is_empty() {
        entries.push(("mysqldbs", Tree::seq(check.databases.clone(), span)));
    }
    // With a timeout of zero, a node fails at its first failed check; the minimum here is one second.
    let seconds = check.timeout.as_secs().max(1);
    entries.push(("timeout", Tree::text(format!("{seconds}s"), span)));
    Tree::map(entries, span)
}
