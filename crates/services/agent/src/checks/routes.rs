//! The part of the agent that runs health checks for the owner, and reports their last results in the status.

use std::sync::Arc;

use async_trait::async_trait;
use axum::Extension;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use muster_api::{Check, CheckKind, StatusReply};

use super::LastHealth;
use super::attempt::Target;
use crate::apply::Applier;
use crate::node::Node;
use crate::parts::{Parts, StatusPart, When};
use crate::routes::reply::{Payload, Refusal, lines};
use crate::routes::request::generation;
use crate::serve::Caller;

const CHECKS_BYTES_MAX: usize = 256 * 1024;
const CHECKS_MAX: usize = 256;

#[derive(Clone)]
struct Checks {
    applier: Applier,
    last: Arc<LastHealth>,
}

pub(crate) fn add(parts: &mut Parts, applier: &Applier) {
    let last = Arc::new(LastHealth::new(parts.node.memory_kills.clone()));
    let checks = Checks { applier: applier.clone(), last };
    parts.status(checks.clone());
    parts.routes(When::Enrolled, checks).post("/checks", run);
}

#[async_trait]
impl StatusPart for Checks {
    async fn fill(&self, status: &mut StatusReply, _drift: bool) {
        status.health = self.last.report();
    }
}

async fn run(
    State(state): State<Checks>,
    Extension(node): Extension<Arc<Node>>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    Payload(mut checks): Payload<Vec<Check>, CHECKS_BYTES_MAX>,
) -> Result<Response, Refusal> {
    if checks.len() > CHECKS_MAX {
        let message = format!("the request has {} checks; the limit is {CHECKS_MAX}", checks.len());
        return Err(Refusal::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", message));
    }
    if let Some(generation) = generation(&headers)? {
        // An empty list announces a takeover. Checks may come from the plan of an old copy of the state, whose
        // generation grows with each attempt, and must not lock the owner out.
        let checked = if checks.is_empty() {
            state.applier.check_generation(generation)
        } else {
            state.applier.check(generation)
        };
        checked.map_err(|refused| Refusal::from(&refused))?;
    }
    // A newer release of a built-in recipe may have a unit that the node only gets with the next `up`.
    for check in &mut checks {
        if matches!(&check.kind, CheckKind::Unit { name } if state.applier.is_configured_without(name)) {
            check.kind = CheckKind::Agent;
        }
    }
    let units =
        checks.iter().filter_map(|check| if let CheckKind::Unit { name } = &check.kind { Some(name) } else { None });
    let resting_units = units.flat_map(|name| state.applier.resting_units(name)).collect();
    // The address that the operator has reached belongs to this node, whatever host name the machine has.
    let target = Target { address: caller.local.ip(), resting_units };
    let events = super::run(checks, target, &node.supervisor, &state.last);
    Ok(lines(events, node.limits.heartbeat))
}
