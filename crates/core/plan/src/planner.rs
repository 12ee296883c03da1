//! Decides the action for each node.

use std::collections::{BTreeMap, BTreeSet};

use muster_types::{GroupName, MachineId, NodeName, Phase};

use crate::match_machines::{Assignment, assign};
use crate::{
    Action, Begun, BegunAction, Change, DependencyChange, Desired, Facts, Health, Inputs, MachineState, Observed, Plan,
    Recorded, Verb,
};

/// How many nodes a reason lists by name; the rest are only counted.
const NODES_SHOWN_MAX: usize = 4;
/// Reason for keeping a node that this run does not select, whether or not it matches the file.
const NOT_SELECTED: &str = "not selected for this run";

/// Makes the plan. Panics only if the plan breaks one of its own invariants, never because of provider data or a file.
pub fn plan(inputs: &Inputs) -> Plan {
    let known = Known::new(inputs);
    let mut actions = Vec::new();
    for desired in &inputs.desired {
        if inputs.policy.asks_for(&desired.name) {
            actions.push(known.decide(desired));
            actions.extend(known.extras(&desired.name, &desired.group));
        } else {
            actions.push(known.follow_up(desired));
        }
    }
    actions.extend(known.removals());
    let allowed_for_all = |action: &Action| matches!(action.verb, Verb::Keep | Verb::Configure);
    actions.retain(|action| allowed_for_all(action) || inputs.policy.asks_for(&action.node));
    check(inputs, &actions);
    let images = images(inputs, &actions);
    Plan::new(inputs.cluster.clone(), known.providers.join(", "), images, actions)
}

/// Missing images that have to be built before the new machines.
fn images(inputs: &Inputs, actions: &[Action]) -> Vec<String> {
    let made = actions.iter().filter(|action| matches!(action.verb, Verb::Create | Verb::Replace));
    let images: BTreeSet<&String> = made.filter_map(|action| inputs.unbuilt.get(&action.node)).collect();
    images.into_iter().cloned().collect()
}

fn providers(inputs: &Inputs) -> Vec<&str> {
    let mut providers: BTreeSet<&str> = inputs.desired.iter().map(|desired| desired.provider.as_str()).collect();
    let is_first_used = providers.remove(inputs.provider.as_str()) || providers.is_empty();
    is_first_used.then_some(inputs.provider.as_str()).into_iter().chain(providers).collect()
}

/// The inputs, indexed by name.
struct Known<'a> {
    inputs: &'a Inputs,
    assignment: Assignment,
    machines: BTreeMap<&'a MachineId, &'a Observed>,
    records: BTreeMap<&'a NodeName, &'a Recorded>,
    begun: BTreeMap<&'a NodeName, Vec<&'a Begun>>,
    /// Those of the desired nodes; the cluster's first provider comes first.
    providers: Vec<&'a str>,
}

/// A verb with its reason, from which the action is built.
struct Decision {
    verb: Verb,
    reason: String,
    follows: bool,
    spared: Option<String>,
    protected: bool,
}

impl Decision {
    fn new(verb: Verb, reason: impl Into<String>) -> Self {
        Self { verb, reason: reason.into(), follows: false, spared: None, protected: false }
    }
}

impl<'a> Known<'a> {
    fn new(inputs: &'a Inputs) -> Self {
        let mut begun: BTreeMap<&NodeName, Vec<&Begun>> = BTreeMap::new();
        for intent in &inputs.begun {
            begun.entry(&intent.node).or_default().push(intent);
        }
        Self {
            inputs,
            assignment: assign(&inputs.observed, &inputs.recorded),
            machines: inputs.observed.iter().map(|machine| (&machine.id, machine)).collect(),
            records: inputs.recorded.iter().map(|record| (&record.name, record)).collect(),
            begun,
            providers: providers(inputs),
        }
    }

    /// To be shown with the node's action if there are several.
    fn provider_of(&self, desired: &Desired) -> Option<String> {
        (self.providers.len() > 1).then(|| desired.provider.clone())
    }

    fn machine(&self, node: &NodeName) -> Option<(&'a Observed, bool)> {
        let assigned = self.assignment.machines.get(node)?;
        self.machines.get(&assigned.machine).map(|machine| (*machine, assigned.recorded))
    }

