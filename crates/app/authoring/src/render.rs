//! Renders the configuration that nodes would receive.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::path::PathBuf;

use muster_api::NodeFacts;
use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::file::read::{ReadOptions, source};
use muster_cluster::file::secrets;
use muster_cluster::hosts::names::HostNames;
use muster_engine::compile::{Compiled, Member, Members, RenderFault, Rendered};
use muster_pki::Secrets;
use muster_store::NodeRecord;
use muster_types::{GroupName, NodeName, Redacted};

pub struct RenderRequest {
    pub file: Option<PathBuf>,
    pub reading: ReadOptions,
    /// Default: all nodes.
    pub node: Option<NodeName>,
    /// Replace those of the running cluster.
    pub addresses: Vec<(NodeName, Vec<IpAddr>)>,
    /// The addresses of all other nodes.
    pub any_address: Option<Vec<IpAddr>>,
    pub show_secrets: bool,
}

/// In the order of the file.
pub async fn render(request: &RenderRequest, context: &Context) -> Result<Vec<(NodeName, Rendered)>, Failure> {
    let file = request.file.as_deref();
    let reading = context.with_kept_defaults(&source(file, context.reach.as_ref())?, &request.reading)?;
    let mut compiled = context.compile_to_read(file, &reading)?;
    give_secrets(request.show_secrets, &mut compiled, context)?;
    context.set_commands(&mut compiled, None)?;
    let record = if context.has_state() { context.store()?.cluster(&compiled.spec.name.value).await? } else { None };
    compiled.keep_recorded(&record.map(|record| record.reading).unwrap_or_default());
    let (order, members) = members(request, &compiled, context).await?;
    let hosts = HostNames::of(&[&compiled.reading]);
    let wanted = request.node.as_ref().map(|name| hosts.node(name.as_str(), order.iter())).transpose()?;
    let names: Vec<NodeName> = match &wanted.and_then(|node| node.parse::<NodeName>().ok()) {
        Some(node) if members.0.contains_key(node) => vec![node.clone()],
        Some(node) => {
            let names: Vec<&str> = members.0.keys().map(NodeName::as_str).collect();
            let hint = format!("nodes of the file: {}", names.join(", "));
            return Err(Failure::usage(format!("the file has no node `{node}`"), hint));
        }
        None => order,
    };
    let mut documents = Vec::new();
    for name in names {
        let rendered = compiled.render(&name, &members).map_err(|fault| failure(fault, &name, &compiled))?;
        documents.push((name, rendered));
    }
    Ok(documents)
}

/// Gives templates a placeholder for each secret, or the secret itself if it exists and may be shown.
fn give_secrets(show: bool, compiled: &mut Compiled, context: &Context) -> Result<(), Failure> {
    let mut there = Secrets::default();
    if show {
        there = Secrets::read(&context.pki(&compiled.spec.name.value))?;
        there.extend(secrets::look(compiled, context));
    }
    let brought = compiled.brought_secrets().map(|(secret, _)| secret.name.value.clone());
    let wanted: BTreeSet<String> = compiled.wanted_secrets().keys().cloned().chain(brought).collect();
    let missing = wanted.iter().any(|name| there.get(name).is_none());
    let given = wanted.into_iter().map(|name| {
        let mark = || Redacted::new(format!("<secret {name}>"));
        let value = there.get(&name).cloned().unwrap_or_else(mark);
        (name, value)
    });
    let given: Secrets = given.collect();
    if show && missing {
        context.reporter.notice("Secrets shown as `<secret …>` are created or read by the first `muster up`.");
    }
    compiled.give_secrets(given);
    Ok(())
}

/// Returns the desired nodes in file order, with their addresses: given ones take precedence over those of the running
/// cluster.
async fn members(
    request: &RenderRequest,
    compiled: &Compiled,
    context: &Context,
) -> Result<(Vec<NodeName>, Members), Failure> {
    let mut known: BTreeMap<NodeName, NodeRecord> = BTreeMap::new();
    let mut existing: BTreeMap<GroupName, BTreeSet<NodeName>> = BTreeMap::new();
    let mut scaled = BTreeMap::new();
    if context.has_state() {
        let (store, cluster) = (context.store()?, &compiled.spec.name.value);
        scaled = store.cluster(cluster).await?.map(|record| record.scaled).unwrap_or_default();
        for record in store.nodes(cluster).await? {
            if record.machine.is_some() {
                existing.entry(record.group.clone()).or_default().insert(record.name.clone());
            }
            known.insert(record.name.clone(), record);
        }
    }
    let desired = compiled.desired(&existing, &scaled);
    let order = desired.iter().map(|node| node.name.clone()).collect();
    let mut members = BTreeMap::new();
    for node in desired {
        let given =
            request.addresses.iter().find(|(name, _)| *name == node.name).map(|(_, addresses)| addresses.clone());
        let given = given.or_else(|| request.any_address.clone());
        let (addresses, facts) =
            known.remove(&node.name).map_or_else(Default::default, |record| (record.addresses, record.facts));
        let facts = facts.or_else(|| given.is_some().then(small_machine));
        let addresses = given.unwrap_or(addresses);
        members.insert(
            node.name,
            Member {
                group: node.group,
                addresses,
                facts,
                values: muster_engine::compile::NodeValues::placeholders("<known to the cluster>"),
            },
        );
    }
    if let Some((name, _)) = request.addresses.iter().find(|(name, _)| !members.contains_key(name)) {
        return Err(Failure::usage(format!("the file has no node `{name}`"), "check the names in `--address`"));
    }
    Ok((order, Members(members.into_iter().collect())))
}

fn small_machine() -> NodeFacts {
    let architecture = std::env::consts::ARCH.to_owned();
    NodeFacts { cpus: 2, memory_bytes: 2 << 30, architecture, ..NodeFacts::default() }
}

fn failure(fault: RenderFault, node: &NodeName, compiled: &Compiled) -> Failure {
    match fault {
        RenderFault::Bad(diagnostics) => Failure::Rejected { sources: compiled.sources.clone(), diagnostics },
        RenderFault::Waiting(names) => {
            let names: BTreeSet<String> = names.iter().map(ToString::to_string).collect();
            let names: Vec<String> = names.into_iter().collect();
            Failure::usage(
                format!("the configuration of {node} needs the address of {}", names.join(", ")),
                format!(
                    "give it with `--address {}=10.0.0.1`, or for all nodes with `--any-address PUBLIC,PRIVATE`",
                    names[0]
                ),
            )
        }
    }
}
