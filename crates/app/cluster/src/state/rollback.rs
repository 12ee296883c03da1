//! Notices that a shared database may have lost commits, by a restore or a failover. Nothing is then removed automatically.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use muster_app::error::Failure;
use muster_sql::Server;
use muster_store::{ClusterRecord, Documents, Expiry, Store, StoreError};

use super::backend;
use super::files::HISTORY;
use super::outdated::{self, Outdated};
use crate::context::Context;

/// A file in the state folder with the last value of its counter.
const COUNTER: &str = "shared-state.counter";
/// The document with the identity of the tables and of the server's timeline.
pub(super) const TIMELINE: &str = "timeline";
/// A document of a cluster with the expiry that it had when the loss was noticed.
const UNCONFIRMED: &str = "unconfirmed-expiry";
const ADVANCE_EVERY: Duration = Duration::from_secs(1);

static HAS_CHECKED: AtomicBool = AtomicBool::new(false);

/// A number that each state folder raises in the database, and then notes in a file. If the database has a lower one, it has lost
/// commits. Since no other folder raises it, their writes cannot hide that.
struct Counter {
    documents: Documents,
    name: String,
    file: PathBuf,
    /// Begins the file, which says nothing about another state.
    prefix: String,
}

impl Counter {
    fn of(server: &Server, context: &Context) -> Result<Self, Failure> {
        let (documents, name) = (context.documents().at(HISTORY), backend::folder_id(&context.paths)?);
        Ok(Self { documents, name, file: context.paths.state.join(COUNTER), prefix: format!("{} ", server.id()) })
    }

    fn noted(&self) -> u64 {
        let text = fs_err::read_to_string(&self.file).unwrap_or_default();
        text.strip_prefix(&self.prefix).and_then(|value| value.parse().ok()).unwrap_or(0)
    }

    fn is_behind(&self) -> Result<bool, Failure> {
        // Read first: other processes may raise it meanwhile.
        let noted = self.noted();
        Ok(self.documents.json::<u64>(&self.name)?.unwrap_or(0) < noted)
    }

    fn is_recent(&self) -> bool {
        let modified = fs_err::metadata(&self.file).and_then(|found| found.modified());
        modified.is_ok_and(|at| at.elapsed().is_ok_and(|age| age < ADVANCE_EVERY))
    }

    /// Leaves a counter that is behind as it is, unless that `is_handled`.
    fn advance(&self, is_handled: bool) -> Result<(), Failure> {
        let noted = self.noted();
        let raised = self.documents.update_json(&self.name, |value: &mut u64| {
            (is_handled || *value >= noted).then(|| {
                *value = noted.max(*value) + 1;
                *value
            })
        })?;
        if let Some(raised) = raised {
            // Without the file, the timeline is still compared.
            muster_stdx::write_whole(&self.file, format!("{}{raised}", self.prefix).as_bytes(), 0o600).ok();
        }
        Ok(())
    }
}

/// Called when a process ends, so that the loss of its last writes is noticed too.
pub fn note_writes(context: &Context) {
    if HAS_CHECKED.load(Ordering::Relaxed)
        && let Ok(Some(server)) = context.shared()
    {
        Counter::of(&server, context).and_then(|counter| counter.advance(false)).ok();
    }
}

/// Marks all clusters as outdated if the database has another timeline than before, or is behind what this machine has seen.
pub async fn check(store: &dyn Store, context: &Context) -> Result<(), Failure> {
    let Some(server) = context.shared()? else { return Ok(()) };
    let (counter, documents) = (Counter::of(&server, context)?, context.documents().at(HISTORY));
    let (timeline, recorded) = (server.timeline().map_err(StoreError::from)?, documents.text(TIMELINE)?);
    let has_lost = recorded.as_ref().is_some_and(|recorded| *recorded != timeline) || counter.is_behind()?;
    if has_lost {
        for cluster in store.clusters().await? {
            context.documents_of(&cluster.name).put_json(UNCONFIRMED, &cluster.term)?;
            if !outdated::is_set(&context.pki(&cluster.name))? {
                outdated::set(&context.pki(&cluster.name), Some(Outdated::Possibly))?;
            }
        }
        context.reporter.problem(
            "the database was restored or has failed over, and may lack recent changes: no cluster is repaired, scaled or expired",
            "for each cluster, review `muster plan` with its current file, then run `muster up`",
        );
    }
    if recorded.as_ref() != Some(&timeline) {
        documents.put(TIMELINE, timeline)?;
    }
    if has_lost || !counter.is_recent() {
        counter.advance(has_lost)?;
    }
    HAS_CHECKED.store(true, Ordering::Relaxed);
    Ok(())
}

/// Whether the database may have lost a later extension. `up` and `extend` confirm an expiry by changing it.
pub(crate) fn is_expiry_unconfirmed(record: &ClusterRecord, context: &Context) -> Result<bool, Failure> {
    let unconfirmed: Option<Option<Expiry>> = context.documents_of(&record.name).json(UNCONFIRMED)?;
    Ok(record.term.is_some() && !record.removing && unconfirmed.flatten() == record.term)
}
