//! Observes what the node has besides its document, for `muster drift --unmanaged`. Only the baseline is ever written.

mod chosen_path;
mod declared;
mod observer;
mod walk;

#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use muster_stdx::OnError;
use muster_unmanaged::{
    Aspect, Baseline, ChosenPath, ENTRY_ROUTE, Entry, Kind, NodeState, STATE_ROUTE, Snapshot, Subjects,
};

use crate::apply::progress::Run;
use crate::apply::steps::Machine;
use crate::apply::{Applier, Shared};
use crate::node::records;
use crate::parts::{Parts, When};
use crate::routes::reply::{Payload, Refusal};

/// In the applier's folder.
const BASELINE: &str = "baseline.json";
/// How long an observation waits for the one before it, which a mount may block for good.
const TURN_WAIT: Duration = Duration::from_secs(30);
const PATH_BYTES_MAX: usize = 16 << 10;

pub(in crate::apply) fn add(parts: &mut Parts, applier: &Applier) {
    parts.routes(When::Enrolled, Arc::clone(&applier.shared)).get(STATE_ROUTE, state).post(ENTRY_ROUTE, chosen_path);
}

async fn state(State(shared): State<Arc<Shared>>) -> Result<Json<NodeState>, Refusal> {
    if shared.lock().busy {
        return Err(Refusal::new(StatusCode::CONFLICT, "busy", "it is being configured"));
    }
    shared.observe_in_turn(|shared| Ok(shared.node_state())).await.map(Json).map_err(|error| unobserved(&error))
}

async fn chosen_path(
    State(shared): State<Arc<Shared>>,
    Payload(path): Payload<String, PATH_BYTES_MAX>,
) -> Result<Json<ChosenPath>, Refusal> {
    let found = shared.observe_in_turn(move |shared| chosen_path::read(&shared.machine, &path)).await;
    found.map(Json).map_err(|error| unobserved(&error))
}

fn unobserved(error: &io::Error) -> Refusal {
    Refusal::new(StatusCode::CONFLICT, "unobserved", error.to_string())
}

impl Shared {
    /// Records the node's state if the run has changed it. The run does not wait for that.
    pub(in crate::apply) fn record_baseline_later(self: &Arc<Self>, run: &Run) {
        if !self.machine.is_live() || run.is_of_boot() {
            return;
        }
        let document = run.hash().to_owned();
        let has_run_steps = run.changed() > 0;
        let ended = SystemTime::now();
        let record = move |shared: &Self| {
            // A document without new steps may still have undone some.
            if !has_run_steps && shared.baseline(&document).is_some() {
                return Ok(());
            }
            let baseline = Baseline { document, snapshot: observer::after_run(&shared.machine, ended) };
            muster_stdx::write_whole(&shared.folder.join(BASELINE), &baseline.to_json()?, 0o600)
        };
        let shared = Arc::clone(self);
        self.supervisor.spawn("baseline", OnError::Log, async move { shared.observe_in_turn(record).await });
    }

    /// A mount that hangs takes one thread, and not another with each call.
    async fn observe_in_turn<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let turn = tokio::time::timeout(TURN_WAIT, Arc::clone(&self.observing).lock_owned()).await;
        let turn =
            turn.map_err(|_| io::Error::other("an earlier reading of its files has not ended; a mount may hang"))?;
        self.on_thread(move |shared| {
            let _turn = turn;
            work(shared)
        })
        .await
    }

    /// That of an earlier document would present the work of later runs as changes by hand.
    fn baseline(&self, document: &str) -> Option<Snapshot> {
        let baseline: Baseline = records::read_or_ignore(&self.folder.join(BASELINE))?;
        (baseline.document == document).then_some(baseline.snapshot)
    }

    fn node_state(&self) -> NodeState {
        let run = self.lock().run.clone();
        let now = observer::for_comparison(&self.machine);
        let mut changes = run.as_ref().and_then(|run| self.baseline(run.hash())).map(|it| now.changes_since(&it));
        if let Some(changes) = &mut changes {
            forget_ended_access(&self.machine, changes, &now);
        }
        let declared = run.map(|run| declared::subjects(&self.machine, run.steps())).unwrap_or_default();
        NodeState { now, changes, declared }
    }
}

/// Muster ends the access of a person without a run.
fn forget_ended_access(machine: &Machine, changes: &mut Subjects<Option<Entry>>, now: &Snapshot) {
    let barred = machine.barred.lock().clone();
    let fingerprints: Vec<String> =
        barred.keys.iter().filter_map(|key| muster_pki::named::ssh_fingerprint(key)).collect();
    let sudo_files: Vec<String> =
        barred.accounts.iter().map(|account| declared::sudo_file_of(machine, account)).collect();
    changes.retain(|kind, name, _| {
        let is_barred = name.split(' ').next().is_some_and(|account| barred.accounts.contains(account));
        let is_ended = match (kind, now.entries.get(kind, name)) {
            (Kind::Account, Some(entry)) => is_barred && entry.value(Aspect::Expiry).is_some(),
            (Kind::Key, None) => is_barred || fingerprints.iter().any(|fingerprint| name.ends_with(fingerprint)),
            (Kind::Membership, None) => is_barred,
            (Kind::Sudo, None) => sudo_files.iter().any(|path| path == name),
            _ => false,
        };
        !is_ended
    });
}