    fn begun(&self, node: &NodeName, action: BegunAction) -> Option<&'a Begun> {
        self.begun.get(node)?.iter().find(|intent| intent.action == action).copied()
    }

    /// For a node that this run does not select: it is reconfigured if its configuration refers to selected nodes, and
    /// otherwise left alone.
    fn follow_up(&self, desired: &Desired) -> Action {
        let change = self.inputs.facts.get(&desired.name).map(|facts| &facts.change);
        let is_concerned = self.inputs.concerned.contains(&desired.name) && !self.inputs.policy.excludes(&desired.name);
        if is_concerned && matches!(change, Some(Change::Apply { .. })) {
            let action = self.decide(desired);
            if action.verb == Verb::Configure {
                return action;
            }
        }
        self.decide_unselected(desired)
    }

    /// For a node that this run does not select: it is reconfigured only if nodes that it refers to get a new address.
    fn decide_unselected(&self, desired: &Desired) -> Action {
        let moved = self.moved(&desired.name);
        let (verb, reason) =
            if moved.is_empty() { (Verb::Keep, NOT_SELECTED.to_owned()) } else { (Verb::Configure, refers_to(&moved)) };
        Action {
            machine: self.machine(&desired.name).map(|(machine, _)| machine.id.clone()),
            provider: self.provider_of(desired),
            needs: if verb == Verb::Keep { Vec::new() } else { desired.needs.clone() },
            is_left_out: moved.is_empty(),
            waits_for: moved.into_keys().collect(),
            ..Action::new(verb, &desired.name, desired.group.clone(), reason)
        }
    }

    /// The selected nodes whose new address this node needs in its configuration, if it is ready and answers.
    fn moved(&self, node: &NodeName) -> BTreeMap<NodeName, DependencyChange> {
        let works = self.records.get(node).is_some_and(|record| record.phase == Phase::Ready);
        match self.inputs.facts.get(node) {
            Some(Facts { change: Change::Unknown { waits_for }, health: Health::Answers, .. })
                if works && !self.inputs.policy.excludes(node) =>
            {
                let asked = waits_for.iter().filter(|other| self.inputs.policy.asks_for(other));
                asked.map(|other| (other.clone(), DependencyChange::Moves)).collect()
            }
            _ => BTreeMap::new(),
        }
    }

    fn decide(&self, desired: &Desired) -> Action {
        let machine = self.machine(&desired.name);
        let decision = match machine {
            None => self.decide_absent(desired),
            Some((machine, recorded)) => self.decide_present(desired, machine, recorded),
        };
        let mut action = Action {
            machine: machine.map(|(machine, _)| machine.id.clone()),
            provider: self.provider_of(desired),
            follows: decision.follows,
            needs: if decision.verb == Verb::Keep || decision.follows { Vec::new() } else { desired.needs.clone() },
            spared: decision.spared,
            protected: decision.protected,
            ..Action::new(decision.verb, &desired.name, desired.group.clone(), decision.reason)
        };
        if let (Verb::Configure, Some(facts)) = (action.verb, self.inputs.facts.get(&desired.name)) {
            action.failing.clone_from(&facts.failing);
        }
        match decision.verb {
            Verb::Create => action.token = self.token_to_reuse(desired),
            Verb::Configure | Verb::Start | Verb::Replace => {
                match self.inputs.facts.get(&desired.name).map(|facts| &facts.change) {
                    Some(Change::Replace { rest, .. }) if action.spared.is_some() => action.steps.clone_from(rest),
                    Some(Change::Apply { steps, .. } | Change::Replace { steps, .. }) => action.steps.clone_from(steps),
                    Some(Change::Unknown { waits_for }) => action.waits_for = waits_for.iter().cloned().collect(),
                    Some(Change::None | Change::Later { .. }) | None => {}
                }
            }
            Verb::Keep | Verb::Remove => {}
        }
        action
    }

    /// The token of an unfinished create, or of a machine that is not listed now: a provider whose list lags behind
    /// then returns the machine that exists already. Not reused if the machine would be made from something else.
    fn token_to_reuse(&self, desired: &Desired) -> Option<muster_types::ClientToken> {
        let record = self.records.get(&desired.name)?;
        let removing = self.begun(&desired.name, BegunAction::Remove).is_some();
        (record.machine_hash == desired.machine_hash && !removing).then(|| record.token.clone())
    }

    fn decide_absent(&self, desired: &Desired) -> Decision {
        let reason = match self.records.get(&desired.name) {
            None => "new in the file".to_owned(),
            Some(record) => match &record.machine {
                _ if self.begun(&desired.name, BegunAction::Remove).is_some() => {
                    "its machine was being removed and is gone".to_owned()
                }
                Some(id) => format!("its machine {id} is gone"),
                None if self.begun(&desired.name, BegunAction::Create).is_some() => {
                    "an earlier run started creating it but did not finish".to_owned()
                }
                None if record.reason.is_empty() => "not created yet".to_owned(),
                None => format!("not created yet: {}", record.reason),
            },
        };
        Decision::new(Verb::Create, reason)
    }

    fn decide_present(&self, desired: &Desired, machine: &Observed, recorded: bool) -> Decision {
        let reason = self.reason_to_replace(desired, machine, recorded);
        let holds_data = desired.keep || self.records.get(&desired.name).is_some_and(|record| record.holds_data());
        let protected = holds_data && !self.inputs.policy.allow_destroy.contains(&desired.name);
        let spared = match reason {
            Some(reason) if !protected || self.is_being_removed(&desired.name, machine) => {
                return Decision::new(Verb::Replace, reason);
            }
            Some(_) if self.inputs.policy.replace.contains(&desired.name) => Some("a new one was requested".to_owned()),
            reason => reason.or_else(|| self.outdated(desired)),
        };
        let decision = self.decide_machine(desired, machine, recorded);
        let decision = match spared {
            Some(_) if decision.verb == Verb::Keep => Decision::new(Verb::Keep, "it works"),
            _ => decision,
        };
        Decision { protected: protected && spared.is_some(), spared, ..decision }
    }

    /// The decision for a node that keeps its machine.
    fn decide_machine(&self, desired: &Desired, machine: &Observed, recorded: bool) -> Decision {
        let detail = machine.detail.as_ref().map(|detail| format!(": {detail}")).unwrap_or_default();
        match machine.state {
            MachineState::Stopped => Decision::new(Verb::Start, format!("its machine is stopped{detail}")),
            MachineState::Paused => Decision::new(Verb::Start, format!("its machine is paused{detail}")),
            MachineState::Failed => Decision::new(Verb::Start, format!("its machine has failed{detail}")),
            MachineState::Creating => Decision::new(Verb::Configure, "its machine is still starting"),
            MachineState::Running | MachineState::Removing => {
                let decision = self.decide_running(&desired.name, recorded);
                match &desired.resize {
                    // A node that only follows others has no action of its own, so it can be resized now.
                    Some(reason) if decision.verb == Verb::Keep || decision.follows => {
                        Decision::new(Verb::Configure, reason.clone())
                    }
                    Some(reason) if decision.verb == Verb::Configure => {
                        Decision { reason: format!("{}; {reason}", decision.reason), ..decision }
                    }
                    _ => decision,
                }
            }
        }
    }

    fn reason_to_replace(&self, desired: &Desired, machine: &Observed, recorded: bool) -> Option<String> {
        let name = &desired.name;
        let facts = self.inputs.facts.get(name);
        if self.inputs.policy.replace.contains(name) {
            return Some("requested".to_owned());
        }
        if self.is_being_removed(name, machine) {
            let detail = machine.detail.clone().filter(|_| machine.state == MachineState::Removing);
            return Some(detail.unwrap_or_else(|| "an earlier run started removing its machine".to_owned()));
        }
        if !recorded && facts.is_none_or(|facts| facts.health != Health::Answers) {
            return Some("its machine is not recorded, and no agent of this cluster answers on it".to_owned());
        }
        if let Some(reason) = self.outdated(desired).filter(|_| !self.inputs.policy.spare) {
            return Some(reason);
        }
        let failed = machine.state == MachineState::Failed
            || self.records.get(name).is_some_and(|record| record.phase == Phase::Failed);
        (failed && desired.replace_failed).then(|| "it has failed, and its group replaces failed nodes".to_owned())
    }

    fn is_being_removed(&self, node: &NodeName, machine: &Observed) -> bool {
        let begun = self.begun.get(node).is_some_and(|begun| {
            begun.iter().any(|b| b.action == BegunAction::Remove && b.machine.as_ref() == Some(&machine.id))
        });
        begun || machine.state == MachineState::Removing
    }

    /// Why the machine no longer matches the file, although it may work.
    fn outdated(&self, desired: &Desired) -> Option<String> {
        // The hash is empty if the record was rebuilt from the provider's list.
        let differs = |hash: &str| !hash.is_empty() && hash != desired.machine_hash;
        if self.records.get(&desired.name).is_some_and(|record| differs(&record.machine_hash)) {
            return Some("the image, size or provider settings of its machine have changed".to_owned());
        }
        match self.inputs.facts.get(&desired.name) {
            Some(Facts { change: Change::Replace { reason, .. }, .. }) => Some(reason.clone()),
            _ => None,
        }
    }

    fn decide_running(&self, name: &NodeName, recorded: bool) -> Decision {
        let facts = self.inputs.facts.get(name);
        match facts.map_or(&Health::Unasked, |facts| &facts.health) {
            Health::Silent { reason } => {
                return Decision::new(Verb::Configure, format!("its agent does not answer: {reason}"));
            }
            Health::NotJoined => return Decision::new(Verb::Configure, "it has not joined yet"),
            Health::Unasked => return Decision::new(Verb::Configure, "its agent was not queried yet"),
            Health::Answers => {}
        }
        let phase = self.records.get(name).map(|record| (record.phase, &record.reason));
        match facts.map(|facts| &facts.change) {
            Some(Change::Apply { reason, .. }) => Decision::new(Verb::Configure, reason.clone()),
            Some(Change::Replace { rest, .. }) if !rest.is_empty() => {
                Decision::new(Verb::Configure, "its configuration changed")
            }
            Some(Change::Unknown { .. }) => {
                Decision::new(Verb::Configure, "its configuration refers to nodes that have no address yet")
            }
            Some(Change::None | Change::Replace { .. } | Change::Later { .. }) | None => match phase {
                _ if !recorded => Decision::new(Verb::Configure, "its machine answers but is not recorded"),
                _ if self.begun.contains_key(name) => {
                    Decision::new(Verb::Configure, "an earlier run was changing it and did not finish")
                }
                Some((Phase::Ready, _)) if facts.is_some_and(|facts| !facts.failing.is_empty()) => {
                    let failing = facts.map(|facts| facts.failing.as_slice()).unwrap_or_default();
                    Decision::new(Verb::Configure, describe_failing(failing))
                }
                Some((Phase::Ready, _)) if self.inputs.policy.backups.restore.contains_key(name) => {
                    Decision::new(Verb::Configure, "its data is restored")
                }
                Some((Phase::Ready, _)) => match facts.map(|facts| &facts.change) {
                    Some(Change::Later { nodes }) => {
                        Decision { follows: true, ..Decision::new(Verb::Configure, refers_to(nodes)) }
                    }
                    _ => Decision::new(Verb::Keep, "matches the file"),
                },
                Some((Phase::Failed, reason)) => Decision::new(Verb::Configure, format!("it failed: {reason}")),
                Some((Phase::Draining | Phase::Removing, _)) => {
                    Decision::new(Verb::Configure, "it was about to be removed, but the file asks for it again")
                }
                Some((phase, _)) => Decision::new(Verb::Configure, format!("an earlier run left it in phase {phase}")),
                None => Decision::new(Verb::Configure, "it is not recorded"),
            },
        }
    }

    fn extras(&self, node: &NodeName, group: &GroupName) -> Vec<Action> {
        let extras = self.assignment.extras.iter().filter(|extra| extra.node == *node);
        extras.map(|extra| removal(node, group, Some(&extra.machine), true, extra.reason.clone())).collect()
    }

    /// Removals of nodes that the file does not ask for: by group, the highest index first.
    fn removals(&self) -> Vec<Action> {
        let desired: BTreeSet<&NodeName> = self.inputs.desired.iter().map(|desired| &desired.name).collect();
        let groups: BTreeSet<&GroupName> = self.inputs.desired.iter().map(|desired| &desired.group).collect();
        let keeping: BTreeSet<&GroupName> =
            self.inputs.desired.iter().filter(|desired| desired.keep).map(|desired| &desired.group).collect();
        let mut gone: BTreeMap<&NodeName, (GroupName, Option<&MachineId>)> = BTreeMap::new();
        for record in self.inputs.recorded.iter().filter(|record| !desired.contains(&record.name)) {
            // A recorded machine is removed even if it is not listed now: the list may lag behind.
            let machine = record.machine.as_ref().filter(|id| !self.machines.contains_key(id));
            gone.insert(&record.name, (record.group.clone(), machine));
        }
        for (name, assigned) in self.assignment.machines.iter().filter(|(name, _)| !desired.contains(name)) {
            let entry = gone.entry(name).or_insert_with(|| (name.group(), None));
            entry.1 = Some(&assigned.machine);
        }
        let mut gone: Vec<_> = gone.into_iter().collect();
        gone.sort_by(|(a, (a_group, _)), (b, (b_group, _))| (a_group, b.index(), b).cmp(&(b_group, a.index(), a)));
        let mut actions = Vec::new();
        for (name, (group, machine)) in gone {
            let reason = if !self.records.contains_key(name) {
                "not recorded, but its machine carries this cluster's tag".to_owned()
            } else if groups.contains(&group) {
                format!("the file asks for fewer nodes in group {group}")
            } else {
                format!("the file asks for no nodes in group {group}")
            };
            let keep = keeping.contains(&group) || self.records.get(name).is_some_and(|record| record.holds_data());
            // Without a machine there is no data to lose, and a removal that has begun was approved.
            let is_at_stake = machine.is_some() && self.begun(name, BegunAction::Remove).is_none();
            actions.push(Action { protected: is_at_stake && keep, ..removal(name, &group, machine, false, reason) });
            actions.extend(self.extras(name, &group));
        }
        actions
    }
}

