//! The part of the agent that makes the node a member of the gossip, and answers operators' requests about it: members, events
//! and queries, keys, and metrics.

use std::sync::Arc;

use async_trait::async_trait;
use axum::extract::{Query, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Json};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_api::rotation::{GOSSIP_KEY, GossipKeyOrder};
use muster_api::{
    FORGET_NODES, InfoReply, JoinRequest, KeysReply, KeysRequest, MembersReply, OrderRequest, StatusReply, TagsRequest,
};
use muster_stdx::chain;
use serde::Deserialize;

use super::metrics::CONTENT_TYPE;
use super::{Member, Membership, MembershipError};
use crate::apply::Applier;
use crate::parts::{Parts, StatusPart, When};
use crate::routes::reply::{Payload, Refusal, lines};
use crate::routes::status::Status;
use crate::serve::Caller;

/// Size limit for a few keys, tags and addresses, or for a signed command.
const REQUEST_BYTES_MAX: usize = 64 * 1024;

pub(crate) fn add(parts: &mut Parts, applier: &Applier) {
    let membership = Membership::new(&parts.node, applier);
    let joined = membership.clone();
    parts.start(async move { joined.resume().await });
    parts.status(membership.clone());
    parts
        .routes(When::Enrolled, membership)
        .post("/join", join)
        .get("/members", members)
        .post(FORGET_NODES.path, forget)
        .get("/info", info)
        .post("/tags", tags)
        .post("/keys", keys)
        .post(GOSSIP_KEY.path, set_key)
        .post("/events", event)
        .post("/queries", query)
        .post("/reachability", reachability)
        .get("/monitor", monitor)
        .get("/metrics", metrics);
}

#[async_trait]
impl StatusPart for Membership {
    async fn fill(&self, status: &mut StatusReply, _drift: bool) {
        status.membership = Some(self.view().await);
    }
}

async fn join(
    State(membership): State<Membership>,
    Extension(caller): Extension<Caller>,
    Extension(status): Extension<Arc<Status>>,
    Payload(request): Payload<JoinRequest, REQUEST_BYTES_MAX>,
) -> Result<Json<StatusReply>, Refusal> {
    membership.0.applier.check(request.generation).map_err(|refused| Refusal::from(&refused))?;
    membership.join(request, caller.local.ip()).await?;
    Ok(Json(status.reply(false).await))
}

fn member(membership: &Membership) -> Result<Member, Refusal> {
    Ok(membership.member().ok_or(MembershipError::NotThere)?)
}

#[derive(Debug, Default, Deserialize)]
struct MembersQuery {
    rtt_from: Option<String>,
}

async fn members(
    State(membership): State<Membership>,
    Query(query): Query<MembersQuery>,
) -> Result<Json<MembersReply>, Refusal> {
    let members = member(&membership)?.members(query.rtt_from).await?;
    Ok(Json(MembersReply { node: membership.0.node.name.clone(), members }))
}

async fn info(State(membership): State<Membership>) -> Result<Json<InfoReply>, Refusal> {
    Ok(Json(InfoReply {
        node: membership.0.node.name.clone(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        gossip: member(&membership)?.figures().await?,
        tags: membership.tags(),
        handlers: membership.handlers(),
    }))
}

async fn tags(
    State(membership): State<Membership>,
    Payload(request): Payload<TagsRequest, REQUEST_BYTES_MAX>,
) -> Result<Response, Refusal> {
    Ok(Json(membership.set_tags(request).await?).into_response())
}

async fn keys(
    State(membership): State<Membership>,
    Payload(request): Payload<KeysRequest, REQUEST_BYTES_MAX>,
) -> Result<Json<KeysReply>, Refusal> {
    Ok(Json(member(&membership)?.keys(request).await?))
}

async fn set_key(
    State(membership): State<Membership>,
    Payload(order): Payload<GossipKeyOrder, REQUEST_BYTES_MAX>,
) -> Result<Json<()>, Refusal> {
    Ok(Json(membership.set_key(order).await?))
}

/// Sends the command to all members; each one decides whether to accept it.
async fn event(
    State(membership): State<Membership>,
    Payload(request): Payload<OrderRequest, REQUEST_BYTES_MAX>,
) -> Result<Json<()>, Refusal> {
    member(&membership)?.event(request.name, signed(&request.signed)?).await?;
    Ok(Json(()))
}

async fn query(
    State(membership): State<Membership>,
    Payload(request): Payload<OrderRequest, REQUEST_BYTES_MAX>,
) -> Result<Response, Refusal> {
    let signed = signed(&request.signed)?;
    let events =
        member(&membership)?.query(request.name, signed, request.timeout_ms, &membership.0.node.supervisor).await?;
    Ok(lines(events, membership.0.node.limits.heartbeat))
}

async fn reachability(State(membership): State<Membership>) -> Result<Response, Refusal> {
    Ok(lines(member(&membership)?.ping(&membership.0.node.supervisor).await?, membership.0.node.limits.heartbeat))
}

fn signed(text: &str) -> Result<Vec<u8>, Refusal> {
    let bad = |_| Refusal::new(StatusCode::BAD_REQUEST, "bad_request", "the signed command is not valid base64");
    STANDARD.decode(text).map_err(bad)
}

async fn monitor(State(membership): State<Membership>) -> Result<Response, Refusal> {
    member(&membership)?;
    Ok(lines(membership.watch(), membership.0.node.limits.heartbeat))
}

/// Returns metrics in the text format of Prometheus.
async fn metrics(State(membership): State<Membership>) -> Result<Response, Refusal> {
    Ok(([(header::CONTENT_TYPE, CONTENT_TYPE)], member(&membership)?.metrics().await?).into_response())
}

/// Makes the other members forget nodes whose machines are gone, so that they are not searched for and their names are
/// free.
async fn forget(
    State(membership): State<Membership>,
    Payload(nodes): Payload<Vec<String>, REQUEST_BYTES_MAX>,
) -> Result<Json<()>, Refusal> {
    member(&membership)?.forget(nodes).await?;
    Ok(Json(()))
}

impl From<MembershipError> for Refusal {
    fn from(error: MembershipError) -> Self {
        let (status, code, hint) = match &error {
            MembershipError::KeyText | MembershipError::Key(_) | MembershipError::Config(_) => {
                (StatusCode::BAD_REQUEST, "gossip_refused", "")
            }
            MembershipError::SignedCommand(_) => (
                StatusCode::PAYLOAD_TOO_LARGE,
                "too_large",
                "send less data, such as the name of something that the nodes can download",
            ),
            MembershipError::FileTag(_) => (StatusCode::CONFLICT, "file_tag", "change it there, then run `muster up`"),
            MembershipError::Bind(_) | MembershipError::Metrics(_) => {
                (StatusCode::CONFLICT, "gossip_port", "another program on the node uses this port")
            }
            MembershipError::Snapshot(_) => (
                StatusCode::INSUFFICIENT_STORAGE,
                "not_stored",
                "make sure that the disk of the node is writable and has free space, then try again",
            ),
            MembershipError::NotThere => (StatusCode::CONFLICT, "no_gossip", "run `muster up` to add it"),
            MembershipError::SeedsSilent | MembershipError::Ended => {
                (StatusCode::SERVICE_UNAVAILABLE, "busy", "try again")
            }
        };
        Self::new(status, code, chain(&error)).hint(hint)
    }
}
