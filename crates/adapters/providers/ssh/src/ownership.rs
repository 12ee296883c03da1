//! Takes hosts into a cluster and gives them back, in an order that allows an interruption at any point.

use std::sync::atomic::Ordering;

use muster_api::sentences;
use muster_provider::{ProviderError, Remains};
use muster_ssh::{Problem, Session, SshError};

use crate::addresses::Addresses;
use crate::claim::Claim;
use crate::host::{self, HAS_SHARED_FILES, NEEDS_PROGRAM, Refusal, Undo};
use crate::provider::{LISTEN_TIMEOUT, SshProvider, on_disk};
use crate::record::{Record, Role};

/// The claim for which the removal script has left a host alone.
fn other_claim(output: &str) -> Option<Claim> {
    output.lines().find_map(|line| serde_json::from_str(line.strip_prefix("claim ")?).ok())
}

impl SshProvider {
    /// Claims a host, and stores its record.
    pub(crate) async fn acquire(&self, record: &mut Record, user_data: &str) -> Result<(), ProviderError> {
        let (id, on_disk) = (record.id(), on_disk("create"));
        let session = self.logins.root(&record.target).await.map_err(|error| error.for_provider("create"))?;
        let unrelated = Box::pin(self.unrelated_host(&session, record)).await;
        if let Some(message) = unrelated.map_err(|refusal| refusal.for_provider("create", &record.target))? {
            let hint = "correct the name; if the host was exchanged, take it out of the file for one `muster up`";
            return Err(ProviderError::permanent("create", message).hint(hint));
        }
        let mut others = self.records.all().map_err(&on_disk)?;
        others.retain(|other| other.token != record.token);
        let earlier = |role| others.iter().find(|other| other.role == role && other.is_at(&record.target));
        if let Some(abandoned) = earlier(Role::Abandoned) {
            self.give_back(abandoned.clone()).await?;
        }
        let address = Addresses::read(&session).await.and_then(|found| self.address_for(record, &found));
        let address = address.map_err(|refusal| refusal.for_provider("create", &record.target))?;
        let spare = earlier(Role::Spare);
        // Stored before the host is changed, so that an interrupted call can be repeated or undone.
        self.records.write(record).map_err(&on_disk)?;
        let taken = host::take(&session, &self.claim(record), spare.map(|spare| &spare.token), user_data).await;
        if let Err(refusal) = taken {
            let is_ours =
                matches!(&refusal, Refusal::Taken(claim) if others.iter().any(|other| other.token == claim.token));
            let error = refusal.for_provider("create", &record.target);
            if !error.is_temporary() && record.address.is_none() && self.run_removal(&session, record).await.is_ok() {
                self.records.remove(&id).map_err(&on_disk)?;
            }
            let hint = "list each host only once; if it has moved to another group, run the command again";
            return Err(if is_ours { error.hint(hint) } else { error });
        }
        Box::pin(self.handovers.deliver(&record.target, &session))
            .await
            .map_err(|error| error.for_provider("create"))?;
        record.address = record.address.or(Some(address));
        self.records.write(record).map_err(&on_disk)?;
        spare.map_or(Ok(()), |spare| self.records.remove(&spare.id())).map_err(&on_disk)?;
        Box::pin(self.install_key(&session)).await.map_err(|error| error.for_provider("create"))
    }

    /// Returns the output of the removal script.
    async fn run_removal(&self, session: &Session, record: &Record) -> Result<String, SshError> {
        let undo = match () {
            () if record.keep_files => Undo::Nothing,
            () if self.restores_shared.load(Ordering::Relaxed) => Undo::AllUnlessShared,
            () => Undo::Own,
        };
        if undo != Undo::Nothing && record.address.is_some() {
            Box::pin(self.keep_key(session, record)).await?;
        }
        let script = host::removal_by(session, &record.token, undo);
        let mut output = session.run(&script).await?;
        if output.code == NEEDS_PROGRAM {
            Box::pin(self.owner.programs.deliver(session)).await?;
            output = session.run(&script).await?;
        }
        if output.code == HAS_SHARED_FILES {
            let _one = self.shared_files.lock().await;
            output = session.run(&host::removal_by(session, &record.token, Undo::All)).await?;
        }
        output.text()
    }

    /// Like `run_removal`, but also removes a successor of the node that a restored state does not know.
    async fn remove_node(&self, session: &Session, record: &Record) -> Result<String, SshError> {
        let output = self.run_removal(session, record).await?;
        let is_unknown =
            |claim: &Claim| self.records.all().is_ok_and(|all| all.iter().all(|other| other.token != claim.token));
        match other_claim(&output).filter(|claim| claim.is_of(record) && is_unknown(claim)) {
            Some(claim) => self.run_removal(session, &Record { token: claim.token, ..record.clone() }).await,
            None => Ok(output),
        }
    }

