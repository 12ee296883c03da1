//! The part of the agent that configures the node: applies documents, and shows the output of their steps.

use std::fmt::Display;
use std::sync::Arc;

use async_trait::async_trait;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::Response;
use axum::{Extension, Json};
use muster_api::access::{
    CLOSE_SESSIONS, Credentials, END_ACCESS, ENDED_ACCESS, EndAccess, FIND_ACCESS, FoundAccess, KeySearch, LIST_KEYS,
    NodeEndings, NodeKeys, Session,
};
use muster_api::content::{BODY_BYTES_MAX, MISSING_CONTENT, Missing, MissingRequest, PUT_CONTENT, Piece};
use muster_api::lineage::{BEGIN_RUN, BeginRun, LAST_RUN_PART, LastRun};
use muster_api::{
    ACCEPT_CHANGES, ApplyRequest, CHANGE_KEPT, DOCUMENT_BYTES_MAX, FAILING_TESTS, HAS_LOST_SUDO, KEPT_PART, Kept,
    KeptRequest, OBSERVE, ObserveRequest, Observed, PREVIEW, Preview, PreviewRequest, REVOKE, REVOKED_PART,
    RevokeRequest, Revoked, SETTLE_SHARED, SharedRequest, StatusReply, TOUCHED_UNITS, TRIAL, TouchedUnits,
    TrialRequest, TrialStage,
};
use muster_stdx::chain;
use serde::Deserialize;

use super::Shared;
use super::steps::content::ContentError;
use super::{Applier, ApplierConfig, ApplyError, ApplyRefusal};
use crate::AgentError;
use crate::node::Node;
use crate::parts::{Parts, StatusPart, When};
use crate::routes::reply::{Payload, RawPayload, Refusal, lines};

/// JSON escapes line breaks and quotes with two bytes each.
const CONFIG_BYTES_MAX: usize = DOCUMENT_BYTES_MAX * 2;
/// A preview also has manifests, in base64.
const PREVIEW_BYTES_MAX: usize = CONFIG_BYTES_MAX + (128 << 20);
const LOG_LINES_MAX: usize = 100_000;
const LOG_LINES_DEFAULT: usize = 1000;

/// Returns the applier, which also knows the newest generation that the node has obeyed.
pub(crate) fn add(parts: &mut Parts) -> Result<Applier, AgentError> {
    let node = &parts.node;
    let config = ApplierConfig {
        state_dir: node.state_dir.clone(),
        root: node.root.clone(),
        node: node.name.clone(),
        boot_id: node.boot.id.clone(),
        rebooted_from_inside: node.rebooted_from_inside,
        memory_kills: node.memory_kills.clone(),
    };
    let applier = Applier::open(config, node.supervisor.clone()).map_err(|source| AgentError::Applier { source })?;
    parts.status(ConfigStatus { applier: applier.clone(), node: Arc::clone(&parts.node), comparing: Arc::default() });
    parts
        .routes(When::Enrolled, applier.clone())
        .post("/config", configure)
        .post(BEGIN_RUN.path, begin_run)
        .post(MISSING_CONTENT.path, missing_content)
        .post(PUT_CONTENT.path, put_content)
        .post(PREVIEW.path, preview)
        .get(FAILING_TESTS.path, failing_tests)
        .post(OBSERVE.path, observe)
        .post(ACCEPT_CHANGES.path, accept_changes)
        .post(CHANGE_KEPT.path, change_kept)
        .post(SETTLE_SHARED.path, settle_shared)
        .post(REVOKE.path, revoke)
        .post(FIND_ACCESS.path, find_access)
        .post(LIST_KEYS.path, list_keys)
        .post(CLOSE_SESSIONS.path, close_sessions)
        .get(ENDED_ACCESS.path, ended_access)
        .post(END_ACCESS.path, end_access)
        .post(TRIAL.path, order_trial)
        .get(TOUCHED_UNITS.path, touched_units)
        .get(HAS_LOST_SUDO.path, has_lost_sudo)
        .get("/logs", logs);
    super::steps::data::routes::add(parts, &applier);
    super::request::unmanaged::add(parts, &applier);
    super::steps::kinds::software::package_route::routes::add(parts, &applier.shared.machine.package_route);
    Ok(applier)
}

struct ConfigStatus {
    applier: Applier,
    node: Arc<Node>,
    /// Held by the thread that looks for drift. A hung mount then takes one thread, and not another with each request.
    comparing: Arc<tokio::sync::Mutex<()>>,
}

