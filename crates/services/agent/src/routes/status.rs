//! Reports the status of the node. Each part of the agent fills in its own fields.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::Query;
use axum::extract::rejection::QueryRejection;
use axum::{Extension, Json};
use muster_api::StatusReply;
use muster_types::Generation;

use crate::node::Node;
use crate::parts::{Parts, StatusPart, When};

pub(crate) struct Status {
    pub(crate) node: Arc<Node>,
    pub(crate) parts: Vec<Box<dyn StatusPart>>,
}

#[derive(Debug, Default, serde::Deserialize)]
struct StatusQuery {
    #[serde(default)]
    drift: bool,
}

pub(crate) fn add(parts: &mut Parts) {
    parts.routes(When::Always, ()).get("/v1/status", status);
}

async fn status(
    Extension(status): Extension<Arc<Status>>,
    query: Result<Query<StatusQuery>, QueryRejection>,
) -> Json<StatusReply> {
    Json(status.reply(query.is_ok_and(|Query(query)| query.drift)).await)
}

impl Status {
    /// `drift`: whether to compare the applied configuration with the actual state.
    pub(crate) async fn reply(&self, drift: bool) -> StatusReply {
        let node = &self.node;
        let summary = node.identity.summary();
        let mut status = StatusReply {
            version: muster_types::upgrade::RELEASE.to_owned(),
            protocol: muster_api::upgrade::PROTOCOL.to_owned(),
            cluster: node.cluster.clone(),
            node: node.name.clone(),
            boot_id: node.boot.id.clone(),
            booted_at: node.boot.at,
            enrolled: summary.enrolled,
            certificate_not_after: summary.not_after,
            generation: Generation::default(),
            config: None,
            token_reuses: summary.token_reuses,
            facts: node.facts.current(),
            drifted: Vec::new(),
            membership: None,
            used_at: None,
            health: None,
            remark: None,
            parts: BTreeMap::new(),
        };
        for part in &self.parts {
            part.fill(&mut status, drift).await;
        }
        // Parts that are working have reported it by now.
        status.used_at = Some(node.usage.used_at());
        status
    }
}
