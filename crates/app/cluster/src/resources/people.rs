//! Brings the end of a person's access to the nodes that have missed it, and finds the lines of files that still grant it.

use std::collections::BTreeMap;

use async_trait::async_trait;
use muster_api::access::{Credentials, END_ACCESS, EndAccess, Endings};
use muster_api::{Condition, HealthState};
use muster_app::error::Failure;
use muster_engine::Resource;
use muster_engine::compile::Compiled;
use muster_engine::endings;
use muster_plan::{ResourceChange, ResourceVerb};
use muster_store::NodeRecord;
use muster_types::{NodeName, OneLine, Phase, ResourceKind};

use super::learning::learn_endings;
use super::resource::{AroundNodes, Execution, HealthInputs, Orders, PlanInputs, RemovalInputs, ResourcePlan, Stage};
use crate::agents::on_each;
use crate::context::Context;
use crate::file::saved_files;
use crate::open::{ClusterFile, EngineOptions, Opened, cluster_file};

pub(super) struct People;

/// Nodes, each with what it lacks.
type Lacking = Vec<(NodeRecord, String)>;

#[async_trait]
impl<'a, 'p> Resource<AroundNodes<'a, 'p>> for People {
    type Seen = Lacking;

    async fn observe(&self, inputs: &'p PlanInputs<'a, 'p>) -> Result<Lacking, Failure> {
        let ClusterFile { compiled, opened } = inputs.cluster;
        Box::pin(learn_endings(opened, |_| true, inputs.context)).await?;
        let endings = endings::read(&inputs.context.pki(&opened.name))?;
        for credentials in endings.in_force().filter(|_| inputs.applies_edits()) {
            let (person, lines) = (&credentials.person, granting_lines(compiled, credentials).join(", "));
            if !lines.is_empty() {
                inputs.context.reporter.warning(&format!(
                    "{person} gets no access from {lines}; remove that, or run `muster access allow {person}`"
                ));
            }
        }
        lacking(opened, &endings, |_| true).await
    }

    fn plan(&self, inputs: &'p PlanInputs<'a, 'p>, seen: Lacking) -> Result<ResourcePlan<'a>, Failure> {
        if seen.is_empty() {
            return Ok(ResourcePlan::default());
        }
        let entry = |(record, reason): (NodeRecord, String)| {
            ResourceChange::new(ResourceVerb::Update, ResourceKind::Configuration, name_for(&record), reason)
        };
        let orders = CatchUp { opened: &inputs.cluster.opened, context: inputs.context };
        Ok(ResourcePlan::of(seen.into_iter().map(entry).collect()).with_orders(orders))
    }

    async fn plan_removal(&self, _: &'p RemovalInputs<'a, 'p>) -> ResourcePlan<'a> {
        // On existing hosts, the access stays ended.
        ResourcePlan::default()
    }

    async fn conditions(&self, inputs: HealthInputs<'p>) -> Result<(), Failure> {
        let endings = endings::read(&inputs.context.pki(&inputs.opened.name))?;
        let answers =
            |name: &NodeName| inputs.status.nodes.iter().any(|node| node.name == *name && node.agent.is_some());
        for (record, cause) in lacking(inputs.opened, &endings, answers).await? {
            let condition = Condition::new(ResourceKind::Configuration, name_for(&record), HealthState::Warning, cause);
            inputs.status.conditions.push(condition.with_remedy("run `muster up`; a controller does this by itself"));
        }
        Ok(())
    }
}

struct CatchUp<'a> {
    opened: &'a Opened,
    context: &'a Context,
}

#[async_trait]
impl Orders for CatchUp<'_> {
    async fn apply(&self, stage: Stage, _: &mut Execution<'_>) -> Result<(), Failure> {
        if stage == Stage::BeforeNodes {
            for (node, reason) in catch_up(self.opened, self.context).await? {
                self.context.reporter.warning(&format!("some access has not ended on {node}: {reason}"));
            }
        }
        Ok(())
    }
}

fn name_for(record: &NodeRecord) -> String {
    format!("{}/people", record.name)
}