    /// Restores a host, and removes its record.
    pub(crate) async fn give_back(&self, mut record: Record) -> Result<(), ProviderError> {
        let (id, on_disk) = (record.id(), on_disk("destroy"));
        let give_up = if record.is_machine() {
            format!("down {} --give-up", self.owner.scope)
        } else {
            format!("sweep --give-up {}", record.target.host)
        };
        let failed = |error: SshError| {
            let is_unexplained = error.problem == Problem::Failed;
            let error = error.for_provider("destroy");
            if is_unexplained {
                return error
                    .hint("remove the cause and run the command again; with `keep_files`, nothing is restored");
            }
            let hint = format!("run the command again when it is back; if it no longer exists, run `muster {give_up}`");
            if error.is_temporary() { error.hint(hint) } else { error }
        };
        record.keep_files |= self.keeps_files.load(Ordering::Relaxed) || self.owner.settings.keep_files;
        let session = match self.logins.root(&record.target).await {
            Err(error)
                if error.problem.is_temporary() && record.is_machine() && self.abandons.load(Ordering::Relaxed) =>
            {
                return self.records.write(&Record { role: Role::Abandoned, ..record }).map_err(on_disk);
            }
            session => session.map_err(failed)?,
        };
        let (role, abandons) = (record.role, record.is_machine() && self.abandons.load(Ordering::Relaxed));
        // The cluster keeps holding a host in whose place another one answers.
        let keep = |record: Record, message: String, advice: &str| {
            let role = if abandons { Role::Abandoned } else { role };
            self.records.write(&Record { role, ..record }).map_err(&on_disk)?;
            let hint = format!("{advice}, or run `muster {give_up}`");
            if abandons { Ok(()) } else { Err(ProviderError::permanent("destroy", message).hint(hint)) }
        };
        let unrelated = Box::pin(self.unrelated_host(&session, &record)).await;
        if let Some(message) = unrelated.map_err(|refusal| refusal.for_provider("destroy", &record.target))? {
            return keep(record, message, "run the command on a machine from which the name leads to the node's host");
        }
        if role == Role::Node {
            record.role = Role::Leaving;
            self.records.write(&record).map_err(&on_disk)?;
        }
        let output = Box::pin(self.remove_node(&session, &record)).await.map_err(failed)?;
        let named = |kind| -> Vec<String> {
            output.lines().filter_map(|line| line.strip_prefix(kind)).map(str::to_owned).collect()
        };
        if let Some(message) = other_claim(&output).and_then(|claim| self.other_node_at_address(&record, &claim)) {
            return keep(record, message, "list the hosts by their current addresses and run `muster up`");
        }
        self.handovers.remember(&record.target, &output);
        self.restored_shared.lock().extend(named("restored "));
        self.remaining_paths.lock().extend(remaining_paths(&output));
        let [packages, users, changes] = ["package ", "user ", "remains "].map(named);
        // Nothing is known about the data on a host that has been reinstalled.
        let is_unclaimed = output.lines().any(|line| line == "unclaimed");
        let node = (record.is_machine() && !is_unclaimed).then(|| record.name.clone());
        self.remains.lock().push(Remains { host: record.target.host.clone(), node, packages, users, changes });
        if record.role == Role::Abandoned {
            self.restore_gossip_name(&record).await;
        }
        self.logins.close(&record.target);
        self.dialer.forget(&record);
        self.records.remove(&id).map_err(&on_disk)
    }

    /// In the gossip, a name belongs to the agent that has started last, which may be that of the host that has returned.
    async fn restore_gossip_name(&self, abandoned: &Record) {
        let mut records = self.records.all().unwrap_or_default().into_iter();
        if let Some(node) = records.find(|record| record.role == Role::Node && record.name == abandoned.name)
            && let Ok(session) = self.logins.root(&node.target).await
            && host::restart_agent(&session).await.is_ok()
        {
            // Faults of that host are reported with its node.
            tokio::time::timeout(LISTEN_TIMEOUT, self.wait_route(&session, &node)).await.ok();
        }
    }

    /// Gives back all matching hosts, and returns the errors.
    pub(crate) async fn release_hosts(&self, is_meant: impl Fn(&Record) -> bool) -> Vec<ProviderError> {
        let mut records = match self.records.all() {
            Ok(records) => records,
            Err(error) => return vec![on_disk("destroy")(error)],
        };
        records.retain(is_meant);
        let results = futures_util::future::join_all(records.into_iter().map(|record| self.give_back(record))).await;
        results.into_iter().filter_map(Result::err).collect()
    }

    pub(crate) fn claim(&self, record: &Record) -> Claim {
        let user = muster_sys::accounts::Database::system().user_name(nix::unistd::getuid().as_raw());
        let here = nix::unistd::gethostname().unwrap_or_default();
        Claim {
            owner: format!("{user}@{}", here.to_string_lossy()),
            cluster: self.owner.scope.clone(),
            node: record.name.clone(),
            token: record.token.clone(),
            tags: record.tags.clone(),
            since: record.created_at,
            id: Some(record.id()),
            previous: Vec::new(),
            controller: self.owner.controller.as_ref().map(|controller| controller.server.clone()),
        }
    }
}

/// Pairs each line `remains TEXT` with the line `path PATH` before it.
fn remaining_paths(output: &str) -> impl Iterator<Item = (String, String)> {
    output.lines().zip(std::iter::once("").chain(output.lines())).filter_map(|(line, previous)| {
        let text = line.strip_prefix("remains ")?;
        let path = previous.strip_prefix("path ").or_else(|| sentences::remaining_path(text))?;
        Some((text.to_owned(), path.to_owned()))
    })
}