/// `a health check fails: port 80: connection refused`
fn describe_failing(failing: &[String]) -> String {
    let first = failing.first().map(String::as_str).unwrap_or_default();
    match failing.len() {
        0 | 1 => format!("a health check fails: {first}"),
        count => format!("{count} health checks fail: {first}, and {} more", count - 1),
    }
}

/// `its configuration refers to web-3 and web-4, which are new, and to web-1, which leaves`
fn refers_to(nodes: &BTreeMap<NodeName, DependencyChange>) -> String {
    let mut parts = Vec::new();
    let phrases = [
        (DependencyChange::Comes, "is new", "are new"),
        (DependencyChange::Joins, "has not joined yet", "have not joined yet"),
        (DependencyChange::Moves, "gets another machine", "get other machines"),
        (DependencyChange::Leaves, "leaves", "leave"),
    ];
    for (fate, one, several) in phrases {
        let named: Vec<&NodeName> = nodes.iter().filter(|(_, of)| **of == fate).map(|(node, _)| node).collect();
        let shown: Vec<&str> = named.iter().take(NODES_SHOWN_MAX).map(|node| node.as_str()).collect();
        let more = named.len() - shown.len();
        let list = match (shown.as_slice(), more) {
            ([], _) => continue,
            ([only], 0) => format!("{only}, which {one}"),
            ([first @ .., last], 0) => format!("{} and {last}, which {several}", first.join(", ")),
            (_, more) => format!("{} and {more} more, which {several}", shown.join(", ")),
        };
        parts.push(list);
    }
    format!("its configuration refers to {}", parts.join(", and to "))
}

