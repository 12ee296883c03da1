//! Makes a plan from what was observed, and decides its refusals. Changes nothing.

pub(crate) mod change_rules;
pub(crate) mod edits;
pub(crate) mod extent;
mod facts;
pub(crate) mod handovers;
pub(crate) mod hazards;
pub(crate) mod moves;
mod nodes;
pub(crate) mod orders;
pub(crate) mod overrides;
pub(crate) mod preconditions;
pub(crate) mod prepared;
pub(crate) mod removed_rights;
pub(crate) mod rolled_back;
pub(crate) mod rollout;
pub(crate) mod systems;
pub(crate) mod term;
pub(crate) mod upgrade;
pub(crate) mod vpn;
pub(crate) mod wording;

use std::collections::{BTreeMap, BTreeSet};

use muster_plan::{Begun, BegunAction, Change, Desired, Facts, Health, Inputs, Plan, Policy, Verb};
use muster_spec::OnFailure;
use muster_store::{Intent, IntentAction};
use muster_types::NodeName;

use crate::compile::DesiredNode;
use crate::inspect::affected::concerned;
use crate::inspect::facts::{leaving, members};
use crate::inspect::made_from::{describe, is_as_wanted, other_size};
use crate::inspect::observe::Observation;
use crate::members::state::InitialState;
use crate::planning::facts::{FactInputs, facts, forget_left};
use crate::planning::overrides::Overrides;
use crate::planning::rolled_back::RolledBack;
use crate::{DesiredState, EngineError};

/// How to plan.
pub(crate) struct PlanOptions<'a> {
    pub(crate) policy: Policy,
    pub(crate) requested: &'a Overrides,
    /// Nodes that are removed, although the file asks for them.
    pub(crate) undone: Option<&'a RolledBack>,
    /// Whether to run the health checks of the selected nodes.
    pub(crate) asks_health: bool,
    /// Whether the resources are planned next. They need the edit of each node, and the previews of all hosts.
    pub(crate) is_complete: bool,
}

impl<'a> PlanOptions<'a> {
    pub(crate) fn new(policy: Policy, requested: &'a Overrides) -> Self {
        Self { policy, requested, undone: None, asks_health: false, is_complete: false }
    }
}

/// A plan, with what it was made from.
pub(crate) struct Planned {
    pub(crate) plan: Plan,
    pub(crate) inputs: Inputs,
    pub(crate) known: InitialState,
}

/// Plans until there are no more replacements. A replaced node gets a new address, so the configuration of nodes that refer to
/// it is not known yet, which may cause more replacements. The set only grows.
pub(crate) fn decide(basis: &FactInputs<'_>, mut inputs: Inputs) -> Result<Planned, EngineError> {
    let FactInputs { desired_state, desired, reports, .. } = *basis;
    let mut moving = BTreeSet::new();
    // Keeps the reasons for replacements, which are lost once the node's own address counts as unknown.
    let mut reasons: BTreeMap<NodeName, Change> = BTreeMap::new();
    loop {
        let members = members(desired, reports, &moving);
        let mut leaving = leaving(&members, reports);
        forget_left(desired_state, &members, &mut leaving, reports);
        inputs.concerned = concerned(desired_state, &members, inputs.policy.only.as_ref());
        let mut known = InitialState { members, leaving, followers: BTreeMap::new() };
        inputs.facts = facts(basis, &mut known)?;
        for (node, change) in &reasons {
            if let Some(facts) = inputs.facts.get_mut(node)
                && matches!(facts.change, Change::Unknown { .. })
            {
                facts.change = change.clone();
            }
        }
        let plan = muster_plan::plan(&inputs);
        let replaced = plan.actions().iter().filter(|action| action.verb == Verb::Replace);
        let before = moving.len();
        moving.extend(replaced.map(|action| action.node.clone()));
        if moving.len() == before {
            // A node that does not answer cannot be reconfigured, and this run is not to repair it if it is not selected.
            known.followers.retain(|node, _| {
                let answers = inputs.facts.get(node).is_some_and(|facts| facts.health == Health::Answers);
                inputs.policy.asks_for(node) || answers && !inputs.policy.excludes(node)
            });
            return Ok(Planned { plan, inputs, known });
        }
        let replacing = |facts: &Facts| matches!(facts.change, Change::Replace { .. });
        let found = inputs.facts.iter().filter(|(_, facts)| replacing(facts));
        reasons.extend(found.map(|(node, facts)| (node.clone(), facts.change.clone())));
    }
}

/// The nodes of a file, with the recorded sizes of its groups.
pub(crate) fn recorded_nodes(desired_state: &dyn DesiredState, observation: &Observation) -> Vec<DesiredNode> {
    let overrides = Overrides::of(observation.cluster.as_ref(), &Overrides::default());
    desired_state.desired(&overrides.staying(observation.existing()), &overrides.scaled)
}

/// The inputs that do not depend on the plan.
pub(crate) fn inputs(
    first_provider: &str,
    desired: &[DesiredNode],
    observation: &Observation,
    policy: Policy,
) -> Inputs {
    Inputs {
        cluster: observation.name.clone(),
        provider: first_provider.to_owned(),
        desired: desired.iter().map(|node| desired_input(node, observation, &policy)).collect(),
        observed: observation.observed(),
        recorded: observation.recorded(),
        begun: observation.intents.iter().map(begun_input).collect(),
        facts: BTreeMap::new(),
        unbuilt: BTreeMap::new(),
        concerned: BTreeSet::new(),
        policy,
    }
}

fn desired_input(node: &DesiredNode, observation: &Observation, policy: &Policy) -> Desired {
    let machine = observation.machine(&node.name);
    let recorded = observation.records.get(&node.name).map(|record| record.machine_hash.as_str()).unwrap_or_default();
    let other = other_size(node, machine, recorded);
    // If only the size differs, the machine is kept and resized.
    let is_it = other.is_some() || is_as_wanted(node, machine, recorded);
    let resize = other.map(|size| format!("its size changes from {} to {}", describe(size), describe(&node.size)));
    Desired {
        name: node.name.clone(),
        group: node.group.clone(),
        needs: node.needs.clone(),
        provider: node.provider.clone(),
        machine_hash: if is_it { recorded.to_owned() } else { node.machine_hash.clone() },
        resize,
        replace_failed: node.on_failure == OnFailure::Replace
            && crate::inspect::protection::may_replace_failed(node, policy)
            && !observation.records.get(&node.name).is_some_and(|record| record.is_upgrading),
        keep: node.keep,
    }
}

fn begun_input(intent: &Intent) -> Begun {
    Begun {
        node: intent.node.clone(),
        action: match intent.action {
            IntentAction::Create => BegunAction::Create,
            // A stopped machine is started again, and a rebooted one is checked.
            IntentAction::Start | IntentAction::Stop | IntentAction::Reboot => BegunAction::Start,
            IntentAction::Configure => BegunAction::Configure,
            IntentAction::Remove => BegunAction::Remove,
        },
        machine: intent.machine.clone(),
        token: intent.id.clone(),
    }
}
