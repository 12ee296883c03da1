//! Sends a test to each target of a cluster, for `muster notify test`.

use futures_util::future::join_all;
use muster_app::document::{Document, VERSION, Version};
use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::open::cluster_file::selected_record;
use muster_cluster::resources::notify::stored::{self, Setting};
use muster_cluster::resources::notify::warn_without_controller;
use muster_types::{ClusterName, Timestamp};
use schemars::JsonSchema;
use serde::Serialize;

use super::notification::Notification;
use super::target::Target;

/// The results of a test of the notifications.
#[derive(Debug, Serialize, JsonSchema)]
pub struct NotifyTest {
    pub version: Version,
    pub cluster: ClusterName,
    pub targets: Vec<TestedTarget>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct TestedTarget {
    /// `notify.mail`, `notify.webhook-1` or `notify.heartbeat`, as in plans and conditions.
    pub name: String,
    /// What is sent where, as text for people.
    pub description: String,
    /// Null if the server has accepted the test.
    pub problem: Option<String>,
}

impl Document for NotifyTest {}

/// Uses the settings of the last `up`, and records the results for `status`.
pub async fn send_tests(context: &Context) -> Result<NotifyTest, Failure> {
    let cluster = selected_record(context).await?.name;
    let targets = Target::of_cluster(&cluster, context)?;
    if targets.is_empty() {
        let hint = "add `notify` to its file, and run `muster up`; a sandbox copy never has any";
        return Err(Failure::usage(format!("cluster {cluster} has no notifications"), hint));
    }
    warn_without_controller(context);

    let time = Timestamp::now().strftime("%Y-%m-%d %H:%M:%S");
    let text = format!("{cluster}: this is a test of the notifications, sent at {time} UTC");
    let notification = Notification::of_text(&cluster, text);
    let results = join_all(targets.iter().map(|(_, target)| target.send(&notification))).await;

    let mut tested = Vec::new();
    for ((name, target), result) in targets.into_iter().zip(results) {
        let problem = result.err();
        stored::record_attempt(&context.documents_of(&cluster), &name, problem.as_deref())?;
        let description = target.setting().map(Setting::description).unwrap_or_default();
        tested.push(TestedTarget { name, description, problem });
    }
    Ok(NotifyTest { version: VERSION, cluster, targets: tested })
}
