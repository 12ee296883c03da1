//! Keeps the nodes and the voters of the catalog up to date. Voters are replaced in stages; see
//! `docs/decisions/0061-service-voters.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::units::duration;
use muster_engine::compile::Compiled;
use muster_failover::{Catalog, Definition, NodeEntry, VoterId, Voters};
use muster_provider::Tags;
use muster_store::{Drained, NodeRecord};
use muster_types::{Phase, fold_names};

use super::ServiceClient;
use super::resolve::{Nodes, VoterRule};

fn names<'v>(voters: impl IntoIterator<Item = &'v VoterId>) -> String {
    fold_names(voters.into_iter().map(|voter| voter.name.as_str()))
}

impl ServiceClient<'_> {
    pub(super) fn nodes<'c>(&self, compiled: &'c Compiled) -> Nodes<'c> {
        Nodes::new(compiled, self.records.iter().map(|record| (&record.name, &record.group)))
    }

    /// Publishes the current nodes, and replaces voters that are gone. Creates the first catalog.
    pub async fn refresh(&mut self, compiled: &Compiled) -> Result<(), Failure> {
        let nodes = self.nodes(compiled);
        let (members, lease_ms) = (self.choose(nodes.voter_rule()?)?, nodes.settings.lease_ms);
        let mut catalog = self.catalog.clone().unwrap_or_else(|| Catalog {
            serial: self.next_serial(),
            port: nodes.settings.port,
            voters: Voters::first(members.clone(), lease_ms),
            nodes: BTreeMap::new(),
            services: BTreeMap::new(),
        });
        catalog.port = nodes.settings.port;
        catalog.nodes = self.node_entries();
        nodes.follow(&mut catalog.services);
        for (name, service) in &mut catalog.services {
            nodes.place(name, service);
            service.stopped &= !std::mem::take(&mut service.paused);
        }
        self.appoint(catalog, members, lease_ms).await
    }

    /// Publishes a catalog, and takes it through the stages that lead to these voters.
    async fn appoint(&mut self, mut catalog: Catalog, members: Vec<VoterId>, lease_ms: u64) -> Result<(), Failure> {
        if catalog.voters.next(&members, lease_ms).is_none() {
            self.require_majority()?;
        } else {
            // Nothing is changed unless it can be completed: between the stages there is no failover.
            self.require_retirement(catalog.voters.retiring().unwrap_or(&catalog.voters), 0).await?;
            let wait = duration(u128::from(2 * catalog.voters.promise_max_ms()));
            self.context
                .reporter
                .notice(&format!("Appointing {} as voters; waiting {wait} for old leases.", names(&members)));
            // New voters would carry them out again.
            catalog.services.values_mut().for_each(|service| service.moved = None);
        }
        loop {
            self.publish(catalog.clone()).await?;
            catalog.serial = self.serial();
            if let Some(retiring) = catalog.voters.retiring() {
                self.require_retirement(retiring, catalog.serial).await?;
                tokio::time::sleep(Duration::from_millis(retiring.promise_max_ms())).await;
            }
            let Some(next) = catalog.voters.next(&members, lease_ms) else { return Ok(()) };
            catalog.voters = next;
        }
    }

    /// Appoints other voters if the majority would leave with these nodes: three if that many remain, else one. `refresh` returns
    /// to the rule of the file.
    pub(super) async fn keep_majority_without(&mut self, leaving: &BTreeSet<String>) -> Result<(), Failure> {
        let catalog = self.draft()?;
        let voters = &catalog.voters;
        let remaining = self.answers.iter().filter(|(name, answer)| {
            !leaving.contains(*name)
                && catalog.nodes.contains_key(*name)
                && !answer.is_isolated
                && answer.problem.is_none()
        });
        let voter = |(name, answer): (&String, &muster_failover::NodeStatus)| {
            Some(VoterId { name: name.clone(), disk: answer.disk, machine: self.machine_of(name)? })
        };
        let mut members: Vec<VoterId> = remaining.filter_map(voter).collect();
        if members.is_empty() || members.iter().filter(|it| voters.members.contains(it)).count() >= voters.majority() {
            // An interrupted change of voters would keep services from moving.
            let (members, lease_ms) = (voters.members.clone(), voters.lease_ms);
            return if voters.retiring().is_some() { self.appoint(catalog, members, lease_ms).await } else { Ok(()) };
        }
        members.sort_by_key(|it| !voters.members.contains(it));
        members.truncate(if members.len() >= 3 && voters.members.len() >= 3 { 3 } else { 1 });
        let lease_ms = voters.lease_ms;
        self.appoint(catalog, members, lease_ms).await
    }

    pub(super) fn node_entries(&self) -> BTreeMap<String, NodeEntry> {
        // If they cannot be read, those of the catalog remain.
        let recorded = muster_pki::revoked_of_nodes(&self.context.pki(&self.opened.name)).unwrap_or_default();
        let entry = |record: &NodeRecord| {
            let (name, address) = (record.name.to_string(), *record.addresses.first()?);
            let known = self.catalog.as_ref().and_then(|catalog| catalog.nodes.get(&name));
            // A restored state lacks the later ones.
            let revoked =
                recorded.get(&name).into_iter().chain(known.map(|it| &it.revoked)).flatten().cloned().collect();
            let off = known.is_some_and(|it| it.off) && !self.answers.contains_key(&name);
            Some((name, NodeEntry { address, drained: record.drained == Some(Drained::Asked), off, revoked }))
        };
        self.records.iter().filter_map(entry).collect()
    }

    /// The nodes that a command has taken out of service for one of its steps.
    pub(crate) fn vacated_nodes(&self) -> Vec<String> {
        let drained = |name: &String| self.catalog.as_ref()?.nodes.get(name).map(|entry| entry.drained);
        let vacated =
            self.node_entries().into_iter().filter(|(name, entry)| !entry.drained && drained(name) == Some(true));
        vacated.map(|(name, _)| name).collect()
    }

    /// Voters stay as long as they have their machine and their disk, also while they do not answer.
    pub(super) fn stays(&self, voter: &VoterId, candidates: &[String]) -> bool {
        candidates.contains(&voter.name)
            && self.machine_of(&voter.name).as_ref() == Some(&voter.machine)
            && self.answers.get(&voter.name).is_none_or(|answer| answer.disk == voter.disk)
            && (self.answers.contains_key(&voter.name) || !self.confirmed_off.contains(&voter.name))
    }

    fn machine_of(&self, node: &str) -> Option<String> {
        let record = self.records.iter().find(|record| record.name.as_str() == node)?;
        record.machine.as_ref().map(ToString::to_string)
    }

    fn choose(&self, rule: VoterRule) -> Result<Vec<VoterId>, Failure> {
        let VoterRule { count, mut candidates } = rule;
        if count == 1 && candidates.first().is_some_and(|first| self.answers.contains_key(first)) {
            candidates.truncate(1);
        }
        let current = self.catalog.iter().flat_map(|catalog| &catalog.voters.members);
        let current = current.filter(|voter| self.stays(voter, &candidates));
        let mut members: Vec<VoterId> = current.take(count).cloned().collect();
        for name in &candidates {
            if let (Some(answer), Some(machine)) = (self.answers.get(name), self.machine_of(name))
                && members.len() < count
                && members.iter().all(|voter| voter.name != *name)
            {
                members.push(VoterId { name: name.clone(), disk: answer.disk, machine });
            }
        }
        if members.len() == count {
            return Ok(members);
        }
        // Voters that stand in for stopped nodes stay until enough of those are back.
        let known: Vec<String> = self.answers.keys().cloned().collect();
        if let Some(Catalog { voters, .. }) = &self.catalog
            && self.records.iter().any(|record| record.phase == Phase::Stopped)
            && voters.members.iter().all(|voter| self.stays(voter, &known))
        {
            return Ok(voters.members.clone());
        }
        let why = self.silent.values().next().map(|why| format!(": {why}")).unwrap_or_default();
        let message = format!("services need {count} voters, but only {} nodes can vote{why}", members.len());
        Err(Failure::new(message, "repair the nodes, then run `muster up`", ExitStatus::UNREACHABLE))
    }

    /// Fails if a majority of these voters could still act on a catalog before `serial`. A machine that is only stopped
    /// counts among them, since it can be started again.
    async fn require_retirement(&self, voters: &Voters, serial: u64) -> Result<(), Failure> {
        let has_retired = |voter: &VoterId| match self.answers.get(&voter.name) {
            Some(answer) if answer.disk == voter.disk => answer.serial >= serial,
            _ => self.confirmed_off.contains(&voter.name) || self.has_lost_disk(voter),
        };
        let mut open: Vec<&VoterId> = voters.members.iter().filter(|voter| !has_retired(voter)).collect();
        // An existing host that the provider no longer lists may still be running.
        if open.len() >= voters.majority() && self.opened.providers.existing_hosts().is_none() {
            let machines = self.opened.providers.list(&Tags::new()).await?;
            let listed = machines.iter().map(|machine| &machine.id);
            let recorded = self.records.iter().filter_map(|record| record.machine.as_ref());
            let existing: BTreeSet<String> = listed.chain(recorded).map(ToString::to_string).collect();
            open.retain(|voter| existing.contains(&voter.machine));
        }
        if open.len() < voters.majority() {
            return Ok(());
        }
        let open = names(open);
        let message = format!("cannot appoint new voters while {open} may still be voting");
        let hint = format!(
            "start them, or give them new machines with `muster node replace`; if you know that they are off and will never \
             start with their disks: `muster service recover '{open}'`"
        );
        Err(Failure::new(message, hint, ExitStatus::UNREACHABLE))
    }

    /// Whether the voter's own machine answers with another disk.
    fn has_lost_disk(&self, voter: &VoterId) -> bool {
        self.answers.contains_key(&voter.name) && self.machine_of(&voter.name).as_ref() == Some(&voter.machine)
    }

    /// The node that has the floating address of a service as its own.
    pub fn owner_of_address(&self, definition: &Definition) -> Option<String> {
        let address = definition.program.address?.into();
        self.records.iter().find(|record| record.addresses.contains(&address)).map(|record| record.name.to_string())
    }

    /// Checks a new or changed definition against the existing nodes.
    pub(super) fn check(&self, name: &str, definition: &Definition) -> Result<(), Failure> {
        if let Some((address, node)) = definition.program.address.zip(self.owner_of_address(definition)) {
            let message = format!("the address {address} of service {name} belongs to the node {node}");
            return Err(Failure::usage(message, "choose an address that no node can get"));
        }
        Ok(())
    }
}
