//! Finds the cluster's hosts among those of the file by their claims, after their names or addresses have changed.

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use muster_provider::{MachineBatch, ProviderError, Recognised, listed_as};
use muster_ssh::{Session, Target};
use muster_types::{ClientToken, NodeName};

use crate::addresses::Addresses;
use crate::host::{self, Refusal};
use crate::provider::{SshProvider, on_disk};
use crate::record::{Record, Role};

const OPERATION: &str = "look at the hosts";
/// Prints what differs between a host and a copy of its disk, also if they share a kernel.
const IDENTITY: &str = "cat /proc/sys/kernel/random/boot_id; stat -c %d:%i /var/lib/muster-host/claim.json";
/// Usually nothing answers at the former address of a host.
const FORMER_ADDRESS_TIMEOUT: Duration = Duration::from_secs(5);

impl SshProvider {
    pub(crate) async fn match_hosts(
        &self,
        hosts: &[MachineBatch],
        doubted: &[NodeName],
    ) -> Result<Vec<Recognised>, ProviderError> {
        let mut records = self.records.all().map_err(on_disk(OPERATION))?;
        records.retain(|record| matches!(record.role, Role::Node | Role::Spare));
        let targets: Vec<Option<Target>> = hosts.iter().map(|host| self.target(host.settings.as_ref()).ok()).collect();
        let is_sought = |record: &Record| {
            doubted.contains(&record.name) || !targets.iter().flatten().any(|target| record.is_at(target))
        };
        let seeks = records.iter().any(is_sought);
        let tokens = join_all(targets.iter().map(async |target| {
            let Some(target) = target else { return Ok(None) };
            match records.iter().filter(|record| record.is_at(target)).collect::<Vec<_>>()[..] {
                [record] if !is_sought(record) => Ok(Some(record.token.clone())),
                [] if !seeks => Ok(None),
                _ => Box::pin(self.own_token(target, &records)).await,
            }
        }));
        let tokens = tokens.await;
        let mut found: Vec<Recognised> = hosts.iter().map(|_| Recognised::NoNode).collect();
        for record in &records {
            let own = (0..hosts.len()).filter(|at| matches!(&tokens[*at], Ok(Some(token)) if *token == record.token));
            // A host that is listed twice stays where it is.
            let own =
                own.filter_map(|at| Some((at, targets[at].as_ref()?))).min_by_key(|(_, target)| !record.is_at(target));
            let Some((at, target)) = own else { continue };
            let settings = hosts[at].settings.as_ref();
            let (listed, has_moved) = (settings.and_then(listed_as), !record.is_at(target));
            // A port may move between the host's entry and the settings of all hosts.
            let may_have_new_entry = has_moved || target.port.is_some() && record.listed_as != listed;
            if may_have_new_entry {
                let target = if has_moved { target } else { &record.target };
                self.records.relocate(&record.token, target.clone(), listed);
            }
            if has_moved {
                self.dialer.forget(record);
            }
            self.networks.lock().insert(record.token.clone(), self.network(settings));
            found[at] = match record.role {
                Role::Node if may_have_new_entry || record.listed_as.is_some() => {
                    Recognised::Renamed(record.name.clone())
                }
                Role::Node => Recognised::Node(record.name.clone()),
                _ => Recognised::Spare,
            };
        }
        Ok(found.into_iter().zip(tokens).map(|(found, token)| token.err().map_or(found, Recognised::Unknown)).collect())
    }

    /// The token of a host's claim. Fails for a clone whose original still runs.
    async fn own_token(&self, target: &Target, records: &[Record]) -> Result<Option<ClientToken>, ProviderError> {
        let token = self.token_on(target).await.map_err(|refusal| refusal.for_provider(OPERATION, target))?;
        let moved = records.iter().find(|record| Some(&record.token) == token.as_ref() && !record.is_at(target));
        let Some(Record { target: former, .. }) = moved else { return Ok(token) };
        let there = tokio::time::timeout(FORMER_ADDRESS_TIMEOUT, self.token_on(former)).await;
        if matches!(there, Ok(Ok(there)) if there == token)
            && self.identity(former).await? != self.identity(target).await?
        {
            let message = format!("{target} is another machine with a copy of the claim of {former}");
            let hint = format!(
                "switch {former} off to move its node, or run `sudo sh /var/lib/muster-host/remove` on {target}"
            );
            return Err(ProviderError::permanent(OPERATION, message).hint(hint));
        }
        Ok(token)
    }

    async fn identity(&self, target: &Target) -> Result<String, ProviderError> {
        let text = async { self.logins.root(target).await?.run(IDENTITY).await?.text() };
        text.await.map_err(|error| error.for_provider(OPERATION))
    }

    async fn token_on(&self, target: &Target) -> Result<Option<ClientToken>, Refusal> {
        Ok(host::look(&self.logins.root(target).await?).await?.claim.map(|claim| claim.token))
    }

    /// Why the host that answers may not be that of the record, which would then still have its agent.
    pub(crate) async fn unrelated_host(&self, session: &Session, record: &Record) -> Result<Option<String>, Refusal> {
        let Some(address) = record.address.filter(|_| self.distrusts_names.load(Ordering::Relaxed)) else {
            return Ok(None);
        };
        let claim = host::look(session).await?.claim;
        if claim.is_some_and(|claim| claim.token == record.token || claim.previous.contains(&record.token)) {
            return Ok(None);
        }
        let Record { target, name, .. } = record;
        Ok((!Addresses::read(session).await?.has(address)).then(|| {
            format!("from this machine, {target} leads to a host that is not {name} and lacks its address {address}")
        }))
    }

    /// The other node of this cluster whose host answers in the place of this one's.
    pub(crate) fn other_node_at_address(&self, record: &Record, claim: &crate::claim::Claim) -> Option<String> {
        let is_other = claim.token != record.token && claim.node != record.name && claim.cluster == self.owner.scope;
        // A record that was made for this very host means that it was released and claimed again.
        let records = self.records.all().ok()?;
        let other = records.iter().find(|other| other.token == claim.token);
        let has_moved = other.is_some_and(|other| !other.is_at(&record.target) || other.listed_as.is_some());
        (is_other && has_moved && record.address.is_some())
            .then(|| format!("{} is now the host of {}", record.target, claim.node))
    }
}
