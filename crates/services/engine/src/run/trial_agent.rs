//! Sends the orders of a trial to a node's agent.

use std::net::IpAddr;
use std::time::Duration;

use muster_api::{TRIAL, TrialOrder, TrialRequest, TrialStage};
use muster_spec::DEFAULT_TIMEOUT;
use muster_stdx::Backoff;
use muster_types::{Generation, NodeName};
use tokio::time::Instant;

use crate::agents::link::{AgentLink, LinkError};
use crate::config::EngineConfig;

/// A firewall that drops packets gives no answer at all.
pub(crate) const ANSWER_LIMIT: Duration = Duration::from_secs(20);

#[derive(Clone, Copy)]
pub(crate) struct TrialAgent<'a> {
    pub(crate) config: &'a EngineConfig,
    pub(crate) generation: Generation,
    pub(crate) node: &'a NodeName,
    pub(crate) address: IpAddr,
}

impl TrialAgent<'_> {
    /// Opens a new connection, unless the trial has ended.
    pub(crate) async fn order(self, order: TrialOrder) -> Result<TrialStage, LinkError> {
        if !matches!(order, TrialOrder::Close) {
            self.config.links.disconnect(self.node);
        }
        let changes_node = matches!(order, TrialOrder::Revert | TrialOrder::Restrict);
        let answer = self.order_over(&*self.config.links.node(self.node, self.address), order).await;
        if changes_node {
            // The checks that follow must not use a connection from before that change.
            self.config.links.disconnect(self.node);
        }
        answer
    }

    pub(crate) async fn order_over(
        self,
        link: &(dyn AgentLink + 'static),
        order: TrialOrder,
    ) -> Result<TrialStage, LinkError> {
        let request = TrialRequest { generation: self.generation, order };
        let answer = tokio::time::timeout(ANSWER_LIMIT, link.ask(&TRIAL, &request)).await;
        answer.unwrap_or_else(|_| Err(LinkError::Unreachable { reason: "no answer".to_owned() }))
    }

    /// Repeats the order while the node reverts, and until it has been silent for so long.
    pub(crate) async fn insist(self, order: TrialOrder, silence_max: Duration) -> Result<TrialStage, LinkError> {
        let mut backoff = Backoff::from_millis(100, 2000).until(Instant::now() + DEFAULT_TIMEOUT + silence_max);
        let mut heard_at = Instant::now();
        loop {
            let answer = self.order(order.clone()).await;
            match &answer {
                Ok(TrialStage::Reverting) => heard_at = Instant::now(),
                // An agent ignores orders during a revert, and may answer with the result of that.
                Ok(TrialStage::Reverted | TrialStage::Refused(_) | TrialStage::Failed(_))
                    if matches!(order, TrialOrder::Begin(_)) => {}
                Err(error) if error.is_temporary() && heard_at.elapsed() < silence_max => {}
                _ => return answer,
            }
            if !backoff.wait().await {
                return answer;
            }
        }
    }
}
