//! `muster extend`: postpones the expiry of a cluster.

use std::time::Duration;

use muster_api::Permission;
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::resources::expiry::{check, text};
use muster_console::context::CommandContext;
use muster_console::values::parse_duration;
use muster_engine::ExpiryChange;
use muster_operations::lifecycle::extend::extend;
use muster_store::ClusterRecord;
use muster_types::Timestamp;
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Postpone the expiry of a cluster whose file sets `expires` or `idle`
///
/// `expires: 8h` removes a cluster eight hours after the last `muster up` (or `scale`, or `node`); `idle: 1h` removes it
/// when all nodes were idle for an hour: no command of muster ran on them, no terminal was open, and their processes used
/// less than a tenth of a processor. A node that does not answer counts as busy, a stopped node as idle. The removal is an
/// ordinary `muster down`.
#[derive(Debug, clap::Args)]
#[command(override_usage = "muster extend [OPTIONS] [CLUSTER] <TIME|--forever>")]
#[command(after_help = "Examples:\n  muster extend demo 4h        four hours longer, even if idle\n  \
                        muster extend demo --forever until it is removed, or `muster up` runs again")]
pub(crate) struct Args {
    /// The cluster, by name or by file, unless it is the default cluster; then how much longer it stays
    #[arg(value_name = "CLUSTER|TIME", num_args = 0..=2, required_unless_present = "forever")]
    words: Vec<String>,
    /// Disable the expiry: the cluster stays until it is removed
    #[arg(long)]
    forever: bool,
}

/// When a cluster expires.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct ExtendResult {
    version: Version,
    cluster: String,
    /// Null: no fixed time.
    ends_at: Option<Timestamp>,
    /// The cluster also expires when it was not used for this long.
    idle_ms: Option<u64>,
}

documents! {
    const DOCUMENTS:
    "extend" => ExtendResult,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::Manage(4)),
    documents: &[DOCUMENTS],
    execution: |_| Execution::new(Route::Change(Permission::Operate)),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let (cluster, how) = args.read()?;
    let record = extend(cluster.as_deref(), how, context).await?;
    show(&record, how, context)?;
    check::warn(&record, context).await;
    Ok(ExitStatus::DONE)
}

pub(crate) async fn perform(args: Args, context: &Context) -> Result<ExtendResult, Failure> {
    let (cluster, how) = args.read()?;
    let record = extend(cluster.as_deref(), how, context).await?;
    check::warn(&record, context).await;
    Ok(ExtendResult::new(&record))
}

impl ExtendResult {
    fn new(record: &ClusterRecord) -> Self {
        Self {
            version: VERSION,
            cluster: record.name.to_string(),
            ends_at: record.term.and_then(|term| term.ends_at),
            idle_ms: record.term.and_then(|term| term.idle_ms),
        }
    }
}

impl Args {
    /// `extend 4h`, `extend demo 4h`, `extend demo --forever`.
    fn read(&self) -> Result<(Option<String>, ExpiryChange), Failure> {
        let hint = "use `muster extend demo 4h` or `muster extend demo --forever`";
        let time = |text: &str| parse_duration(text).map_err(|error| Failure::usage(error, hint));
        let by = |time: Duration| if time.is_zero() { ExpiryChange::Forever } else { ExpiryChange::By(time) };
        match (self.words.as_slice(), self.forever) {
            ([], true) => Ok((None, ExpiryChange::Forever)),
            ([cluster], true) => Ok((Some(cluster.clone()), ExpiryChange::Forever)),
            ([text], false) => Ok((None, by(time(text)?))),
            ([cluster, text], false) => Ok((Some(cluster.clone()), by(time(text)?))),
            _ => Err(Failure::usage("give either a duration or `--forever`", hint)),
        }
    }
}

fn show(record: &ClusterRecord, how: ExpiryChange, context: &CommandContext) -> Result<(), Failure> {
    let name = record.name.as_str();
    if !context.printer.is_text() {
        return context.printer.json(&ExtendResult::new(record));
    }
    context.printer.note(&match &record.term {
        Some(term) => text::sentence(name, term.ends_at, term.idle_ms),
        None if how == ExpiryChange::Forever => format!("{name} will not expire."),
        None => format!("{name} does not expire: its file sets neither `expires` nor `idle`."),
    });
    Ok(())
}