#[async_trait]
impl StatusPart for ConfigStatus {
    async fn fill(&self, status: &mut StatusReply, drift: bool) {
        if drift {
            let turn = Arc::clone(&self.comparing).lock_owned().await;
            let compare = move |shared: &Shared| {
                let _turn = turn;
                shared.drifted()
            };
            status.drifted = self.applier.drifted_among(compare).await;
        }
        if self.applier.is_busy() {
            self.node.usage.touch();
        }
        status.generation = self.applier.generation();
        status.config = self.applier.reported_state();
        if let Some(is_protected) = self.applier.is_protected() {
            status.parts.insert(StatusReply::PROTECTED.to_owned(), is_protected.into());
        }
        status.parts.extend(self.applier.revoked().map(|hash| (REVOKED_PART.to_owned(), hash)));
        status.parts.extend(self.applier.last_run().map(|run| (LAST_RUN_PART.to_owned(), serde_json::json!(run))));
        let kept = self.applier.kept();
        if !kept.is_empty() {
            status.parts.insert(KEPT_PART.to_owned(), serde_json::json!(kept));
        }
    }
}

async fn configure(
    State(applier): State<Applier>,
    Extension(node): Extension<Arc<Node>>,
    Payload(request): Payload<ApplyRequest, CONFIG_BYTES_MAX>,
) -> Result<Response, Refusal> {
    if request.document.len() > DOCUMENT_BYTES_MAX {
        let message = format!("the document is longer than {} MiB", DOCUMENT_BYTES_MAX >> 20);
        return Err(Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", message)
            .hint("let the nodes download large files instead of including them in the document"));
    }
    node.usage.touch();
    let events = applier.apply(request).await.map_err(|refused| Refusal::from(&refused))?;
    Ok(lines(events, node.limits.heartbeat))
}

async fn begin_run(
    State(applier): State<Applier>,
    Payload(request): Payload<BeginRun, DOCUMENT_BYTES_MAX>,
) -> Result<Json<Option<LastRun>>, Refusal> {
    match applier.begin_run(&request).await {
        Ok(()) => Ok(Json(None)),
        Err(ApplyRefusal::UnknownRun(run)) => Ok(Json(Some(run))),
        Err(refused) => Err(Refusal::from(&refused)),
    }
}

async fn missing_content(
    State(applier): State<Applier>,
    Payload(request): Payload<MissingRequest, DOCUMENT_BYTES_MAX>,
) -> Result<Json<Missing>, Refusal> {
    applier.missing_content(request).await.map(Json).map_err(|error| Refusal::from(&error))
}

async fn put_content(
    State(applier): State<Applier>,
    Extension(node): Extension<Arc<Node>>,
    RawPayload(body): RawPayload<BODY_BYTES_MAX>,
) -> Result<Json<()>, Refusal> {
    let pieces = Piece::decode(&body)
        .map_err(|error| Refusal::new(StatusCode::BAD_REQUEST, "bad_request", error.to_string()))?;
    drop(body);
    node.usage.touch();
    applier.put_content(pieces).await.map(Json).map_err(|error| Refusal::from(&error))
}

async fn change_kept(
    State(applier): State<Applier>,
    Payload(request): Payload<KeptRequest, DOCUMENT_BYTES_MAX>,
) -> Result<Json<Vec<Kept>>, Refusal> {
    applier.change_kept(request).await.map(Json).map_err(|refused| Refusal::from(&refused))
}

async fn settle_shared(
    State(applier): State<Applier>,
    Payload(request): Payload<SharedRequest, DOCUMENT_BYTES_MAX>,
) -> Result<Json<()>, Refusal> {
    applier.settle_shared(request).await.map(Json).map_err(|refused| Refusal::from(&refused))
}

async fn revoke(
    State(applier): State<Applier>,
    Payload(request): Payload<RevokeRequest, CONFIG_BYTES_MAX>,
) -> Result<Json<Revoked>, Refusal> {
    applier.revoke(request).await.map(Json).map_err(|refused| Refusal::from(&refused))
}

async fn find_access(
    State(applier): State<Applier>,
    Payload(person): Payload<Credentials, DOCUMENT_BYTES_MAX>,
) -> Result<Json<FoundAccess>, Refusal> {
    applier.find_access(person).await.map(Json).map_err(|refused| Refusal::from(&refused))
}

async fn list_keys(
    State(applier): State<Applier>,
    Payload(search): Payload<KeySearch, DOCUMENT_BYTES_MAX>,
) -> Result<Json<NodeKeys>, Refusal> {
    applier.list_keys(search).await.map(Json).map_err(|refused| Refusal::from(&refused))
}

async fn close_sessions(
    State(applier): State<Applier>,
    Payload(person): Payload<Credentials, DOCUMENT_BYTES_MAX>,
) -> Result<Json<Vec<Session>>, Refusal> {
    applier.close_sessions(person).await.map(Json).map_err(|refused| Refusal::from(&refused))
}