fn removal(node: &NodeName, group: &GroupName, machine: Option<&MachineId>, extra: bool, reason: String) -> Action {
    Action { machine: machine.cloned(), extra, ..Action::new(Verb::Remove, node, group.clone(), reason) }
}

/// Checks the invariants of every plan.
fn check(inputs: &Inputs, actions: &[Action]) {
    let mut mains: BTreeMap<&NodeName, Verb> = BTreeMap::new();
    for action in actions.iter().filter(|action| !action.extra) {
        assert!(mains.insert(&action.node, action.verb).is_none(), "a node has one action");
    }
    for desired in &inputs.desired {
        let verb = mains.get(&desired.name);
        assert!(verb.is_some_and(|verb| *verb != Verb::Remove), "a desired node is not removed");
    }
    let mut mentioned: BTreeMap<&MachineId, usize> = BTreeMap::new();
    for machine in actions.iter().filter_map(|action| action.machine.as_ref()) {
        *mentioned.entry(machine).or_default() += 1;
    }
    // A node that leaves has no action while the run excludes it.
    for machine in inputs.observed.iter().filter(|it| inputs.policy.only.is_none() && !inputs.policy.excludes(&it.name))
    {
        assert_eq!(mentioned.get(&machine.id), Some(&1), "every listed machine is in one action");
    }
    assert!(actions.iter().all(|a| a.verb == Verb::Remove || !a.extra), "a surplus machine is removed");
    assert!(actions.iter().all(|a| a.token.is_none() || a.verb == Verb::Create), "only a create reuses a token");
}
