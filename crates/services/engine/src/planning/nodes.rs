//! Observes a cluster, and plans its nodes and their edits.

use std::collections::{BTreeMap, BTreeSet};

use muster_plan::{Action, Policy, Verb};
use muster_types::{ClusterName, GroupName, NodeName, Timestamp};

use crate::EngineError;
use crate::compile::DesiredNode;
use crate::content::Contents;
use crate::desired_state::DesiredState;
use crate::engine::Engine;
use crate::inspect::facts::{Reports, members};
use crate::inspect::health_checks::{CheckInputs, FOR_DECISIONS, Failing, diagnose};
use crate::inspect::images::unbuilt;
use crate::inspect::observe::{Observation, observe, observe_available};
use crate::inspect::{made_from, preflight};
use crate::planning::change_rules::survey::Surveyor;
use crate::planning::edits::executed_commands::WithExecutedCommands;
use crate::planning::edits::memo::EditMemo;
use crate::planning::edits::previews::{self, Previewer};
use crate::planning::edits::{EditInputs, Edits};
use crate::planning::facts::FactInputs;
use crate::planning::moves::Moves;
use crate::planning::overrides::Overrides;
use crate::planning::prepared::Prepared;
use crate::planning::vpn::VpnPlan;
use crate::planning::wording::ways_around;
use crate::planning::{self, PlanOptions, Planned, systems};

impl Engine {
    /// Why the machines of a plan cannot be created, if so. Read-only.
    pub async fn obstacle(&self, prepared: &Prepared) -> Option<EngineError> {
        let Prepared { plan, desired, vpn, .. } = prepared;
        preflight::check_capacity(&self.config, plan, desired, vpn.wanted.as_ref().map(|vpn| &vpn.settings.hub))
            .await
            .err()
    }

    /// How many nodes each group of the file should have now.
    pub async fn numbers(&self, desired_state: &dyn DesiredState) -> Result<BTreeMap<GroupName, u32>, EngineError> {
        let observation = observe(&self.config, desired_state.cluster()).await?;
        let overrides = Overrides::of(observation.cluster.as_ref(), &Overrides::default());
        let mut numbers = BTreeMap::new();
        for node in desired_state.desired(&overrides.staying(observation.existing()), &overrides.scaled) {
            *numbers.entry(node.group).or_default() += 1;
        }
        Ok(numbers)
    }

    /// The nodes of each group that have a machine, oldest first.
    pub async fn by_age(&self, cluster: &ClusterName) -> Result<BTreeMap<GroupName, Vec<NodeName>>, EngineError> {
        let observation = observe(&self.config, cluster).await?;
        let mut ages: BTreeMap<GroupName, Vec<(Timestamp, Option<u32>, NodeName)>> = BTreeMap::new();
        for record in observation.records.values() {
            if let Some(machine) = observation.machine(&record.name) {
                let age = (machine.created_at, record.name.index(), record.name.clone());
                ages.entry(record.group.clone()).or_default().push(age);
            }
        }
        let sorted = ages.into_iter().map(|(group, mut nodes)| {
            nodes.sort();
            (group, nodes.into_iter().map(|(.., name)| name).collect())
        });
        Ok(sorted.collect())
    }

    /// Plans only the nodes.
    pub(crate) async fn prepare(
        &self,
        desired_state: &dyn DesiredState,
        requested: &Overrides,
    ) -> Result<Prepared, EngineError> {
        self.prepare_by(desired_state, PlanOptions::new(self.config.policy.clone(), requested)).await
    }

    /// The same, including health checks of the selected nodes.
    pub(crate) async fn prepare_with_health(&self, desired_state: &dyn DesiredState) -> Result<Prepared, EngineError> {
        let requested = Overrides::default();
        let options = PlanOptions { asks_health: true, ..PlanOptions::new(self.config.policy.clone(), &requested) };
        self.prepare_by(desired_state, options).await
    }

