//! Logs every change that is requested from a provider: operation, machine and result. Reads are not logged.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use muster_api::EventBody;
use muster_provider::Machine;
use muster_stdx::chain;
use muster_types::{MachineId, NodeName};
use parking_lot::Mutex;

use crate::engine::events::Emitter;
use crate::providers::node_tag::node_of;
use crate::providers::{Call, CallLog};

/// The current run, if any; provider calls are logged to it.
pub(crate) type CurrentRun = Arc<Mutex<Option<Arc<Emitter>>>>;

pub(crate) struct AuditLog {
    pub(crate) voice: CurrentRun,
    /// The node of each machine that was seen.
    pub(crate) nodes: Mutex<BTreeMap<MachineId, NodeName>>,
}

#[async_trait]
impl CallLog for AuditLog {
    fn seen(&self, machine: &Machine) {
        let mut nodes = self.nodes.lock();
        nodes.insert(machine.id.clone(), node_of(machine));
    }

    async fn warned(&self, message: String) {
        let voice = self.voice.lock().clone();
        if let Some(voice) = voice {
            voice.emit(EventBody::Warning { node: None, message }).await;
        }
    }

    async fn called(&self, call: Call<'_>) {
        let voice = self.voice.lock().clone();
        let Some(voice) = voice else { return };
        let node = call.machine.and_then(|machine| self.nodes.lock().get(machine).cloned());
        let body = EventBody::Called {
            order: call.order.to_owned(),
            node,
            machine: call.machine.cloned(),
            error: call.error.map(|error| chain(error)),
            duration_ms: u64::try_from(call.took.as_millis()).unwrap_or(u64::MAX),
        };
        voice.emit(body).await;
    }
}
