//! `muster state adopt`: recovers clusters whose state was lost, from their machines.

use std::collections::BTreeSet;
use std::path::PathBuf;

use muster_api::Permission;
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::adoption::Adoption;
use muster_cluster::file::read::ReadOptions;
use muster_console::context::CommandContext;
use muster_console::output::printer::Tone;
use muster_engine::Adopted;
use muster_operations::backup::adopt::{AdoptRequest, adopt};
use muster_remote::upload::SentSecrets;
use muster_types::{ClusterName, NodeName};
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, HostStep, Route, Run, Section};

/// Recover clusters whose state was lost, from the tags of their machines
///
/// Nodes and groups are read from the tags of the machines, their state from the agents. With the cluster's file,
/// everything is recovered; without it, `status`, `exec`, `node` and `down` work, and `muster up FILE` adds the rest. For a
/// known cluster, this takes over control: nodes then refuse orders from other machines that controlled it.
///
/// Existing hosts need only the file and root's rights: after a question, their agents restart with new keys. Other
/// machines need the cluster's keys, which `muster state restore` restores.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster state adopt                  every cluster that has a folder but no state\n  \
                        muster state adopt demo\n  muster state adopt --file demo.yaml"
)]
pub(crate) struct Args {
    /// The cluster; default: all that have a folder but no state
    cluster: Option<ClusterName>,
    /// The cluster's file
    #[arg(short, long)]
    file: Option<PathBuf>,
    /// The profiles of the file that `up` was given
    #[arg(long = "profile", value_name = "NAME", value_delimiter = ',', requires = "file")]
    profiles: Vec<String>,
    /// The name that `up` was given instead of the one in the file
    #[arg(long, requires = "file")]
    name: Option<ClusterName>,
    /// Let the next `up` generate new values for the secrets that cannot be read from the nodes
    #[arg(long, requires = "file")]
    new_secrets: bool,
}

/// The clusters whose machines were examined.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct AdoptResult {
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
    /// Whether hosts were taken over with new keys.
    has_new_keys: bool,
    /// Generated secrets that cannot be read from the nodes. `up` is refused until they are given, or given up.
    lost_secrets: BTreeSet<String>,
}

/// A node whose machine runs, but whose agent does not accept the local keys.
#[derive(Debug, Serialize, JsonSchema)]
struct SilentNode {
    node: NodeName,
    why: String,
}

documents! {
    const DOCUMENTS:
    "adopt" => AdoptResult,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("state", 3, "adopt")),
    documents: &[DOCUMENTS],
    execution: |args| Execution {
        reading: args.reading(),
        secrets: SentSecrets::all_if(args.file.is_some()),
        host_step: HostStep::IntroduceHosts,
        ..Execution::new(Route::Change(Permission::Operate))
    },
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

impl Args {
    fn reading(&self) -> ReadOptions {
        ReadOptions { profiles: self.profiles.clone(), name: self.name.clone(), ..ReadOptions::default() }
    }
}

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let reading = args.reading();
    let request = AdoptRequest { cluster: args.cluster, file: args.file, reading, new_secrets: args.new_secrets };

    let mut clusters = Vec::new();
    let report = |name: ClusterName, Adoption { adopted, has_new_keys, lost_secrets }| {
        if context.printer.is_text() {
            show(&name, &adopted, request.file.is_some(), context);
        }
        for secret in &lost_secrets {
            context.printer.note(&format!("warning: the secret `{secret}` cannot be read from the nodes"));
            context.printer.hint("give its value under `secrets` in the file, or run this again with `--new-secrets`");
        }
        let Adopted { was_known, nodes, silent, .. } = adopted;
        let silent = silent.into_iter().map(|(node, why)| SilentNode { node, why }).collect();
        clusters.push(AdoptedCluster { name, was_known, nodes, silent, has_new_keys, lost_secrets });
    };
    adopt(&request, report, context).await?;

    let is_whole = clusters.iter().all(|cluster| cluster.silent.is_empty() && cluster.lost_secrets.is_empty());
    if !context.printer.is_text() {
        context.printer.json(&AdoptResult { version: VERSION, clusters })?;
    } else if clusters.is_empty() {
        context.printer.note("Nothing to adopt: every cluster that has a folder is known.");
        context.printer.hint("to take over existing hosts, give the cluster's file: `muster state adopt --file FILE`");
    }
    Ok(if is_whole { ExitStatus::DONE } else { ExitStatus::PARTLY })
}

fn show(name: &ClusterName, adopted: &Adopted, is_filed: bool, context: &CommandContext) {
    let printer = &context.printer;
    let nodes = match adopted.nodes.len() {
        0 if adopted.was_known && adopted.silent.is_empty() => {
            "already known; this machine can manage its nodes".to_owned()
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
