//! A placeholder for the agents of a cluster whose keys are missing. All requests fail.

use std::net::IpAddr;
use std::sync::Arc;

use async_trait::async_trait;
use muster_api::{ApplyEvent, ApplyRequest, Check, CheckEvent, StatusReply};
use muster_engine::{AgentLink, AgentLinks, LinkError, LinkStream, RunEvent, RunInput};
use muster_types::{NodeName, Redacted};

pub(crate) struct NoAgents;

impl AgentLinks for NoAgents {
    fn node(&self, _: &NodeName, _: IpAddr) -> Arc<dyn AgentLink> {
        Arc::new(Self)
    }
}

fn none<T>() -> Result<T, LinkError> {
    Err(LinkError::Unreachable {
        reason: "the keys of the cluster are missing; `muster state restore` restores them".to_owned(),
    })
}

#[async_trait]
impl AgentLink for NoAgents {
    async fn status(&self) -> Result<StatusReply, LinkError> {
        none()
    }

    async fn enrol(&self, _: &Redacted<String>) -> Result<(), LinkError> {
        none()
    }

    async fn renew(&self) -> Result<(), LinkError> {
        none()
    }

    async fn apply(&self, _: &ApplyRequest) -> Result<LinkStream<ApplyEvent>, LinkError> {
        none()
    }

    async fn checks(&self, _: &[Check]) -> Result<LinkStream<CheckEvent>, LinkError> {
        none()
    }

    async fn run(&self, _: &str, _: RunInput<'_>) -> Result<LinkStream<RunEvent>, LinkError> {
        none()
    }

    async fn ping(&self) -> Result<(), LinkError> {
        none()
    }
}
