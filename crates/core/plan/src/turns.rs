//! Limits how many nodes change at once, with or without a rollout. A task asks for a turn, waits in one queue, and ends its turn. Pure.

use std::collections::{BTreeMap, BTreeSet};

use muster_types::{GroupName, NodeName};

/// What a task waits for. Each value is a queue, which is served in the order of the requests.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Turn {
    /// Any change of an existing node; `--batch` limits their number.
    Change,
    /// A working node is out of service. A quorum has one at a time.
    Outage(GroupName),
    /// A configuration is applied and checked. A quorum has one at a time, also during the outage of another node, since a
    /// node that is replaced waits until its peers are configured without it.
    Configuration(GroupName),
    /// Settings that could lock the owner out: one node of the cluster at a time, until one of the group has passed.
    Access(GroupName),
    /// Begins when all nodes of a set that changes together have ended this phase.
    Together { set: usize, phase: u8 },
}

/// What the plan says about the order of one round of a run.
#[derive(Debug, Clone, Default)]
pub struct TurnRules {
    pub changes_max: Option<usize>,
    /// The groups with `one_at_a_time`.
    pub quorums: BTreeSet<GroupName>,
    /// The number of nodes in each set that changes together.
    pub set_sizes: Vec<usize>,
}

/// Identifies a request until its turn has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(u64);

#[derive(Debug, Default)]
pub struct Turns {
    rules: TurnRules,
    waiting: BTreeMap<Turn, BTreeSet<Ticket>>,
    running: BTreeMap<Turn, BTreeSet<Ticket>>,
    passed: BTreeSet<Turn>,
    /// The first failure in each queue.
    failures: BTreeMap<Turn, NodeName>,
    tickets: u64,
}

impl Turns {
    pub fn new(rules: TurnRules) -> Self {
        Self { rules, ..Self::default() }
    }

    pub fn rules(&self) -> &TurnRules {
        &self.rules
    }

    pub fn ask(&mut self, turn: Turn) -> Ticket {
        self.tickets += 1;
        self.waiting.entry(turn).or_default().insert(Ticket(self.tickets));
        Ticket(self.tickets)
    }

    /// Ends a turn, or the wait for it.
    pub fn end(&mut self, turn: &Turn, ticket: Ticket) {
        for queue in [&mut self.waiting, &mut self.running].into_iter().filter_map(|all| all.get_mut(turn)) {
            queue.remove(&ticket);
        }
    }

    pub fn pass(&mut self, turn: Turn) {
        self.passed.insert(turn);
    }

    fn has_passed(&self, turn: &Turn) -> bool {
        self.passed.contains(turn)
    }

    pub fn fail(&mut self, turn: Turn, node: &NodeName) {
        self.failures.entry(turn).or_insert_with(|| node.clone());
    }

    /// The node whose failure concerns those who get this turn.
    pub fn failure(&self, turn: &Turn) -> Option<&NodeName> {
        match turn {
            Turn::Change => self.rules.changes_max.and(self.failures.get(turn)),
            Turn::Outage(group) | Turn::Configuration(group) => {
                let both = [Turn::Outage(group.clone()), Turn::Configuration(group.clone())];
                both.iter().find_map(|turn| self.failures.get(turn)).filter(|_| self.rules.quorums.contains(group))
            }
            Turn::Access(_) => {
                self.failures.iter().find(|(turn, _)| matches!(turn, Turn::Access(_))).map(|(_, node)| node)
            }
            Turn::Together { .. } => self.failures.get(turn),
        }
    }

    /// Begins all turns that may begin now, and returns their tickets.
    pub fn advance(&mut self) -> Vec<Ticket> {
        let mut begun = Vec::new();
        let mut all = std::mem::take(&mut self.waiting);
        all.retain(|turn, waiting| {
            for _ in 0..self.room(turn, waiting.len()) {
                let Some(ticket) = waiting.pop_first() else { break };
                self.running.entry(turn.clone()).or_default().insert(ticket);
                begun.push(ticket);
            }
            !waiting.is_empty()
        });
        self.waiting = all;
        begun
    }

    /// How many of the tasks that wait for a turn may begin.
    fn room(&self, turn: &Turn, waiting: usize) -> usize {
        let all_if = |holds: bool| if holds { waiting } else { 0 };
        let up_to = |most: usize| most.saturating_sub(self.running.get(turn).map_or(0, BTreeSet::len));
        match turn {
            Turn::Change => self.rules.changes_max.map_or(waiting, up_to),
            Turn::Outage(group) | Turn::Configuration(group) if self.rules.quorums.contains(group) => up_to(1),
            Turn::Access(_) if self.tries_access() => 0,
            Turn::Access(_) if !self.has_passed(turn) => up_to(1),
            Turn::Outage(_) | Turn::Configuration(_) | Turn::Access(_) => waiting,
            Turn::Together { set, .. } => all_if(waiting == self.rules.set_sizes[*set]),
        }
    }

    /// Whether the first node of some group is trying its settings for access.
    fn tries_access(&self) -> bool {
        let mut running = self.running.iter().filter(|(_, tickets)| !tickets.is_empty());
        running.any(|(turn, _)| matches!(turn, Turn::Access(_)) && !self.has_passed(turn))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(name: &str) -> GroupName {
        name.parse().unwrap()
    }

    fn node(number: u8) -> NodeName {
        format!("web-{number}").parse().unwrap()
    }

    #[test]
    fn limited_turns_come_in_order_and_tell_of_a_failure() {
        let web = || group("web");
        for turn in [Turn::Change, Turn::Outage(web()), Turn::Configuration(web()), Turn::Access(web())] {
            let mut turns =
                Turns::new(TurnRules { changes_max: Some(1), quorums: [web()].into(), ..TurnRules::default() });
            let [first, cancelled, third, _] = [(); 4].map(|()| turns.ask(turn.clone()));
            assert_eq!(turns.advance(), [first]);
            turns.end(&turn, cancelled);
            assert_eq!(turns.advance(), []);
            turns.fail(turn.clone(), &node(1));
            turns.end(&turn, first);
            assert_eq!((turns.advance(), turns.failure(&turn)), (vec![third], Some(&node(1))));
        }
    }

    #[test]
    fn each_group_tries_its_access_on_one_node_first() {
        let mut turns = Turns::default();
        let tickets = ["db", "db", "db", "web", "web"].map(|name| turns.ask(Turn::Access(group(name))));
        assert_eq!(turns.advance(), tickets[..1]);
        turns.pass(Turn::Access(group("db")));
        assert_eq!(turns.advance(), tickets[1..4]);
    }

    #[test]
    fn nodes_that_change_together_begin_together() {
        let mut turns = Turns::new(TurnRules { set_sizes: vec![2], ..TurnRules::default() });
        let first = turns.ask(Turn::Together { set: 0, phase: 0 });
        assert_eq!(turns.advance(), []);
        let second = turns.ask(Turn::Together { set: 0, phase: 0 });
        assert_eq!(turns.advance(), [first, second]);
    }
}
