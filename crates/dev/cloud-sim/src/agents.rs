//! Agents that accept every order, for tests that are about machines.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use async_trait::async_trait;
use futures_util::stream;
use muster_api::{ApplyEvent, ApplyRequest, Check, CheckEvent, ConfigPhase, ConfigState, NodeFacts, StatusReply};
use muster_engine::{AgentLink, AgentLinks, LinkError, LinkStream, RunEvent, RunInput};
use muster_types::{ClusterName, Generation, NodeName, Redacted, Timestamp};
use parking_lot::Mutex;

#[derive(Clone, Default)]
pub(crate) struct Agents {
    /// The hash of the configuration at each address.
    applied: Arc<Mutex<BTreeMap<IpAddr, String>>>,
    /// The node of each order that may have changed something.
    pub(crate) ordered: Arc<Mutex<Vec<NodeName>>>,
}

struct Link {
    agents: Agents,
    node: NodeName,
    address: IpAddr,
}

impl AgentLinks for Agents {
    fn node(&self, name: &NodeName, address: IpAddr) -> Arc<dyn AgentLink> {
        Arc::new(Link { agents: self.clone(), node: name.clone(), address })
    }
}

#[async_trait]
impl AgentLink for Link {
    async fn status(&self) -> Result<StatusReply, LinkError> {
        let applied = self.agents.applied.lock().get(&self.address).cloned();
        Ok(StatusReply {
            node: self.node.clone(),
            config: applied.map(|hash| ConfigState { hash, phase: ConfigPhase::Done, steps: Vec::new() }),
            enrolled: true,
            cluster: ClusterName::new("demo").unwrap(),
            version: muster_types::upgrade::RELEASE.to_owned(),
            protocol: muster_api::upgrade::PROTOCOL.to_owned(),
            boot_id: String::new(),
            booted_at: Timestamp::UNIX_EPOCH,
            certificate_not_after: None,
            generation: Generation::default(),
            token_reuses: 0,
            facts: NodeFacts::default(),
            membership: None,
            drifted: Vec::new(),
            used_at: None,
            health: None,
            remark: None,
            parts: BTreeMap::new(),
        })
    }

    async fn enrol(&self, _token: &Redacted<String>) -> Result<(), LinkError> {
        self.agents.ordered.lock().push(self.node.clone());
        Ok(())
    }

    async fn renew(&self) -> Result<(), LinkError> {
        Ok(())
    }

    async fn apply(&self, request: &ApplyRequest) -> Result<LinkStream<ApplyEvent>, LinkError> {
        self.agents.ordered.lock().push(self.node.clone());
        let hash = request.hash.clone();
        self.agents.applied.lock().insert(self.address, hash.clone());
        Ok(Box::pin(stream::iter([Ok(ApplyEvent::Finished { hash, phase: ConfigPhase::Done, changed: 0, total: 0 })])))
    }

    async fn checks(&self, _checks: &[Check]) -> Result<LinkStream<CheckEvent>, LinkError> {
        Ok(Box::pin(stream::empty()))
    }

    async fn run(&self, _command: &str, _: RunInput<'_>) -> Result<LinkStream<RunEvent>, LinkError> {
        self.agents.ordered.lock().push(self.node.clone());
        Ok(Box::pin(stream::iter([Ok(RunEvent::Ended { code: 0 })])))
    }

    async fn ping(&self) -> Result<(), LinkError> {
        Ok(())
    }
}
