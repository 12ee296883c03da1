//! Finds out why a node or another resource is in its state.

use muster_api::{Condition, Event, EventBody};
use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::controller::own_key;
use muster_cluster::health::{self, Checks};
use muster_cluster::open::{EngineOptions, Opened, away, cluster_file};
use muster_cluster::select::wrong;
use muster_engine::{DesiredState, Explanation};
use muster_types::{ClusterName, NodeName, split_cluster};

const EVENTS_SEARCHED: usize = 5_000;
const EVENTS_SHOWN_MAX: usize = 10;

pub enum Explained {
    Node(Explanation),
    Resources {
        cluster: ClusterName,
        conditions: Vec<Condition>,
        /// Their last changes of health, oldest first.
        events: Vec<Event>,
    },
}

/// `subject` is a node, or another resource as NAME, KIND or KIND/NAME, with an optional prefix `CLUSTER:`.
pub async fn explain(subject: &str, context: &Context) -> Result<Explained, Failure> {
    let (cluster, subject) = split_cluster(subject).map_err(wrong)?;
    let opened = context.open(cluster.as_ref().map(ClusterName::as_str)).await?;
    let name = opened.node_called(subject.strip_prefix("node/").unwrap_or(subject)).await?;
    let Ok(name) = name.parse::<NodeName>() else {
        return resources(&opened, subject, context).await;
    };
    let record = opened.store.cluster(&opened.name).await?;
    let host = opened.host_names().await?.remove(&name);
    let file = match record {
        Some(record) => cluster_file::look_at_saved(&record, context).await,
        None => None,
    };
    // Elsewhere, `status` does this.
    if let Some(hosts) = opened.providers.existing_hosts().filter(|_| own_key::exists(&context.paths)) {
        hosts.check_logins();
    }
    let desired_state = file.as_ref().map(|file| file as &dyn DesiredState);
    let engine = opened.engine("explain", EngineOptions::default())?.engine;
    let found = engine.explain(&opened.name, desired_state, &name).await?;
    let Some(mut found) = found else {
        return resources(&opened, subject, context).await;
    };
    if let Some(away) = away::conditions(&opened).await?.into_iter().find(|away| away.name == name.as_str()) {
        found.cause = away.cause;
        found.remedy = away.remedy;
    }
    Ok(Explained::Node(Explanation { host, ..found }))
}

async fn resources(opened: &Opened, subject: &str, context: &Context) -> Result<Explained, Failure> {
    let is_meant = |condition: &Condition| {
        let kind = condition.kind.as_str();
        let name = subject.strip_prefix(&format!("{kind}/")).unwrap_or(subject);
        subject == kind
            || name == condition.name
            || condition.name.split_once('@').is_some_and(|(short, _)| short == name)
    };
    let mut found = health::observe(opened, Checks::Skip, context).await?.conditions;
    found.retain(is_meant);
    if found.is_empty() {
        let message = format!("cluster {} has no node `{subject}`, and no other resource of this name", opened.name);
        return Err(Failure::usage(message, "give a name from `muster status`, or a code such as M0104"));
    }
    // Events of an earlier cluster with the same name are skipped.
    let begun = opened.store.cluster(&opened.name).await?.map(|cluster| cluster.created_at);
    let mut events = opened.store.events(&opened.name, EVENTS_SEARCHED).await?;
    events.retain(|event| {
        Some(event.at) >= begun && matches!(&event.body, EventBody::Health { condition, .. } if is_meant(condition))
    });
    let events = events.split_off(events.len().saturating_sub(EVENTS_SHOWN_MAX));
    Ok(Explained::Resources { cluster: opened.name.clone(), conditions: found, events })
}
