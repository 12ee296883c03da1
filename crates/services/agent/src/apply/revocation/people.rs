//! Keeps the list of people whose access has ended, and carries it out; see `docs/decisions/0117-ended-access.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use muster_api::access::{Credentials, EndAccess, FoundAccess, KeySearch, NodeEndings, NodeKeys, Session};
use muster_cloudinit::{Barred, StepKind};
use serde::{Deserialize, Serialize};

use super::reserve;
use super::sessions::Processes;
use crate::apply::request::blocking;
use crate::apply::steps::kinds::users::key_files::{self, KeyRemoval};
use crate::apply::steps::kinds::users::{key_list, people};
use crate::apply::{Applier, ApplyRefusal, Shared};
use crate::node::records::{self, Loss};

const FILE: &str = "ended.json";
const INTERRUPTED: &str = "the node has not finished ending it";

#[derive(Default, Serialize, Deserialize)]
struct Stored {
    state: NodeEndings,
    barred: Barred,
    /// The days of expiry that the accounts had before.
    expiries: BTreeMap<String, String>,
}

impl Applier {
    pub(in crate::apply) fn endings(&self) -> NodeEndings {
        self.shared.ended().state
    }

    pub(in crate::apply) async fn find_access(&self, person: Credentials) -> Result<FoundAccess, ApplyRefusal> {
        let shared = Arc::clone(&self.shared);
        blocking(move || shared.find_access(&person)).await
    }

    pub(in crate::apply) async fn list_keys(&self, search: KeySearch) -> Result<NodeKeys, ApplyRefusal> {
        let shared = Arc::clone(&self.shared);
        blocking(move || key_list::list(&shared.machine.without_cache(), &shared.known_users(&search.accounts))).await
    }

    pub(in crate::apply) async fn close_sessions(&self, of: Credentials) -> Result<Vec<Session>, ApplyRefusal> {
        let is_live = self.shared.machine.is_live();
        blocking(move || {
            let processes = Processes::list();
            let sessions = if is_live { processes.sessions(&of) } else { Vec::new() };
            for session in sessions.iter().filter(|session| session.is_attributed) {
                processes.close(session.process);
            }
            sessions
        })
        .await
    }

    /// Runs to its end even if it closes the caller's own connection.
    pub(in crate::apply) async fn end_access(&self, order: EndAccess) -> Result<NodeEndings, ApplyRefusal> {
        let (shared, runtime) = (Arc::clone(&self.shared), tokio::runtime::Handle::current());
        blocking(move || runtime.block_on(shared.end_access(&order))).await?.map_err(ApplyRefusal::Journal)
    }
}

impl Shared {
    /// Before any step runs.
    pub(in crate::apply) fn read_barred(&self) {
        *self.machine.barred.lock() = self.ended().barred;
    }

    /// The owner sends a lost list again.
    fn ended(&self) -> Stored {
        records::read_or_set_aside(&self.folder.join(FILE), Loss::Other).ok().flatten().unwrap_or_default()
    }

    fn store_ended(&self, stored: &Stored) -> io::Result<()> {
        records::write(&self.folder.join(FILE), stored)
    }

    /// Those that may belong to a directory, and have keys here.
    fn known_users(&self, others: &BTreeSet<String>) -> BTreeSet<String> {
        &self.grants().holders().unwrap_or_default() | others
    }

    fn find_access(&self, person: &Credentials) -> FoundAccess {
        let (machine, mut found) = (self.machine.without_cache(), FoundAccess::default());
        let logins = (!person.spares_logins).then(|| person.person.clone()).into_iter().collect();
        let barred = Barred { accounts: person.account.iter().cloned().collect(), logins, keys: BTreeSet::new() };
        let processes = Processes::list();
        if let Some(account) = &person.account {
            let state = people::account_state(&machine, account);
            found.account = state.map_err(|error| found.problems.push(error.one_line())).unwrap_or_default();
            found.processes =
                machine.directory().user(account).ok().flatten().map_or(0, |it| processes.count_of(it.uid));
            if found.account.is_some() && machine.is_live() {
                found.jobs = jobs_of(account)
                    .map_err(|error| found.problems.push(format!("Slurm does not list the jobs: {error}")))
                    .unwrap_or_default();
            }
        }
        let keys = people::find_keys(&machine, person, &self.known_users(&barred.accounts), &mut found.problems);
        (found.keys_of_others, found.keys) =
            keys.into_iter().partition(|key| people::is_key_of_other(&machine, key, person));
        found.key_commands = key_files::key_commands(&machine);
        found.sessions = processes.sessions(person);

        let run = self.lock().run.clone();
        for step in run.iter().flat_map(|run| run.steps()) {
            if let StepKind::File(file) = &*machine.barred.lock().restrict(&step.kind) {
                found.logins.extend(barred.restrict_file(file).map(|file| file.path));
            }
        }
        found
    }

    async fn end_access(&self, order: &EndAccess) -> io::Result<NodeEndings> {
        let _turn = self.ending_access.lock().await;
        let _space = reserve::release(&self.folder);
        let (machine, mut stored, mut problems) = (&self.machine, self.ended(), Vec::new());
        stored.state.endings.merge(&order.endings);
        stored.barred = people::to_bar(machine, &stored.state.endings, (&order.login, &stored.barred), &mut problems);
        let noted = people::note_expiries(machine, &stored.barred, &mut stored.expiries);
        stored.state.problems = vec![INTERRUPTED.to_owned()];
        // Access ends even if that cannot be recorded; the second write reports the failure.
        self.store_ended(&stored).ok();
        machine.barred.lock().clone_from(&stored.barred);

        let expired = people::set_expiries(machine, &stored.expiries).await;
        problems.extend(noted.and(expired).err().map(|error| error.one_line()));
        let run = self.lock().run.clone();
        let steps = run.as_ref().map(|run| run.steps()).unwrap_or_default();
        let mut users = self.known_users(&stored.barred.accounts);
        users.extend(stored.state.endings.in_force().flat_map(|person| person.shared_accounts.iter().cloned()));
        let keys = KeyRemoval::new(machine, &stored.state.endings, &users, &mut problems);
        people::remove_rights(machine, steps, &keys, &mut problems);

        if machine.is_live() {
            close_sessions(&stored, &order.sessions);
        }
        stored.state.problems = problems;
        self.store_ended(&stored).map(|()| stored.state)
    }
}

/// A waiting job has no process yet, but will run as the account.
fn jobs_of(account: &str) -> io::Result<Vec<String>> {
    let script = r#"command -v squeue >/dev/null && pidof -q slurmctld || exit 0
        timeout 5 squeue --noheader --all --user="$0" --format=%F"#;
    let command = muster_program::command("/bin/sh", &["-c", script, account]);
    let output = crate::apply::subprocess::output_of(command).map_err(|error| io::Error::other(error.one_line()))?;
    let ids: BTreeSet<String> = output.lines().map(str::to_owned).collect();
    Ok(ids.into_iter().collect())
}

fn close_sessions(Stored { state, barred, .. }: &Stored, chosen: &[i32]) {
    let processes = Processes::list();
    for person in state.endings.in_force() {
        let account = person.account.clone().filter(|account| barred.accounts.contains(account));
        let person = Credentials { account, keys: &person.keys & &barred.keys, ..person.clone() };
        for session in processes.sessions(&person) {
            if session.is_attributed || chosen.contains(&session.process) {
                processes.close(session.process);
            }
        }
    }
}
