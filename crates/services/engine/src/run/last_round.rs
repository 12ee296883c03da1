//! Executes a plan in two rounds, so that some nodes keep their machines until all others are ready.

use muster_plan::{Plan, Policy};
use muster_types::{NodeName, fold_names};
use tokio_util::sync::CancellationToken;

use crate::config::EngineConfig;
use crate::desired_state::DesiredState;
use crate::planning::PlanOptions;
use crate::planning::prepared::Prepared;
use crate::resources::orders::{Round, RoundOrders};
use crate::run::RunContext;
use crate::run::outcome::NodeOutcome;
use crate::run::results::Parts;
use crate::{Engine, EngineError, Refused, Rounds};

impl Engine {
    pub(super) async fn execute_in_rounds(
        &self,
        context: RunContext<'_>,
        desired_state: &dyn DesiredState,
        (prepared, (last, rounds)): (Prepared, (&[NodeName], &dyn Rounds)),
        token: &CancellationToken,
    ) -> Result<Parts, EngineError> {
        let Prepared { plan: approved, orders, requested, .. } = prepared;
        let policy = &self.config.policy;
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
            token.run_until_cancelled(rounds.prepare(last)).await
        } else {
            let hint = "repair them; the next `muster up` continues from here".to_owned();
            Some(Err(Refused { reason: "other nodes are not ready".to_owned(), hint }))
        };
        match prepared {
            None => parts.interrupted = true,
            Some(Err(Refused { reason, hint })) => {
                let nodes = fold_names(last.iter().map(NodeName::as_str));
                parts.leftovers.push(format!("the old machine of {nodes}: {reason}; {hint}"));
            }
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
