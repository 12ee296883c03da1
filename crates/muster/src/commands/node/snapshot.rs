//! `muster node snapshot`: takes, lists, restores and removes named snapshots of the disks of nodes.

use std::collections::BTreeSet;

use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::units::age;
use muster_cluster::select::Groups;
use muster_console::context::CommandContext;
use muster_console::output::table::table;
use muster_operations::nodes::snapshots::{self, NodeSnapshots, SnapshotRequest};
use muster_provider::SnapshotAction;
use schemars::JsonSchema;
use serde::Serialize;

use super::{Chosen, Worked};
use crate::declaration::reported;

const NAME_BYTES_MAX: usize = 100;

/// Take, list, restore and remove snapshots of virtual machines
///
/// A snapshot has all disks of a node, without its memory. It is removed with the node.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster node snapshot create '*' clean\n  muster node snapshot ls '*'\n  \
                        muster node snapshot restore db-1 clean --yes\n  muster node snapshot rm '*' clean")]
pub(super) struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    /// Take a snapshot of running or stopped nodes
    Create(Named<Chosen>),
    /// List the snapshots of nodes
    Ls(Chosen),
    /// Power nodes off, reset their disks to a snapshot, and start them
    ///
    /// Nodes with protected data or volumes must be named by `--allow-destroy`.
    Restore(Named<Worked>),
    /// Remove a snapshot; the nodes keep their current data
    Rm(Named<Chosen>),
}

#[derive(Debug, clap::Args)]
struct Named<T: clap::Args> {
    #[command(flatten)]
    on: T,
    /// The name of the snapshot
    #[arg(value_parser = parse_name)]
    name: String,
}

/// The snapshots that nodes have now.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct SnapshotList {
    version: Version,
    nodes: Vec<NodeSnapshots>,
}

documents! {
    pub(super) const DOCUMENTS:
    "node-snapshot-ls" | "node-snapshot-create" | "node-snapshot-rm" => SnapshotList,
}

fn parse_name(text: &str) -> Result<String, String> {
    if text.trim().is_empty() || text.len() > NAME_BYTES_MAX || text.contains(char::is_control) {
        return Err(format!("a name is one line of 1 to {NAME_BYTES_MAX} bytes"));
    }
    Ok(text.to_owned())
}

pub(super) async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    match args.verb {
        Verb::Ls(chosen) => list(&chosen, context).await,
        Verb::Create(Named { on, name }) => change(SnapshotAction::Create, &on, &name, context).await,
        Verb::Rm(Named { on, name }) => change(SnapshotAction::Remove, &on, &name, context).await,
        Verb::Restore(Named { on, name }) => {
            reported(snapshots::restore(on.chosen.selection(), &name, on.apply.options(), context)).await
        }
    }
}

async fn list(chosen: &Chosen, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let (cluster, nodes) = chosen.selection().open(muster_engine::Extent::Nodes, context).await?;
    let nodes = snapshots::list(&cluster.opened, &nodes).await?;
    let printer = &context.printer;
    let rows = nodes.iter().flat_map(|state| {
        state
            .snapshots
            .iter()
            .map(|snapshot| vec![state.node.to_string(), snapshot.name.clone(), age(snapshot.created_at)])
    });
    if !printer.is_text() {
        printer.json(&SnapshotList { version: VERSION, nodes: nodes.clone() })?;
    } else if rows.clone().next().is_none() {
        printer.note("These nodes have no snapshots.");
    } else {
        printer.line(&table(printer, &["NODE", "SNAPSHOT", "AGE"], rows));
    }
    Ok(ExitStatus::DONE)
}

async fn change(
    action: SnapshotAction,
    chosen: &Chosen,
    name: &str,
    context: &CommandContext,
) -> Result<ExitStatus, Failure> {
    let groups = if matches!(action, SnapshotAction::Create) { Groups::AnyForm } else { Groups::Marked };
    let (cluster, nodes) = chosen.selection().open_with(groups, muster_engine::Extent::Nodes, context).await?;
    let request =
        SnapshotRequest { action, name, nodes: &nodes, expression: &chosen.nodes, allow_destroy: &BTreeSet::new() };
    let Some((nodes, status)) = snapshots::change(request, &cluster.opened, context).await? else {
        context.printer.note("Nothing was changed.");
        return Ok(ExitStatus::FAILED);
    };
    if !context.printer.is_text() {
        context.printer.json(&SnapshotList { version: VERSION, nodes })?;
    }
    Ok(status)
}
