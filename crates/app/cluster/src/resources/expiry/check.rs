//! Records whether an expiry can be carried out, and reports it.
//!
//! The process that removes expired clusters lacks the credentials in a user's variables. So it lists the machines itself as soon
//! as an expiry is set, and stores the result, as it does for a removal that has failed.

use std::time::Duration;

use muster_app::error::Failure;
use muster_provider::Tags;
use muster_stdx::Backoff;
use muster_store::{ClusterRecord, Expiry};
use muster_types::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::open::Opened;
use crate::state::rollback;

/// What the user can do about most problems.
pub const REMEDY: &str = "the background process reads credentials only from files, such as ~/.aws/credentials or clouds.yaml; \
                          put them there, or run `muster down` yourself";
const DOCUMENT: &str = "expiry-check";
/// How long a command waits for the check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);
/// More than the removal of a large cluster in a cloud takes.
const OVERDUE_AFTER: SignedDuration = SignedDuration::from_mins(30);

#[derive(Default, Clone, PartialEq, Serialize, Deserialize)]
struct Check {
    /// The expiry at the time of the check.
    expiry: Option<Expiry>,
    problem: Option<String>,
    /// Whether this expiry has stopped the cluster instead of removing it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_stopped: bool,
}

/// What the process has done about an expiry.
pub(crate) enum Attempt {
    /// It looks at the cluster again after this time.
    Again(Duration),
    /// The cluster has protected data, and none of its machines runs.
    Stopped,
}

/// Why the cluster will not be removed when it expires, or has not been.
pub fn problem(record: &ClusterRecord, context: &Context) -> Option<String> {
    if rollback::is_expiry_unconfirmed(record, context).unwrap_or(false) {
        return Some(
            "the database may have lost an extension; confirm the expiry with `muster extend` or `muster up`"
                .to_owned(),
        );
    }
    let is_late = record.term?.ends_at.is_some_and(|end| Timestamp::now().duration_since(end) > OVERDUE_AFTER);
    let is_overdue = is_late && !has_stopped(record, context);
    let stored = stored(record, context).map_or_else(|failure| Some(failure.message()), |check| check.problem);
    stored.or_else(|| is_overdue.then(|| "its time has passed, but no process has removed it".to_owned()))
}

/// Whether the present expiry has stopped the cluster because of its protected data.
pub fn has_stopped(record: &ClusterRecord, context: &Context) -> bool {
    stored(record, context).is_ok_and(|check| check.has_stopped && check.expiry == record.term)
}

/// Waits for the check of the expiry that a command has just set, and prints what is wrong.
pub async fn warn(record: &ClusterRecord, context: &Context) {
    if !is_needed(record, context) {
        return;
    }

    let mut backoff = Backoff::from_millis(10, 200).within(CHECK_TIMEOUT);
    let message = loop {
        match stored(record, context).ok().filter(|check| check.expiry == record.term) {
            Some(Check { problem: None, .. }) => return,
            Some(Check { problem: Some(problem), .. }) => break format!("the expiry cannot be carried out: {problem}"),
            None if !exists(record, context).await => return,
            None if backoff.wait().await => {}
            None => break "it is not known yet whether the expiry can be carried out; `muster ls` will say".to_owned(),
        }
    };
    context.reporter.problem(&message, REMEDY);
}

/// Machines on this host need no credentials.
pub(crate) fn is_needed(record: &ClusterRecord, context: &Context) -> bool {
    let is_local = |name| context.factory(name).is_ok_and(|factory| factory.machine_kind().is_local);
    record.term.is_some() && record.providers().any(|provider| !is_local(provider.name))
}

/// Fails if the providers cannot be reached.
pub(crate) async fn require_removable(record: &ClusterRecord, context: &Context) -> Result<Opened, Failure> {
    let opened = context.open(Some(record.name.as_str())).await?;
    opened.providers.list(&Tags::new()).await?;
    Ok(opened)
}

/// Returns whether the problem differs from the last one.
pub(crate) async fn store(
    record: &ClusterRecord,
    result: Result<&Attempt, &Failure>,
    context: &Context,
) -> Result<bool, Failure> {
    if !exists(record, context).await {
        return Ok(false);
    }
    // A stopped cluster does not count as idle any more. Starting it gives it another expiry.
    let has_stopped = matches!(result, Ok(Attempt::Stopped)) || result.is_ok() && has_stopped(record, context);
    let new = Check { expiry: record.term, problem: result.err().map(Failure::message), has_stopped };
    let documents = context.documents_of(&record.name);
    let old = documents.update_json(DOCUMENT, |check: &mut Check| std::mem::replace(check, new.clone()))?;
    // `down` may have deleted the cluster's documents in between.
    if !exists(record, context).await {
        documents.remove(DOCUMENT)?;
    }
    Ok(old.problem != new.problem)
}

fn stored(record: &ClusterRecord, context: &Context) -> Result<Check, Failure> {
    Ok(context.documents_of(&record.name).json(DOCUMENT)?.unwrap_or_default())
}

/// Does not create the state again if it was deleted.
async fn exists(record: &ClusterRecord, context: &Context) -> bool {
    match context.has_state().then(|| context.store()) {
        Some(Ok(store)) => !matches!(store.cluster(&record.name).await, Ok(None)),
        opened => opened.is_some(),
    }
}
