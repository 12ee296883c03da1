//! `muster ls`: lists the clusters.

use muster_api::Permission;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::units::age;
use muster_cluster::health::list::{ListedCluster, list};
use muster_cluster::resources::expiry::text;
use muster_console::context::CommandContext;
use muster_console::output::conditions;
use muster_console::output::printer::one_line;
use muster_console::output::table::table;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

const PROBLEMS_SHOWN_MAX: usize = 5;

/// List all clusters
///
/// Asks no node: health is what `muster status` or the controller last observed.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster ls\n  muster ls --json")]
pub(crate) struct Args {}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Inspect(3)),
    documents: &[muster_cluster::health::list::DOCUMENTS],
    execution: |_| Execution::new(Route::Look(Permission::Read)),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(_: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let document = list(context).await?;
    if !context.printer.is_text() {
        context.printer.json(&document)?;
    } else if document.clusters.is_empty() {
        context.printer.note("There are no clusters. Create one with: muster up FILE");
    } else {
        let header = ["CLUSTER", "PROVIDER", "READY", "STATE", "AGE", "ENDS", "HEALTH", "FILE"];
        let rows = document.clusters.iter().map(|cluster| {
            let ready = format!("{}/{}", cluster.ready, cluster.nodes);
            let observed = cluster.observed_at.map(|at| format!(" ({} ago)", age(at))).unwrap_or_default();
            let age = age(cluster.created_at);
            let ends = text::short(cluster.term.as_ref());
            let health = format!("{}{observed}", conditions::state(&context.printer, cluster.health));
            let (provider, state) = (cluster.provider.clone(), cluster.state.to_owned());
            vec![cluster.name.to_string(), provider, ready, state, age, ends, health, cluster.file.clone()]
        });
        context.printer.line(&table(&context.printer, &header, rows));
        for ListedCluster { name, conditions, .. } in &document.clusters {
            // Nodes come first in the list, and must not hide the other kinds.
            for condition in conditions.iter().rev().take(PROBLEMS_SHOWN_MAX).rev() {
                context.printer.note(&one_line(&format!("{name}: {condition}")));
            }
            if conditions.len() > PROBLEMS_SHOWN_MAX {
                context.printer.hint(&format!("`muster status {name}` shows all {} problems", conditions.len()));
            }
        }
    }
    Ok(ExitStatus::DONE)
}
