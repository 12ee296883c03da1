//! Finds the state of hosts. Logs in only where the agent is not reachable, because log-ins are the main cost of a large cluster.

use std::net::IpAddr;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use muster_provider::{Diagnosis, IDENTIFIED_TAG, Machine, MachineState, UNREACHABLE_TAG};
use muster_ssh::{Problem, SshError};
use muster_types::is_announceable;
use tokio::time::{Instant, timeout_at};

use crate::addresses::Addresses;
use crate::claim::Found;
use crate::host::{self, Refusal};
use crate::provider::SshProvider;
use crate::record::{Record, Role};

/// Less than callers wait for a list, so that a host that hangs does not hide all others.
const LIST_TIMEOUT: Duration = Duration::from_secs(25);
const RUN_UP: &str = "run `muster up`";
const CORRECT_ADDRESS: &str = "list the present address of its host in the file, then run `muster up`";

/// A host whose agent cannot be used.
fn diagnosed(record: &Record, cause: String, remedy: &str) -> Machine {
    let machine = record.machine(MachineState::Stopped, Some(cause.clone()));
    Machine { diagnosis: Some(Box::new(Diagnosis { cause, remedy: remedy.to_owned() })), ..machine }
}

impl SshProvider {
    pub(crate) async fn machines(&self, records: &[Record]) -> Vec<Machine> {
        let deadline = Instant::now() + LIST_TIMEOUT;
        join_all(records.iter().map(|record| self.machine(record, deadline))).await.into_iter().flatten().collect()
    }

    async fn machine(&self, record: &Record, deadline: Instant) -> Option<Machine> {
        if record.role == Role::Leaving {
            return Some(record.machine(MachineState::Removing, None));
        }
        let is_reachable = timeout_at(deadline, self.dialer.reaches_agent(record)).await.unwrap_or(false);
        let running = record.machine(MachineState::Running, None);
        let keeps_address =
            self.wanted_network(record) == record.network && record.address.is_some_and(is_announceable);
        if is_reachable && keeps_address && !self.checks_logins.load(Ordering::Relaxed) {
            return Some(running);
        }
        let refusal = match timeout_at(deadline, self.look(record)).await {
            Ok(Ok(machine)) => return machine,
            Ok(Err(refusal)) => refusal,
            Err(_) if is_reachable => return Some(running),
            Err(_) => {
                let detail = format!("no answer within {} s", LIST_TIMEOUT.as_secs());
                SshError::new(&record.target, Problem::Unreachable, detail).into()
            }
        };
        // Commands that change nothing do not ask for the password.
        let lacks_password = matches!(&refusal, Refusal::Ssh(error) if error.problem == Problem::SudoPassword);
        if lacks_password && self.wanted_network(record) != record.network {
            return Some(diagnosed(record, "its `network` has changed".to_owned(), RUN_UP));
        }
        if lacks_password && let Ok(Some(lost)) = timeout_at(deadline, self.lost_address(record)).await {
            return Some(diagnosed(record, format!("{} no longer has the address {lost}", record.target), RUN_UP));
        }
        if lacks_password && (is_reachable || timeout_at(deadline, self.dialer.finds_agent(record)).await == Ok(true)) {
            return Some(running);
        }
        let (cause, hint) = refusal.words(&record.target.to_string());
        if is_reachable && !matches!(refusal, Refusal::NoAddress(_)) {
            return Some(record.machine(MachineState::Running, Some(cause)));
        }
        let mut machine = diagnosed(record, cause, &format!("{hint}; then run `muster up`"));
        if matches!(&refusal, Refusal::Ssh(error) if matches!(error.problem, Problem::Unreachable | Problem::UnknownName))
        {
            machine.tags.insert(UNREACHABLE_TAG.to_owned(), String::new());
        }
        Some(machine)
    }

    /// The node's address, if its host lacks that now. Needs no root.
    async fn lost_address(&self, record: &Record) -> Option<IpAddr> {
        let found = Addresses::read(&self.logins.plain(&record.target).await.ok()?).await.ok()?;
        record.address.filter(|address| !found.has(*address))
    }

    /// `None` if the host was never claimed.
    async fn look(&self, record: &Record) -> Result<Option<Machine>, Refusal> {
        let host = &record.target;
        let session = self.logins.root(host).await?;
        let Found { claim, runs, is_installed } = host::look(&session).await?;
        if let Some(claim) = claim.as_ref().filter(|claim| claim.previous.contains(&record.token)) {
            let detail = format!("{} has taken the cluster over", claim.owner);
            return Ok(Some(diagnosed(record, detail, "work with the state of that owner")));
        }
        if let Some(detail) = claim.as_ref().and_then(|claim| self.other_node_at_address(record, claim)) {
            return Ok(Some(diagnosed(record, detail, CORRECT_ADDRESS)));
        }
        if claim.as_ref().is_none_or(|claim| !claim.is_of(record)) {
            if let Some(detail) = self.unrelated_host(&session, record).await? {
                return Ok(Some(diagnosed(record, detail, CORRECT_ADDRESS)));
            }
            let owner = claim.map(|claim| format!(", and is {}", claim.conflict())).unwrap_or_default();
            let detail = format!("{host} was reinstalled or released by hand{owner}");
            let lost = diagnosed(record, detail, "`muster up` looks for its data, and sets it up again");
            return Ok(record.address.map(|_| Machine { state: MachineState::Removing, ..lost }));
        }
        let found = Addresses::read(&session).await?;
        let (new, network) = (self.address_for(record, &found)?, self.wanted_network(record));
        // Only a run, which holds the lease, abandons hosts. If the write fails, the next one compares again.
        if record.address == Some(new) && network != record.network && self.abandons.load(Ordering::Relaxed) {
            self.records.write(&Record { network, ..record.clone() }).ok();
        }
        let stopped = |detail| {
            let mut machine = diagnosed(record, detail, RUN_UP);
            machine.tags.insert(IDENTIFIED_TAG.to_owned(), String::new());
            machine
        };
        Ok(Some(match (record.address, record.login_address) {
            (Some(old), _) if old != new => stopped(format!("{host} has a new address, {new} instead of {old}")),
            (_, Some(login)) if is_announceable(login) && !found.has(login) => {
                stopped(format!("{host} no longer has the management address {login}"))
            }
            (Some(_), _) if runs => record.machine(MachineState::Running, None),
            _ if is_installed => stopped(format!("the agent does not run on {host}")),
            _ => record.machine(MachineState::Creating, None),
        }))
    }
}
