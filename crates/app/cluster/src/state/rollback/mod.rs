//! Notices that a shared database may have lost commits, by a restore or a failover. Nothing is then removed automatically.

pub mod switchover;

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use muster_app::error::Failure;
use muster_engine::lineage;
use muster_sql::Server;
use muster_store::{ClusterRecord, Documents, Expiry, Store, StoreError};

use super::outdated::{self, Outdated};
use crate::context::Context;
use crate::store::backend;
use crate::store::files::HISTORY;

/// A file in the state folder with the last value of its counter.
const COUNTER: &str = "shared-state.counter";
/// The document with the identity of the tables and of the server's timeline.
pub(super) const TIMELINE: &str = "timeline";
/// A document of a cluster with the expiry that it had when the loss was noticed.
const UNCONFIRMED: &str = "unconfirmed-expiry";
const ADVANCE_EVERY: Duration = Duration::from_secs(1);

/// More runs than a failover loses, and far fewer than a takeover skips: nodes of another owner still refuse this state.
const GENERATIONS_SKIPPED: u32 = 10_000;

/// So that the tasks of one process handle a loss once.
static CHECKING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
static HAS_WARNED: AtomicBool = AtomicBool::new(false);
static HAS_CHECKED: AtomicBool = AtomicBool::new(false);

/// A number that each state folder raises in the database, and then notes in a file. If the database has a lower one, it has lost
/// commits. Since no other folder raises it, their writes cannot hide that.
struct Counter {
    documents: Documents,
    name: String,
    file: PathBuf,
    /// Begins the file, which says nothing about another state.
    prefix: String,
    /// The server's, which ends the file.
    timeline: String,
}

impl Counter {
    fn of(server: &Server, context: &Context) -> Result<Self, Failure> {
        let (documents, name) = (context.documents().at(HISTORY), backend::folder_id(&context.paths)?);
        let timeline = server.timeline().map_err(StoreError::from)?;
        Ok(Self {
            documents,
            name,
            timeline,
            file: context.paths.state.join(COUNTER),
            prefix: format!("{} ", server.id()),
        })
    }

    fn noted(&self) -> u64 {
        let text = fs_err::read_to_string(&self.file).unwrap_or_default();
        text.strip_prefix(&self.prefix).and_then(|value| value.split(' ').next()?.parse().ok()).unwrap_or(0)
    }

    fn is_from_earlier_timeline(&self) -> bool {
        let text = fs_err::read_to_string(&self.file).unwrap_or_default();
        text.split(' ').nth(2).is_some_and(|noted| noted != self.timeline)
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
            muster_stdx::write_whole(
                &self.file,
                format!("{}{raised} {}", self.prefix, self.timeline).as_bytes(),
                0o600,
            )
            .ok();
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

/// Returns whether this process reads a replica.
pub(super) fn warn_of_replica(server: &Server, context: &Context) -> Result<bool, Failure> {
    let Some(warning) = server.replica_warning().map_err(StoreError::from)? else { return Ok(false) };
    if !HAS_WARNED.swap(true, Ordering::Relaxed) {
        context.reporter.warning(&warning);
    }
    Ok(true)
}

/// Marks all clusters as outdated if the database has another timeline than before, or is behind what this machine has seen.
pub async fn check(store: &dyn Store, context: &Context) -> Result<(), Failure> {
    let Some(server) = context.shared()? else { return Ok(()) };
    if warn_of_replica(&server, context)? {
        return Ok(());
    }
    let _checking = CHECKING.lock().await;
    let (counter, documents) = (Counter::of(&server, context)?, context.documents().at(HISTORY));
    let (timeline, recorded) = (counter.timeline.clone(), documents.text(TIMELINE)?);
    let is_behind = counter.is_behind()?;
    let has_lost = is_behind || recorded.as_ref().is_some_and(|recorded| *recorded != timeline);
    // Another machine has noticed this promotion, perhaps days ago.
    let is_known = recorded.as_ref() == Some(&timeline) && counter.is_from_earlier_timeline();
    if has_lost && is_known {
        for cluster in store.clusters().await? {
            switchover::refute(&context.pki(&cluster.name), &timeline)?;
        }
        context.reporter.problem(
            "a failover of the database has lost the last changes from this machine",
            "check them with `muster plan` and `muster audit`",
        );
    } else if has_lost {
        if is_behind {
            let queue = server.connection(&muster_queue_sql::QUEUE).map_err(StoreError::from)?;
            muster_queue_sql::note_lost_commits(&queue).map_err(anyhow::Error::from)?;
        }
        let skipped = GENERATIONS_SKIPPED
            .saturating_mul(muster_sql::promotions_between(recorded.as_deref().unwrap_or_default(), &timeline));
        for cluster in store.clusters().await? {
            let pki = context.pki(&cluster.name);
            switchover::note(&pki, &timeline, is_behind)?;
            context.documents_of(&cluster.name).put_json(UNCONFIRMED, &cluster.term)?;
            if !outdated::is_set(&pki)? {
                outdated::set(&pki, Some(Outdated::Possibly))?;
            }
            muster_store_sql::skip_generations(&server, &cluster.name, skipped)?;
            // Nodes may have seen runs that the database has lost.
            lineage::accept_up_to(store, &cluster.name, store.generation(&cluster.name).await?)?;
        }
        context.reporter.problem(
            "the database was restored or has failed over, and may lack recent changes: no cluster is repaired, scaled or expired",
            "unless a running controller finds that nothing was lost: for each cluster, review `muster plan` with its current file, then run `muster up`",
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
