//! The part of the agent that reports the node's data, and what other parts ask of it.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use axum::Json;
use axum::extract::State;
use muster_api::StatusReply;
use muster_api::data::{DATA_PART, DataReport, RESUME_DATA};
use muster_stdx::OnError;
use muster_types::shell::quote;

use super::guards::Guards;
use super::observer::DataObserver;
use crate::apply::{Applier, run_briefly};
use crate::parts::{Parts, StatusPart, When};

/// After this time, a status has the result of the last check.
const STATUS_WAIT: Duration = Duration::from_secs(1);
const ANSWER_WAIT: Duration = Duration::from_secs(8);

struct DataStatus(Arc<DataObserver>);

pub(in crate::apply) fn add(parts: &mut Parts, applier: &Applier) {
    let observer = &applier.shared.data;
    parts.status(DataStatus(Arc::clone(observer)));
    parts.routes(When::Enrolled, Arc::clone(observer)).post(RESUME_DATA.path, resume);
    let applier = applier.clone();
    parts.node.supervisor.spawn("watch data", OnError::Log, Arc::clone(observer).watch(move || applier.is_busy()));
}

async fn resume(State(observer): State<Arc<DataObserver>>) -> Json<DataReport> {
    observer.on_disks(ANSWER_WAIT, |observer| observer.start_waiting_units(&observer.check(|_| true))).await;
    Json(DataReport { identity: Some(observer.record().identity.clone()), ..observer.report() })
}

#[async_trait]
impl StatusPart for DataStatus {
    async fn fill(&self, status: &mut StatusReply, drift: bool) {
        let Self(observer) = self;
        if !observer.record().declared.is_empty() && !observer.is_hung() {
            let check = move |observer: &DataObserver| {
                if drift {
                    observer.check(|_| false);
                } else {
                    observer.check_if_changed();
                }
            };
            observer.on_disks(STATUS_WAIT, check).await;
        }
        let mut report = observer.report();
        let record = observer.record();
        if drift && record.is_complete {
            report.identity = Some(record.identity.clone());
            if !Guards::of(&observer.machine, &record, &observer.script).are_installed() {
                status.drifted.push(DATA_PART.to_owned());
            }
        }
        status.parts.insert(DATA_PART.to_owned(), serde_json::json!(report));
    }
}

impl Applier {
    /// The paths of the node's lasting data. Reads no disk.
    pub(crate) fn data_paths(&self) -> Vec<String> {
        self.shared.data.record().places().into_iter().map(|place| place.path).collect()
    }

    pub(crate) fn data_guard(&self) -> PathBuf {
        self.shared.data.script.clone()
    }

    /// Fails unless the data that a service of the cluster uses is present.
    pub(crate) async fn require_data(&self, service: &str) -> Result<(), String> {
        let script = &self.shared.data.script;
        if !script.exists() {
            return Ok(());
        }
        let command = format!("exec /bin/sh {} service {}", quote(&script.to_string_lossy()), quote(service));
        let checked = run_briefly(&command, tokio::time::Instant::now() + ANSWER_WAIT).await;
        checked.map_err(|reason| format!("the check of its data {reason}"))
    }
}
