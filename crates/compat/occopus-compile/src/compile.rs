//! Combines an infrastructure description with its node definitions, and chooses provider and implementations of each node.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use muster_doc::{Tree, codes};
use muster_engine::compile::{self, ClusterBuilder, Compiled, Options, Rejected, Source, cluster_id};
use muster_occopus::{Cluster, Implementation, Plugin, to_cluster};
use muster_spec::{GroupSpec, Variant};

use crate::clouds::Clouds;
use crate::cluster::{OccopusParts, Origin};
use crate::refuse::Machines;
use crate::{is_infrastructure, read, refuse};

/// The source of the node definitions of an infrastructure.
#[derive(Debug, Clone, Copy)]
pub enum NodeDefinitions<'a> {
    /// `nodes/node_definitions.yaml` next to the infrastructure, or else these.
    Beside {
        imported: &'a [Source],
    },
    File(&'a Path),
    /// If several of these define a type, the last definition applies.
    Given(&'a [Source]),
}

/// Options for infrastructure descriptions; cluster files do not use them.
#[derive(Debug, Clone, Copy)]
pub struct Occopus<'a> {
    pub definitions: NodeDefinitions<'a>,
    /// `None`: derived from the cluster's name.
    pub infra_id: Option<&'a str>,
    /// Whether the description may import files of this machine.
    pub imports: bool,
    /// The absolute path of `auth_data.yaml`; `None`: providers search it where Occopus does.
    pub auth_data: Option<&'a str>,
}

impl Default for Occopus<'_> {
    fn default() -> Self {
        Self { definitions: NodeDefinitions::Beside { imported: &[] }, infra_id: None, imports: true, auth_data: None }
    }
}

/// Reads an infrastructure description with its node definitions, or a cluster file.
pub fn compile(source: Source, options: &Options<'_>, occopus: Occopus<'_>) -> Result<Compiled, Rejected> {
    if !is_infrastructure(&source) {
        return compile::compile(source, options);
    }
    infrastructure(&source, options, occopus)
}

fn infrastructure(source: &Source, options: &Options<'_>, occopus: Occopus<'_>) -> Result<Compiled, Rejected> {
    let mut builder = ClusterBuilder::new(&source.path, options);
    let Some(infrastructure) = read::infrastructure(source, occopus.imports, &mut builder) else {
        return Err(builder.reject());
    };
    let definitions = read::definitions(occopus.definitions, source, infrastructure.name.span, &mut builder);
    let known = builder.known_providers();
    let wanted = builder.wanted_provider();
    let Some(definitions) = definitions else { return Err(builder.reject()) };
    let choice = muster_occopus::Options { provider: options.provider, known: &known };
    let (cluster, mut found) = to_cluster(&infrastructure, &definitions, &choice);
    // A missing type may be defined in a file that could not be read.
    let is_unreadable = builder.has_errors();
    found.retain(|found| !(is_unreadable && found.code == codes::OCCOPUS_NODE_TYPE));
    builder.diagnostics.append(&mut found);
    let Some(mut cluster) = cluster.filter(|_| !builder.has_errors()) else { return Err(builder.reject()) };
    if let Some(name) = options.name {
        cluster.spec.name.value = name.clone();
    }
    let provider = wanted.map_or_else(|| common_provider(&cluster, &known), str::to_owned);
    let mut origins = BTreeMap::new();
    let mut engine = None;
    let mut clouds = Clouds::default();
    for group in &cluster.spec.groups {
        let Some(origin) = cluster.origins.get(&group.name) else { continue };
        // A group that does not support the common provider is reported when that provider is opened.
        let own = providers(group, &known, wanted);
        let Some(provider) = own.iter().find(|own| **own == provider).or(own.first()) else { continue };
        let mine = |found: &&Variant| found.provider.as_ref().is_some_and(|own| own.value == *provider);
        let variants: Vec<&Variant> = group.candidates().filter(mine).collect();
        let ways = variants.iter().filter_map(|variant| cluster.implementation(&group.name, variant).cloned());
        let ways: Vec<Implementation> = ways.collect();
        let machines = Machines { provider, image: options.image };
        builder.diagnostics.extend(ways.iter().flat_map(|way| refuse::unsupported(&group.name, machines, way)));
        builder.diagnostics.extend(ways.iter().filter_map(|way| clouds.add(provider, &way.resource)));
        engine = engine.or_else(|| ways.iter().find_map(|way| engine_of(way, provider)));
        let is_container = provider == Plugin::Docker.name();
        origins.insert(group.name.clone(), Origin { node: origin.node, ways, is_container });
        builder.place(group, provider, &variants);
    }
    builder.diagnostics.extend(refuse::mappings(&infrastructure));
    cluster.spec.blocks.extend(engine.into_iter().chain(clouds.settings(occopus.auth_data)));
    if let NodeDefinitions::File(path) = occopus.definitions {
        builder.definitions = Some(path.display().to_string());
    }
    let infra_id = occopus.infra_id.map_or_else(|| cluster_id(&cluster.spec.name.value), str::to_owned);
    builder.finish(cluster.spec, Arc::new(OccopusParts::new(infra_id, infrastructure, origins)))
}

/// The cluster's settings for its container engine. Occopus names the engine in each node definition, while a cluster has one.
fn engine_of(way: &Implementation, provider: &str) -> Option<(String, Tree)> {
    let resource = &way.resource;
    let is_container = resource.plugin == Plugin::Docker && provider == Plugin::Docker.name();
    let endpoint = resource.tree.get("endpoint").filter(|_| is_container)?;
    Some((provider.to_owned(), Tree::map([("endpoint", endpoint.clone())], resource.span)))
}

/// The provider of the cluster: the first one that every node has an implementation for, or else that of the first node.
fn common_provider(cluster: &Cluster, known: &[&str]) -> String {
    let groups: Vec<Vec<String>> = cluster.spec.groups.iter().map(|group| providers(group, known, None)).collect();
    let first = groups.first().cloned().unwrap_or_default();
    let everywhere = |name: &&String| groups.iter().all(|group| group.contains(name));
    first.iter().find(everywhere).or(first.first()).cloned().unwrap_or_default()
}

/// The providers that a group supports, in the order of its variants.
fn providers(group: &GroupSpec, known: &[&str], wanted: Option<&str>) -> Vec<String> {
    let names = group.candidates().filter_map(|variant| Some(variant.provider.as_ref()?.value.clone()));
    names.filter(|name| wanted == Some(name) || known.contains(&name.as_str())).collect()
}
