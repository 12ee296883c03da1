//! `muster adopt`: recovers clusters whose state was lost, from their machines.

use std::path::{Path, PathBuf};

use muster_api::Permission;
use muster_cluster::context::Context;
use muster_cluster::file::read::ReadingArgs;
use muster_cluster::file::saved_files;
use muster_cluster::open::{EngineOptions, Opened};
use muster_cluster::{lease, lost_keys, orphans};
use muster_console::documents;
use muster_console::error::Failure;
use muster_console::exit::ExitStatus;
use muster_console::output::printer::Tone;
use muster_console::output::{VERSION, Version};
use muster_engine::Adopted;
use muster_engine::compile::Compiled;
use muster_types::{ClusterName, NodeName};
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Recover clusters whose state was lost, from the tags of their machines
///
/// Needs the cluster's keys, which are in its folder of the state (`muster restore` restores them). Nodes and groups are
/// read from the tags of the machines, their state from the agents. With the cluster's file, everything is recovered;
/// without it, `status`, `exec`, `node` and `down` work, and `muster up FILE` adds the rest. For a known cluster, this
/// takes over control: nodes then refuse orders from other machines that controlled it.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster adopt                  every cluster that has a folder but no state\n  \
                        muster adopt demo\n  muster adopt --file demo.yaml")]
pub(crate) struct Args {
    /// The cluster; default: all that have a folder but no state
    cluster: Option<ClusterName>,
    /// The cluster's file
    #[arg(short, long)]
    file: Option<PathBuf>,
}

/// The clusters whose machines were examined.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Document {
    version: Version,
    clusters: Vec<AdoptedCluster>,
}

#[derive(Debug, Serialize, JsonSchema)]
struct AdoptedCluster {
    name: ClusterName,
    /// Whether the state contained the cluster before.
    was_known: bool,
    /// Nodes that were recovered.
    nodes: Vec<NodeName>,
    silent: Vec<SilentNode>,
}

/// A node whose machine runs, but whose agent does not accept the local keys.
#[derive(Debug, Serialize, JsonSchema)]
struct SilentNode {
    node: NodeName,
    why: String,
}

documents! {
    const DOCUMENTS:
    "adopt" => Document,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Manage(7)),
    documents: &[DOCUMENTS],
    execution: |_| Execution::new(Route::Change(Permission::Operate)),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &Context) -> Result<ExitStatus, Failure> {
    let mut clusters = Vec::new();
    let mut is_whole = true;
    for (opened, compiled) in open(&args, context).await? {
        let (name, is_filed) = (opened.name.clone(), compiled.is_some());
        let engine = opened.engine("adopt", EngineOptions::default())?.engine;
        lease::take(&engine, &name, context).await?;
        let adopted = engine.adopt(&name).await;
        let adopted = match (adopted, &compiled) {
            (Ok(adopted), Some(compiled)) => engine.recall(compiled).await.map(|()| adopted),
            (adopted, _) => adopted,
        };
        let kept = compiled.as_ref().map_or(Ok(()), |compiled| saved_files::keep(compiled, context));
        engine.release().await?;
        let adopted = adopted?;
        kept?;
        is_whole &= adopted.silent.is_empty();
        if context.printer.is_text() {
            show(&name, &adopted, is_filed, context);
        }
        let Adopted { was_known, nodes, silent } = adopted;
        let silent = silent.into_iter().map(|(node, why)| SilentNode { node, why }).collect();
        clusters.push(AdoptedCluster { name, was_known, nodes, silent });
    }
    if !context.printer.is_text() {
        context.printer.json(&Document { version: VERSION, clusters })?;
    } else if clusters.is_empty() {
        context.printer.note("Nothing to adopt: every cluster that has a folder is known.");
    }
    Ok(if is_whole { ExitStatus::DONE } else { ExitStatus::PARTLY })
}

async fn open(args: &Args, context: &Context) -> Result<Vec<(Opened, Option<Compiled>)>, Failure> {
    if let Some(file) = &args.file {
        return Ok(vec![with_file(file, args.cluster.as_ref(), context).await?]);
    }
    let store = context.store()?;
    let names = match &args.cluster {
        Some(name) => vec![name.clone()],
        None => orphans::names(context).await?,
    };
    let mut opened = Vec::new();
    for name in names {
        if store.cluster(&name).await?.is_some() {
            opened.push((with_keys(context.open(Some(name.as_str())).await?).await?, None));
        } else if let Some(found) = orphans::open(context, &name).await? {
            opened.push((with_keys(found).await?, None));
        } else if args.cluster.is_some() {
            return Err(context.unknown_cluster(store.as_ref(), &name).await?);
        }
    }
    Ok(opened)
}

async fn with_file(
    file: &Path,
    cluster: Option<&ClusterName>,
    context: &Context,
) -> Result<(Opened, Option<Compiled>), Failure> {
    let mut compiled = context.compile(Some(file), &ReadingArgs::default())?;
    let described = &compiled.spec.name.value;
    if let Some(named) = cluster.filter(|named| *named != described) {
        let message = format!("{} describes cluster {described}, not {named}", file.display());
        return Err(Failure::usage(message, "give the cluster's own file"));
    }
    let opened = context.look_at(&mut compiled).await?;
    Ok((with_keys(opened).await?, Some(compiled)))
}

/// Without the CA, the owner of the machines cannot be verified, and nodes refuse orders.
async fn with_keys(opened: Opened) -> Result<Opened, Failure> {
    if opened.authority.is_some() { Ok(opened) } else { Err(lost_keys::lost(&opened).await?) }
}

fn show(name: &ClusterName, adopted: &Adopted, is_filed: bool, context: &Context) {
    let printer = &context.printer;
    let nodes = match adopted.nodes.len() {
        0 if adopted.was_known && adopted.silent.is_empty() => {
            "already known; its nodes accept orders from here".to_owned()
        }
        0 if adopted.was_known => "already known".to_owned(),
        0 => "no machines found".to_owned(),
        _ => format!("recovered: {}", muster_types::fold(&adopted.nodes)),
    };
    printer.note(&format!("{name}: {nodes}"));
    for (node, why) in &adopted.silent {
        printer.note(&format!("{} {node} does not answer: {why}", printer.tone("warning:", Tone::Busy)));
    }
    if !is_filed && !adopted.was_known && !adopted.nodes.is_empty() {
        printer.hint("run `muster up FILE` with its file to recover the rest");
    }
}
