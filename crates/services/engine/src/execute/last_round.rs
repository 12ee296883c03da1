//! Executes a plan in two rounds, so that some nodes lose or get their machines only when all others are ready.

use muster_plan::{Plan, Policy, Verb};
use muster_types::{NodeName, Phase, fold};
use tokio_util::sync::CancellationToken;

use crate::config::EngineConfig;
use crate::desired_state::DesiredState;
use crate::execute::orders::{Round, RoundOrders};
use crate::execute::results::Parts;
use crate::planning::PlanOptions;
use crate::planning::handovers::Handovers;
use crate::planning::prepared::Prepared;
use crate::run::RunContext;
use crate::run::outcome::NodeOutcome;
use crate::{Engine, EngineError, Refused, Rounds};

/// The nodes that the first round leaves out.
pub(super) struct LastRound<'a> {
    /// Those that the caller has named, with what prepares them.
    named: Option<(&'a [NodeName], &'a dyn Rounds)>,
    /// Those that wait for a host which another node leaves.
    new: Vec<NodeName>,
}

impl<'a> LastRound<'a> {
    /// `None` if one round is enough.
    pub(super) fn of(
        config: &EngineConfig,
        prepared: &Prepared,
        named: Option<(&'a [NodeName], &'a dyn Rounds)>,
    ) -> Option<Self> {
        let named = named.filter(|(nodes, _)| !nodes.is_empty());
        let new = Handovers::of(config, prepared).waiting(prepared);
        (named.is_some() || !new.is_empty()).then_some(Self { named, new })
    }

    fn named_nodes(&self) -> &[NodeName] {
        self.named.map(|(nodes, _)| nodes).unwrap_or_default()
    }

    async fn prepare(&self) -> Result<(), Refused> {
        match self.named {
            Some((nodes, rounds)) => rounds.prepare(nodes).await,
            None => Ok(()),
        }
    }

    /// Adds the results of a round that does not take place.
    fn report(&self, Refused { reason, hint }: &Refused, parts: &mut Parts) {
        if let Some((nodes, _)) = self.named {
            parts.leftovers.push(format!("the old machine of {}: {reason}; {hint}", fold(nodes)));
        }
        for node in parts.nodes.iter_mut().filter(|node| self.new.contains(&node.name)) {
            (node.verb, node.phase) = (Verb::Create, Phase::Planned);
            node.reason = format!("not created: {reason}");
            node.hint.clone_from(hint);
        }
    }
}

impl Engine {
    pub(super) async fn execute_in_rounds(
        &self,
        context: RunContext<'_>,
        desired_state: &dyn DesiredState,
        (prepared, last_round): (Prepared, LastRound<'_>),
        token: &CancellationToken,
    ) -> Result<Parts, EngineError> {
        let Prepared { plan: approved, orders, requested, .. } = prepared;
        let policy = &self.config.policy;
        let last = &[last_round.named_nodes(), &last_round.new].concat();
        let (replaced_last, replaced_first) = policy.replace.iter().cloned().partition(|node| last.contains(node));
        let others = approved.actions().iter().map(|action| &action.node);
        let others = others.filter(|node| policy.asks_for(node) && !last.contains(node)).cloned().collect();
        let config = EngineConfig {
            policy: Policy { only: Some(others), replace: replaced_first, ..policy.clone() },
            ..self.config.clone()
        };
        let options = PlanOptions::new(config.policy.clone(), &requested);
        let first = Box::pin(self.prepare_round(desired_state, options, &approved)).await?;
        let narrowed = RunContext { config: &config, ..context };
        let due = RoundOrders { all: &orders, round: Round::Without(last) };
        let mut parts = Box::pin(self.execute_until_true(narrowed, desired_state, first, due, token)).await?;
        if parts.interrupted {
            return Ok(parts);
        }
        let is_ready = |node: &NodeOutcome| node.is_as_asked() || !config.policy.asks_for(&node.name);
        let prepared = if parts.leftovers.is_empty() && parts.nodes.iter().all(is_ready) {
            token.run_until_cancelled(last_round.prepare()).await
        } else {
            let hint = "repair them; the next `muster up` continues from here".to_owned();
            Some(Err(Refused { reason: "other nodes are not ready".to_owned(), hint }))
        };
        match prepared {
            None => parts.interrupted = true,
            Some(Err(refused)) => last_round.report(&refused, &mut parts),
            Some(Ok(())) => {
                let options = PlanOptions::new(Policy { replace: replaced_last, ..policy.clone() }, &requested);
                let rest = Box::pin(self.prepare_round(desired_state, options, &approved)).await?;
                let due = RoundOrders { all: &orders, round: Round::Last(last) };
                parts = parts
                    .followed_by(Box::pin(self.execute_until_true(context, desired_state, rest, due, token)).await?);
            }
        }
        Ok(parts)
    }

    /// Plans the nodes of one round. It may do only what was approved.
    async fn prepare_round(
        &self,
        desired_state: &dyn DesiredState,
        options: PlanOptions<'_>,
        approved: &Plan,
    ) -> Result<Prepared, EngineError> {
        let round = self.prepare_by(desired_state, PlanOptions { asks_health: true, ..options }).await?;
        let beyond = round.plan.destroys_beyond(approved);
        let actions: Vec<String> =
            beyond.iter().map(|action| format!("{} {}", action.verb.as_str(), action.node)).collect();
        if !actions.is_empty() {
            return Err(EngineError::PlanChanged { actions });
        }
        Ok(Prepared { plan: round.plan.with_changes(approved.changes().to_vec()), ..round })
    }
}
