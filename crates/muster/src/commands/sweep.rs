//! `muster state sweep`: finds and removes machines and data that belong to no known cluster.

use muster_api::Permission;
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use muster_console::output::printer::Tone;
use muster_console::output::table::table;
use muster_operations::sweep::{AccountSearch, Stray, SweepRequest, Swept, forget_host, sweep};
use muster_types::ClusterName;
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Find and remove machines and data that belong to no cluster
///
/// Such leftovers remain when the state is lost or files are deleted by hand. To keep a cluster whose state was lost, do
/// not use this command: `muster up FILE` takes over its machines.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster state sweep --dry-run       only list them\n  muster state sweep --yes --json\n  \
                        muster state sweep --provider ec2  search the account of a cloud"
)]
pub(crate) struct Args {
    /// Only list what would be removed; exit with 2 if there is something
    #[arg(long)]
    dry_run: bool,
    /// Only forget this host, which was offline when it left its cluster, and will not return
    #[arg(long, value_name = "HOST", conflicts_with = "dry_run")]
    give_up: Option<String>,
    /// With a state in a database: also remove the machines of this cluster, which may be newer than a restored database
    #[arg(long, value_name = "CLUSTER", conflicts_with = "give_up")]
    unneeded: Vec<ClusterName>,
    #[command(flatten)]
    account: AccountArgs,
}

#[derive(Debug, clap::Args)]
struct AccountArgs {
    /// Search the account of this cloud instead of this machine
    #[arg(long, value_name = "NAME")]
    provider: Option<String>,
    /// The provider's settings, as in a cluster file: '{ region: eu-west-1 }'
    #[arg(long, value_name = "YAML", requires = "provider")]
    settings: Option<String>,
    /// Remove the resources of this scope only, even if it was created from another machine
    #[arg(long = "scope", value_name = "SCOPE", requires = "provider")]
    scopes: Vec<String>,
}

/// Machines and data that belong to no known cluster.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct SweepResult<'a> {
    version: Version,
    found: &'a [Stray],
    /// Whether removal was requested; `error` has the failures.
    removed: bool,
}

documents! {
    const DOCUMENTS:
    "sweep" => SweepResult<'_>,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Under("state", 4, "sweep")),
    documents: &[DOCUMENTS],
    execution: |_| Execution::new(Route::Change(Permission::Operate)),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    if let Some(host) = &args.give_up {
        forget_host(host, context).await?;
        if !context.printer.is_text() {
            context.printer.json(&SweepResult { version: VERSION, found: &[], removed: false })?;
        }
        return Ok(ExitStatus::DONE);
    }
    let printer = &context.printer;
    let AccountArgs { provider, settings, scopes } = args.account;
    let account = provider.map(|provider| AccountSearch { provider, settings, scopes });
    let request = SweepRequest { account, unneeded: args.unneeded, dry_run: args.dry_run };
    let Some(Swept { strays, removed, status }) = sweep(&request, |found| show(found, context), context).await? else {
        printer.note("Nothing was changed.");
        return Ok(ExitStatus::FAILED);
    };

    if !printer.is_text() {
        printer.json(&SweepResult { version: VERSION, found: &strays, removed })?;
        return Ok(status);
    }
    if !removed {
        return Ok(status);
    }
    for stray in strays.iter().filter(|stray| stray.error.is_some()) {
        let why = stray.error.as_deref().unwrap_or_default();
        printer.note(&format!("{} {}: {why}", printer.tone("not removed:", Tone::Bad), stray.cluster));
    }
    if status == ExitStatus::DONE {
        printer.note("Everything was removed.");
    } else {
        printer.hint("fix the errors above, then run `muster state sweep` again");
    }
    Ok(status)
}

fn show(strays: &[Stray], context: &CommandContext) {
    if !context.printer.is_text() {
        return;
    }
    if strays.is_empty() {
        context.printer.note("Nothing to remove.");
        return;
    }
    let rows = strays.iter().flat_map(|stray| {
        let folder = stray.folder.iter().map(|folder| ("folder", folder.display().to_string()));
        let machines = stray.machines.iter().map(|(id, node)| ("machine", format!("{id} of {node}")));
        let orphaned = stray
            .orphaned
            .iter()
            .map(|scope| ("process", format!("runs machines whose folder was deleted: {}", scope.data_dir.display())));
        let resources = stray.resources.iter().map(|resource| ("resource", resource.clone()));
        let rows: Vec<_> = machines.chain(resources).chain(folder).chain(orphaned).collect();
        rows.into_iter()
            .map(|(kind, what)| vec![stray.cluster.to_string(), stray.provider.to_owned(), kind.to_owned(), what])
    });
    context.printer.line(&table(&context.printer, &["CLUSTER", "PROVIDER", "KIND", "WHAT"], rows));
    let is_whole = |stray: &&Stray| {
        let has_keys = muster_pki::Authority::exists(&context.pki(&stray.cluster)).unwrap_or(false);
        !stray.machines.is_empty() && stray.folder.is_some() && has_keys
    };
    let whole: Vec<&str> = strays.iter().filter(is_whole).map(|stray| stray.cluster.as_str()).collect();
    if !whole.is_empty() {
        let whole = whole.join(", ");
        let message = format!(
            "these clusters still have their keys, so `muster state adopt` can recover them with their data: {whole}"
        );
        context.printer.hint(&message);
    }
}
