//! `muster node kept`: lists, removes and forgets what has left the file and is still on nodes.

use muster_api::KeptAction;
use muster_app::document::DocumentType;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::select::Groups;
use muster_console::context::CommandContext;
use muster_console::output::table::table;
use muster_engine::Extent;
use muster_operations::nodes::kept::{self, KeptChange, KeptList};
use muster_types::fold;

use super::Chosen;

/// List, remove or forget what has left the file and is still on nodes
///
/// Exits with 3 if a node does not answer, or if a named item stays.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster node kept ls '*'\n  muster node kept rm @web file:/etc/cron.d/report\n  \
                        muster node kept rm @cache recipe:memcached\n  muster node kept forget '*' package:htop")]
pub(super) struct Args {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Debug, clap::Subcommand)]
enum Verb {
    /// List what nodes keep, and why
    Ls(Chosen),
    /// Undo kept items, with a copy of each file; accounts, homes and packages stay
    Rm {
        #[command(flatten)]
        named: Named,
        /// Run the `undo` of commands on these nodes, although they hold protected data
        #[arg(long, value_name = "NODES")]
        allow_destroy: Option<String>,
    },
    /// Leave items on the nodes, and stop listing them
    Forget(Named),
}

#[derive(Debug, clap::Args)]
struct Named {
    #[command(flatten)]
    chosen: Chosen,
    /// Items as `ls` names them, or recipe:NAME for the files and units of a recipe
    #[arg(required = true)]
    items: Vec<String>,
}

pub(super) const DOCUMENTS: &[DocumentType] = &[
    DocumentType::of::<KeptList>("node-kept-ls"),
    DocumentType::of::<KeptList>("node-kept-rm"),
    DocumentType::of::<KeptList>("node-kept-forget"),
];

pub(super) async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    match args.verb {
        Verb::Ls(chosen) => {
            let (cluster, nodes) = chosen.selection().open(Extent::Nodes, context).await?;
            let list = kept::list(&cluster.opened, &nodes.into_iter().map(|record| record.name).collect()).await?;
            show(&list, "Nothing is kept.", context)?;
            Ok(if list.unknown.is_empty() { ExitStatus::DONE } else { ExitStatus::PARTLY })
        }
        Verb::Rm { named, allow_destroy } => change(named, KeptAction::Remove, allow_destroy.as_deref(), context).await,
        Verb::Forget(named) => change(named, KeptAction::Forget, None, context).await,
    }
}

async fn change(
    named: Named,
    action: KeptAction,
    allow_destroy: Option<&str>,
    context: &CommandContext,
) -> Result<ExitStatus, Failure> {
    let (cluster, nodes) = named.chosen.selection().open_with(Groups::Marked, Extent::Nodes, context).await?;
    let nodes = nodes.into_iter().map(|record| record.name).collect();
    let request = KeptChange { nodes: &nodes, action, names: &named.items, allow_destroy };
    let Some(list) = kept::change(request, &cluster.opened, context).await? else {
        context.printer.note("Nothing was changed.");
        return Ok(ExitStatus::FAILED);
    };
    show(&list, if action == KeptAction::Remove { "Removed." } else { "Forgotten." }, context)?;
    Ok(if list.kept.is_empty() && list.unknown.is_empty() { ExitStatus::DONE } else { ExitStatus::PARTLY })
}

fn show(list: &KeptList, if_empty: &str, context: &CommandContext) -> Result<(), Failure> {
    let printer = &context.printer;
    if !printer.is_text() {
        return printer.json(list);
    }
    if !list.kept.is_empty() {
        let rows = list.kept.iter().map(|kept| {
            vec![kept.item.clone(), fold(&kept.nodes), kept.recipe.clone().unwrap_or_default(), kept.reason.clone()]
        });
        printer.line(&table(printer, &["KEPT", "NODES", "RECIPE", "WHY"], rows));
    }
    if !list.unknown.is_empty() {
        printer.note(&format!("No answer from {}.", fold(&list.unknown)));
    } else if list.kept.is_empty() {
        printer.note(if_empty);
    }
    Ok(())
}
