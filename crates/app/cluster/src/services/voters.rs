//! Keeps the nodes and the voters of the catalog up to date. Voters are replaced in stages; see
//! `docs/decisions/0061-service-voters.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::units::duration;
use muster_engine::compile::Compiled;
use muster_failover::operator::{TooFewVoters, VoterRule};
use muster_failover::{Catalog, Definition, NodeEntry, VoterId, Voters};
use muster_provider::Tags;
use muster_types::fold_names;

use super::ServiceClient;
use super::resolve::Nodes;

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
        let (members, lease_ms) = (self.choose(&nodes.voter_rule()?)?, nodes.settings.lease_ms);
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
        }
        catalog.end_pauses();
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
            catalog.serial = self.survey().serial();
            if let Some(retiring) = catalog.voters.retiring() {
                self.require_retirement(retiring, catalog.serial).await?;
                tokio::time::sleep(Duration::from_millis(retiring.promise_max_ms())).await;
            }
            let Some(next) = catalog.voters.next(&members, lease_ms) else { return Ok(()) };
            catalog.voters = next;
        }
    }

    /// Appoints other voters if the majority would leave with these nodes. `refresh` returns to the rule of the file.
    pub(super) async fn keep_majority_without(&mut self, leaving: &BTreeSet<String>) -> Result<(), Failure> {
        let catalog = self.draft()?;
        let Some(members) = self.survey().voters_without(leaving) else { return Ok(()) };
        let lease_ms = catalog.voters.lease_ms;
        self.appoint(catalog, members, lease_ms).await
    }

    pub(super) fn node_entries(&self) -> BTreeMap<String, NodeEntry> {
        // If they cannot be read, those of the catalog remain.
        let revoked = muster_pki::revoked_of_nodes(&self.context.pki(&self.opened.name)).unwrap_or_default();
        self.survey().node_entries(|node| revoked.get(node).into_iter().flatten().cloned().collect())
    }

    fn choose(&self, rule: &VoterRule) -> Result<Vec<VoterId>, Failure> {
        self.survey().choose_voters(rule).map_err(|TooFewVoters { available }| {
            let why = self.silent.values().next().map(|why| format!(": {why}")).unwrap_or_default();
            let message = format!("services need {} voters, but only {available} nodes can vote{why}", rule.count);
            Failure::new(message, "repair the nodes, then run `muster up`", ExitStatus::UNREACHABLE)
        })
    }

    /// Fails if a majority of these voters could still act on a catalog before `serial`.
    async fn require_retirement(&self, voters: &Voters, serial: u64) -> Result<(), Failure> {
        let mut open = self.survey().unretired(voters, serial);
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
