//! Lets the active controller of a shared state continue the operations of a machine that has failed.
//!
//! Only a request that describes a result can be repeated without harm, and only while nobody else has changed its cluster.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use muster_api::{EventBody, OrderingProcess, Role};
use muster_app::error::Failure;
use muster_client::operation::{EventKind, OperationEvent, OperationState};
use muster_client::request::{AnyRequest, Confirm, Options};
use muster_cluster::context::Context;
use muster_cluster::state::{outdated, rollback};
use muster_cluster::store::controller_dir::HOLDER;
use muster_server::{Caller, Controller};
use serde::{Deserialize, Serialize};

use super::launch::Launch;
use super::routes::Operations;
use super::store::{Process, Record, Takeover};

const INTERVAL: Duration = Duration::from_secs(1);
/// Larger requests are not kept.
const REQUEST_BYTES_MAX: usize = 8 << 20;
/// A cluster with more events than these since the operation has begun is left to people.
const EVENTS_MAX: usize = 20_000;

/// Kept until the operation has ended.
#[derive(Serialize, Deserialize)]
struct SavedRequest {
    role: Role,
    request: AnyRequest,
    options: Options,
}

/// The request as a document, if another machine can repeat it.
pub(super) fn saved_request(launch: &Launch) -> Option<Vec<u8>> {
    let Launch { caller, request, options, .. } = launch;
    let is_repeatable = match request {
        // A second replacement or restore would discard what the node has written since the first.
        AnyRequest::Up(up) => up.source.replace.is_none() && up.source.restore.is_empty() && !up.source.new_repository,
        // Without a number, a second rollback could go further back.
        AnyRequest::Rollback(rollback) => rollback.version.is_some(),
        AnyRequest::Scale(_) | AnyRequest::Start(_) | AnyRequest::Stop(_) | AnyRequest::Down(_) => true,
        _ => false,
    };
    if !is_repeatable || !launch.is_confined() {
        return None;
    }
    let saved = SavedRequest { role: caller.role, request: request.clone(), options: options.clone() };
    serde_json::to_vec(&saved).ok().filter(|text| text.len() <= REQUEST_BYTES_MAX)
}

impl SavedRequest {
    /// The rest of a reviewed plan has another hash. It may also remove more, so consent that was given for that hash ends.
    fn for_the_rest(mut self) -> Self {
        let apply = match &mut self.request {
            AnyRequest::Up(up) => &mut up.apply,
            AnyRequest::Rollback(rollback) => &mut rollback.apply,
            AnyRequest::Scale(scale) => &mut scale.apply,
            AnyRequest::Start(start) => &mut start.apply,
            _ => return self,
        };
        if apply.expect_plan.take().is_some() && self.options.confirm == Confirm::Yes {
            self.options.confirm = Confirm::Refuse;
        }
        self
    }
}

pub(crate) fn add(controller: &mut Controller, operations: Arc<Operations>) {
    controller.service("operations of other machines", |token| async move {
        while token.run_until_cancelled(tokio::time::sleep(INTERVAL)).await.is_some() {
            for id in operations.store.ids_with_requests().unwrap_or_default() {
                if let Err(failure) = take_over(&operations, &id).await {
                    tracing::debug!(operation = id, "cannot continue an operation: {}", failure.message());
                }
            }
        }
        Ok::<(), Infallible>(())
    });
}

async fn take_over(operations: &Operations, id: &str) -> Result<(), Failure> {
    let Operations { store, context, examine, .. } = operations;
    let Some(record) = store.get(id)?.filter(|record| store.takeover(record) == Takeover::Due) else { return Ok(()) };
    let Some(saved) = store.request::<SavedRequest>(id)? else { return Ok(()) };
    let SavedRequest { role, request, options } = if record.has_begun { saved.for_the_rest() } else { saved };
    let requirements = examine(&request).ok();
    let (Some(requirements), true) = (requirements, is_undisturbed(&record, context).await?) else {
        return Ok(store.change(id, Record::interrupt).map(drop)?);
    };
    let caller = Caller { name: record.operation.by.clone(), role, uid: None };
    // It is tried again when one of the caller's operations has ended.
    let Ok(place) = operations.take_place(&caller) else { return Ok(()) };
    let own = Process::own()?;
    let taken = store.change(id, |found| {
        if found.process == record.process {
            (found.process, found.is_taken_over) = (own.clone(), true);
            (found.operation.state, found.operation.question) = (OperationState::Running, None);
        }
    })?;
    let Some(taken) = taken.filter(|taken| taken.process == own) else { return Ok(()) };
    let mut notice = OperationEvent::new(
        EventKind::Notice,
        "The machine of this operation has failed. Another controller continues it.",
    );
    if let Ok(last) = store.last_event(id) {
        notice.number = last + 1;
        store.add_events(id, &[notice]).ok();
    }
    // A start that fails is stored as the result of the operation.
    operations.launch(Launch { caller, request, options, requirements }, taken.operation, place).ok();
    Ok(())
}

/// Whether the state is current, and only the operation and the controller have worked on its cluster since it has begun.
async fn is_undisturbed(record: &Record, context: &Context) -> Result<bool, Failure> {
    let (store, Some(cluster)) = (context.store()?, &record.operation.cluster) else { return Ok(true) };
    rollback::check(&*store, context).await?;
    let events = store.events(cluster, EVENTS_MAX).await?;
    let recent = || events.iter().filter(|event| event.at >= record.operation.created_at);
    let is_ours = |process: OrderingProcess| process.pid == record.process.pid() || process.command == HOLDER;
    let is_of_others =
        |body: &EventBody| matches!(body, EventBody::Ordered { .. }) && !body.ordering_process().is_some_and(is_ours);
    Ok(!outdated::is_set(&context.pki(cluster))?
        && recent().count() < EVENTS_MAX
        && !recent().any(|event| is_of_others(&event.body)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn consent_for_a_reviewed_plan_does_not_cover_its_rest() {
        for (hash, given, left) in [
            (Some("1f"), Confirm::Yes, Confirm::Refuse),
            (Some("1f"), Confirm::Ask, Confirm::Ask),
            (None, Confirm::Yes, Confirm::Yes),
        ] {
            let start = serde_json::from_value(json!({ "cluster": "demo", "apply": { "expect_plan": hash } })).unwrap();
            let mut options = Options::default();
            options.confirm = given;
            let rest = SavedRequest { role: Role::Admin, request: AnyRequest::Start(start), options }.for_the_rest();
            assert!(matches!(rest.request, AnyRequest::Start(start) if start.apply.expect_plan.is_none()));
            assert_eq!(rest.options.confirm, left);
        }
    }
}