    /// Observes the cluster and plans.
    pub(crate) async fn prepare_by(
        &self,
        desired_state: &dyn DesiredState,
        options: PlanOptions<'_>,
    ) -> Result<Prepared, EngineError> {
        let PlanOptions { policy, requested, undone, asks_health, is_complete } = options;
        let generation = self.generation().await;
        let mut observation = self.observe_for(desired_state, &policy).await?;
        let moves = Moves::apply(desired_state, &mut observation);
        let mut overrides = moves.overrides(&observation, requested);
        if let Some(undone) = undone {
            undone.restore_sizes(&mut overrides);
        }
        let mut desired = desired_state.desired(&overrides.staying(observation.existing()), &overrides.scaled);
        desired.retain(|node| undone.is_none_or(|undone| undone.leaves(&node.name, &observation)));
        overrides.settle(|node| observation.is_known(node), &desired.iter().map(|node| &node.name).collect());
        made_from::judge_listed(&desired, &mut observation, &self.config.providers);
        let settings = desired_state.vpn();
        let (vpn, agents, replies) =
            VpnPlan::with_replies(&self.config, settings.as_ref(), &desired, &mut observation).await?;
        let reports = Reports { observation: &observation, replies: &replies };
        let surveyor = Surveyor { config: &self.config, policy: &policy, reports, agents: &agents };
        let decisions = Box::pin(surveyor.run(desired_state, &desired)).await?;
        observation.surveyed = decisions.values;

        let reports = Reports { observation: &observation, replies: &replies };
        let failing = if asks_health {
            let members = members(&desired, reports, &BTreeSet::new());
            let ground = CheckInputs { desired_state, members: &members, reports, agents: &agents };
            // Checks would ask for an address that the node does not have yet.
            let is_checked = |node: &&NodeName| policy.asks_for(node) && !vpn.moves(&observation, node);
            let nodes: Vec<_> = desired.iter().map(|node| &node.name).filter(is_checked).collect();
            diagnose(&self.config, &ground, &nodes, FOR_DECISIONS).await
        } else {
            Failing::new()
        };
        let is_partial = policy.only.is_some();
        let seen = WithExecutedCommands { desired_state, records: &observation.records };
        let reasons = vpn.reasons(&observation, &replies);
        let memo = EditMemo::default();
        let is_unattended = policy.spare;
        let basis = FactInputs {
            desired_state: &seen,
            desired: &desired,
            reports,
            failing: &failing,
            reasons: &reasons,
            is_unattended,
            memo: &memo,
        };
        let mut inputs = planning::inputs(self.config.providers.name(), &desired, &observation, policy);
        for node in inputs.desired.iter_mut().filter(|node| node.keep) {
            // Such a file describes the machine that is to replace one without a system on its disk.
            node.keep = !self.runs_from_memory(&observation, &node.name)
                && !observation.machine(&node.name).is_some_and(made_from::is_unwritten);
        }
        let mut planned = planning::decide(&basis, inputs)?;
        self.add_images(desired_state, &desired, &mut planned).await;
        let Planned { plan, mut inputs, known } = planned;
        self.config.redactor.learn(&known.members);
        let mut prepared = Prepared {
            unknown_run: self.unknown_run(&observation.name, &replies)?,
            systems: BTreeMap::new(),
            together: Vec::new(),
            survey_findings: decisions.findings,
            warnings: self.unreachable_hosts(&desired, &observation),
            lasting_warnings: Vec::new(),
            edits: Edits::default(),
            plan,
            orders: Vec::new(),
            rollout: Box::default(),
            vpn,
            desired,
            observation,
            moves,
            known,
            requested: requested.clone(),
            overrides,
            is_partial,
            facts: BTreeMap::new(),
            replies,
            generation,
        };
        if is_complete {
            prepared.systems = Box::pin(systems::observe(&self.config, &prepared)).await;
        }

        let has_edit = |action: &&Action| match action.verb {
            Verb::Configure => is_complete || !action.follows,
            Verb::Create | Verb::Start | Verb::Replace => is_complete,
            // It gets the revocations, and catches up later.
            Verb::Keep => is_complete && inputs.policy.excludes(&action.node),
            Verb::Remove => false,
        };
        let edited: Vec<&Action> = prepared.plan.actions().iter().filter(has_edit).collect();
        let Prepared { observation, known, systems, .. } = &prepared;
        let records = &observation.records;
        prepared.edits =
            Edits::new(EditInputs { desired_state, records, members: &known.members, systems, memo: &memo }, &edited);

        if asks_health {
            let contents = Contents::of(&self.config, desired_state);
            let previewer = Previewer {
                config: &self.config,
                desired_state,
                contents: &contents,
                prepared: &prepared,
                agents: &agents,
                is_unattended,
                asks_hosts: is_complete,
            };
            let answers = Box::pin(previewer.ask_all()).await;
            for (node, answer) in answers {
                prepared.edits.set_answer(&node, answer);
            }
            prepared.warnings.splice(0..0, previews::warnings(&self.config, &prepared.edits));
            if previews::correct(&prepared.edits, &mut inputs.facts) {
                prepared.plan = muster_plan::plan(&inputs);
            }
        }
        prepared.facts = inputs.facts;
        Ok(prepared.with_joint_changes())
    }

    fn unreachable_hosts(&self, desired: &[DesiredNode], observation: &Observation) -> Vec<String> {
        let warning = |node: &NodeName| {
            let ways = ways_around(&observation.name, node, observation.machine(node)?)?;
            Some(format!("the host of {node} does not answer; {ways}"))
        };
        desired.iter().map(|node| &node.name).filter(|node| self.selects(node)).filter_map(warning).collect()
    }

    pub(crate) fn runs_from_memory(&self, observation: &Observation, node: &NodeName) -> bool {
        observation.machine(node).is_some_and(|machine| self.config.providers.diskless(&machine.id).is_some())
    }

    /// A run that selects only some nodes does not need the providers of the others to answer.
    async fn observe_for(&self, desired_state: &dyn DesiredState, policy: &Policy) -> Result<Observation, EngineError> {
        let cluster = desired_state.cluster();
        let observation = match &policy.only {
            Some(only) => observe_available(&self.config, cluster).await?.for_nodes(only, &self.config.providers)?,
            None => observe(&self.config, cluster).await?,
        };
        if observation.cluster.as_ref().is_some_and(|record| record.removing) {
            return Err(EngineError::BeingRemoved { cluster: cluster.clone() });
        }
        Ok(observation)
    }

    /// Adds the images that have to be built to the plan.
    async fn add_images(&self, desired_state: &dyn DesiredState, desired: &[DesiredNode], planned: &mut Planned) {
        let actions = planned.plan.actions().iter();
        let made = actions.filter(|action| matches!(action.verb, Verb::Create | Verb::Replace));
        let made: BTreeSet<&NodeName> = made.map(|action| &action.node).collect();
        let nodes = desired.iter().filter(|node| made.contains(&node.name)).collect();
        planned.inputs.unbuilt = unbuilt(&self.config, desired_state, nodes).await;
        if !planned.inputs.unbuilt.is_empty() {
            planned.plan = muster_plan::plan(&planned.inputs);
        }
    }
}
