//! Chooses voters, and decides when former ones have retired; see `docs/decisions/0061-service-voters.md`.

use std::collections::BTreeSet;

use super::Survey;
use crate::{Catalog, VoterId, Voters};

/// The voters that a cluster file asks for.
#[derive(Debug, Clone)]
pub struct VoterRule {
    pub count: usize,
    /// The nodes from which they are chosen, the best first.
    pub candidates: Vec<String>,
    pub lease_ms: u64,
    pub port: u16,
}

#[derive(Debug, PartialEq, Eq)]
pub struct TooFewVoters {
    /// The number of nodes that can vote.
    pub available: usize,
}

impl VoterRule {
    /// The names of the voters if all nodes answer.
    pub fn complete(&self, mut staying: Vec<String>) -> Vec<String> {
        let others: Vec<String> = self.candidates.iter().filter(|name| !staying.contains(name)).cloned().collect();
        staying.extend(others);
        staying.truncate(self.count);
        staying
    }

    /// A single voter returns to the best node as soon as that node is usable.
    fn eligible(&self, is_usable: impl Fn(&str) -> bool) -> &[String] {
        match self.candidates.first() {
            Some(best) if self.count == 1 && is_usable(best) => &self.candidates[..1],
            _ => &self.candidates,
        }
    }
}

impl Survey<'_> {
    /// The voters to appoint now: those that stay, and then the best nodes that answer.
    pub fn choose_voters(self, rule: &VoterRule) -> Result<Vec<VoterId>, TooFewVoters> {
        let candidates = rule.eligible(|node| self.answers.contains_key(node));
        let current = self.catalog.into_iter().flat_map(|catalog| &catalog.voters.members);
        let staying = current.filter(|voter| self.stays(voter, candidates));
        let mut members: Vec<VoterId> = staying.take(rule.count).cloned().collect();
        for name in candidates {
            if members.len() < rule.count && members.iter().all(|voter| voter.name != *name) {
                members.extend(self.as_voter(name));
            }
        }
        if members.len() == rule.count {
            return Ok(members);
        }

        // Voters that stand in for stopped nodes stay until enough of those are back.
        let answering: Vec<String> = self.answers.keys().cloned().collect();
        if let Some(Catalog { voters, .. }) = self.catalog
            && self.has_stopped_nodes()
            && voters.members.iter().all(|voter| self.stays(voter, &answering))
        {
            return Ok(voters.members.clone());
        }
        Err(TooFewVoters { available: members.len() })
    }

    /// The names of the voters after a plan that gives new machines to some nodes. `None` if the voters stay as they are.
    pub fn planned_voters(
        self,
        rule: &VoterRule,
        new_machines: &BTreeSet<String>,
        keeps_all_nodes: bool,
    ) -> Option<Vec<String>> {
        let Some(catalog) = self.catalog else { return Some(rule.complete(Vec::new())) };
        let candidates = rule.eligible(|node| self.answers.contains_key(node) || !keeps_all_nodes);
        let stays = |voter: &&VoterId| self.stays(voter, candidates) && !new_machines.contains(&voter.name);
        let staying: Vec<VoterId> = catalog.voters.members.iter().filter(stays).take(rule.count).cloned().collect();

        let is_complete = staying.len() == rule.count && catalog.port == rule.port;
        let is_unchanged = is_complete && catalog.voters.next(&staying, rule.lease_ms).is_none();
        if is_unchanged && !catalog.services.is_empty() {
            return None;
        }
        Some(rule.complete(staying.into_iter().map(|voter| voter.name).collect()))
    }

    /// The voters to appoint before these nodes leave, if any. Where the majority would leave with them, these are three nodes
    /// if that many remain, and otherwise one.
    pub fn voters_without(self, leaving: &BTreeSet<String>) -> Option<Vec<VoterId>> {
        let Catalog { voters, nodes, .. } = self.catalog?;
        let remaining = self.answers.iter().filter(|(name, answer)| {
            !leaving.contains(*name) && nodes.contains_key(*name) && !answer.is_isolated && answer.problem.is_none()
        });
        let mut members: Vec<VoterId> = remaining.filter_map(|(name, _)| self.as_voter(name)).collect();
        if members.is_empty() || members.iter().filter(|it| voters.members.contains(it)).count() >= voters.majority() {
            // An interrupted change of voters would keep services from moving.
            return voters.retiring().map(|_| voters.members.clone());
        }

        members.sort_by_key(|it| !voters.members.contains(it));
        members.truncate(if members.len() >= 3 && voters.members.len() >= 3 { 3 } else { 1 });
        Some(members)
    }

    /// Those of these voters that could still act on a catalog before `serial`. A machine that is only stopped counts among
    /// them, since it can be started again.
    pub fn unretired(self, voters: &Voters, serial: u64) -> Vec<&VoterId> {
        let has_retired = |voter: &VoterId| match self.answer_of(voter) {
            Some(answer) => answer.serial >= serial,
            None => self.confirmed_off.contains(&voter.name) || self.has_lost_disk(voter),
        };
        voters.members.iter().filter(|voter| !has_retired(voter)).collect()
    }

    /// Whether there is no majority without the `leaving` voters and those that have restarted. The latter would not renew the
    /// lease of a service while it stops.
    pub fn needs_restarted_voters(self, leaving: &BTreeSet<String>) -> bool {
        let Some(Catalog { voters, .. }) = self.catalog else { return false };
        let answers: Vec<_> =
            voters.members.iter().filter_map(|voter| Some((&voter.name, self.answer_of(voter)?))).collect();
        let usable = answers.iter().filter(|(name, answer)| !answer.is_recovering && !leaving.contains(*name));
        usable.count() < voters.majority()
            && answers.iter().any(|(_, answer)| answer.is_recovering)
            && self.answers.values().any(|answer| !answer.instances.is_empty())
    }

    /// Voters stay as long as they have their machine and their disk, also while they do not answer.
    fn stays(self, voter: &VoterId, candidates: &[String]) -> bool {
        let has_disk = match self.answers.get(&voter.name) {
            Some(answer) => answer.disk == voter.disk,
            None => !self.confirmed_off.contains(&voter.name),
        };
        candidates.contains(&voter.name) && self.has_machine(voter) && has_disk
    }

    /// Whether a voter without an answer from its disk has one from its machine.
    fn has_lost_disk(self, voter: &VoterId) -> bool {
        self.answers.contains_key(&voter.name) && self.has_machine(voter)
    }

    fn has_machine(self, voter: &VoterId) -> bool {
        self.machine_of(&voter.name) == Some(voter.machine.as_str())
    }

    /// `None` for a node that does not answer, or has no machine.
    fn as_voter(self, name: &str) -> Option<VoterId> {
        let disk = self.answers.get(name)?.disk;
        Some(VoterId { name: name.to_owned(), disk, machine: self.machine_of(name)?.to_owned() })
    }
}