async fn ended_access(State(applier): State<Applier>) -> Json<NodeEndings> {
    Json(applier.endings())
}

async fn end_access(
    State(applier): State<Applier>,
    Payload(order): Payload<EndAccess, DOCUMENT_BYTES_MAX>,
) -> Result<Json<NodeEndings>, Refusal> {
    applier.end_access(order).await.map(Json).map_err(|refused| Refusal::from(&refused))
}

async fn order_trial(
    State(applier): State<Applier>,
    Payload(request): Payload<TrialRequest, CONFIG_BYTES_MAX>,
) -> Result<Json<TrialStage>, Refusal> {
    applier.order_trial(request).await.map(Json).map_err(|refused| Refusal::from(&refused))
}

async fn touched_units(State(applier): State<Applier>) -> Result<Json<TouchedUnits>, Refusal> {
    let units = applier.shared.on_thread(Shared::touched_units).await;
    units.map(Json).map_err(|error| Refusal::from(&ApplyRefusal::Journal(error)))
}

async fn has_lost_sudo(State(applier): State<Applier>) -> Result<Json<bool>, Refusal> {
    let has_lost = applier.shared.on_thread(Shared::has_lost_sudo).await;
    has_lost.map(Json).map_err(|error| Refusal::from(&ApplyRefusal::Journal(error)))
}

async fn accept_changes(
    State(applier): State<Applier>,
    Payload(generation): Payload<muster_types::Generation, CONFIG_BYTES_MAX>,
) -> Result<Json<()>, Refusal> {
    applier.accept_changes(generation).await.map(Json).map_err(|refused| Refusal::from(&refused))
}

async fn failing_tests(State(applier): State<Applier>) -> Json<Vec<String>> {
    Json(applier.drifted_among(Shared::failing_tests).await)
}

async fn observe(
    State(applier): State<Applier>,
    Payload(request): Payload<ObserveRequest, PREVIEW_BYTES_MAX>,
) -> Result<Json<Observed>, Refusal> {
    applier.observe(request).await.map(Json).map_err(|refused| Refusal::from(&refused))
}

async fn preview(
    State(applier): State<Applier>,
    Payload(request): Payload<PreviewRequest, PREVIEW_BYTES_MAX>,
) -> Result<Json<Preview>, Refusal> {
    applier.preview(request).await.map(Json).map_err(|refused| Refusal::from(&refused))
}

#[derive(Debug, Deserialize)]
struct LogQuery {
    lines: Option<usize>,
    step: Option<String>,
    #[serde(default)]
    follow: bool,
}

async fn logs(
    State(applier): State<Applier>,
    Extension(node): Extension<Arc<Node>>,
    query: Result<Query<LogQuery>, QueryRejection>,
) -> Result<Response, Refusal> {
    let bad = |error: &dyn Display| Refusal::new(StatusCode::BAD_REQUEST, "bad_request", error.to_string());
    let Query(query) = query.map_err(|error| bad(&error))?;
    let count = query.lines.unwrap_or(LOG_LINES_DEFAULT).min(LOG_LINES_MAX);
    let events = applier.logs(count, query.step, query.follow).await.map_err(|error| log_refusal(&error))?;
    Ok(lines(events, node.limits.heartbeat))
}

impl From<&ApplyRefusal> for Refusal {
    fn from(refused: &ApplyRefusal) -> Self {
        let status = StatusCode::from_u16(refused.status()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        Self::new(status, refused.code(), chain(refused)).hint(refused.hint())
    }
}

impl From<&ContentError> for Refusal {
    fn from(error: &ContentError) -> Self {
        let (status, code, hint) = match error {
            ContentError::NoRoom { .. } => (
                StatusCode::CONFLICT,
                "no_room",
                "make room there: the node keeps each file in /var/lib/muster, in addition to its installed copy",
            ),
            ContentError::Gap => (StatusCode::SERVICE_UNAVAILABLE, "content_gap", "send the file from its beginning"),
            ContentError::Mismatch => {
                (StatusCode::BAD_REQUEST, "bad_content", "run the command again, which sends the file anew")
            }
            ContentError::Disk(_) => {
                (StatusCode::INTERNAL_SERVER_ERROR, "content", "`muster status` shows the faults of the node's disks")
            }
        };
        Self::new(status, code, chain(error)).hint(hint)
    }
}

fn log_refusal(error: &ApplyError) -> Refusal {
    match error {
        ApplyError::NoStep { .. } => {
            Refusal::new(StatusCode::NOT_FOUND, "no_step", chain(error)).hint("omit the step to see all lines")
        }
        ApplyError::Open { .. } | ApplyError::Migration(_) => {
            Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, "logs", chain(error)).hint("check the disk of the node")
        }
    }
}