/// Nodes that do not answer have conditions of their own.
async fn lacking(opened: &Opened, endings: &Endings, is_asked: impl Fn(&NodeName) -> bool) -> Result<Lacking, Failure> {
    if endings.0.is_empty() {
        return Ok(Vec::new());
    }
    let mut records = opened.nodes().await?;
    records.retain(|record| record.phase != Phase::Stopped && is_asked(&record.name));
    let answers =
        on_each(&opened.links()?, &records, |_, link| async move { endings::missing(&*link, endings).await }).await;
    let mut lacking = Vec::new();
    for (record, answer) in answers {
        let reason = answer.unwrap_or_else(|error| {
            let people = endings.in_force().map(|ending| ending.person.as_str()).collect::<Vec<_>>().join(", ");
            let is_at_stake = error.is_other_protocol() && !people.is_empty();
            is_at_stake.then(|| format!("the access of {people} may not have ended: {error}"))
        });
        lacking.extend(reason.map(|reason| (record.clone(), OneLine(&reason).to_string())));
    }
    Ok(lacking)
}

/// Tells the nodes that answer and lack something. Needs no lease. Returns why some access has not ended.
pub async fn catch_up(opened: &Opened, context: &Context) -> Result<Vec<(NodeName, String)>, Failure> {
    Box::pin(learn_endings(opened, |_| true, context)).await?;
    let lacking = lacking(opened, &endings::read(&context.pki(&opened.name))?, |_| true).await?;
    let records: Vec<NodeRecord> = lacking.into_iter().map(|(record, _)| record).collect();
    Box::pin(send(opened, &records, &BTreeMap::new(), context)).await
}

/// Sends these nodes the stored endings, and has them close these `sessions`, too.
pub async fn send(
    opened: &Opened,
    records: &[NodeRecord],
    sessions: &BTreeMap<NodeName, Vec<i32>>,
    context: &Context,
) -> Result<Vec<(NodeName, String)>, Failure> {
    let Some(cluster) = opened.store.cluster(&opened.name).await?.filter(|_| !records.is_empty()) else {
        return Ok(Vec::new());
    };
    let endings = &endings::read(&context.pki(&opened.name))?;
    let engine = &opened.engine("access", EngineOptions::default())?.engine;
    let file = &cluster_file::look_at_saved(&cluster, context).await;

    let results = on_each(&opened.links()?, records, |record, link| async move {
        let login = engine.login_to_keep(record, file.as_ref()).await;
        let sessions = sessions.get(&record.name).cloned().unwrap_or_default();
        let order = EndAccess { endings: endings.clone(), login, sessions };
        match link.ask(&END_ACCESS, &order).await {
            // One of them may have carried this connection.
            Err(_) if !order.sessions.is_empty() => link.ask(&END_ACCESS, &order).await,
            result => result,
        }
    })
    .await;
    let mut problems = Vec::new();
    for (record, result) in results {
        let reasons = result.map_or_else(|error| vec![error.to_string()], |found| found.problems);
        problems.extend(reasons.iter().map(|reason| (record.name.clone(), OneLine(reason).to_string())));
    }
    Ok(problems)
}

/// `FILE:LINE` of each line that names the account, or has one of the keys.
pub fn granting_lines(file: &Compiled, credentials: &Credentials) -> Vec<String> {
    let grants = |line: &str| {
        let line = line.split(" #").next().filter(|line| !line.starts_with('#')).unwrap_or_default();
        let mut words = line.split(|letter: char| !letter.is_alphanumeric() && !"._-/".contains(letter));
        words.any(|word| Some(word) == credentials.account.as_deref())
            || credentials.keys.iter().any(|key| line.contains(key))
    };
    let mut found = Vec::new();
    for (name, text) in file.sources.iter() {
        for (number, _) in (1..).zip(text.lines()).filter(|(_, line)| grants(line)) {
            let place = format!("{}:{number}", saved_files::original(name));
            if !found.contains(&place) {
                found.push(place);
            }
        }
    }
    found
}
