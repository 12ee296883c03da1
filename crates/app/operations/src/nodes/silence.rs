//! Silences conditions of machines, lists the silences, and ends them.

use std::time::Duration;

use muster_app::document::{VERSION, Version};
use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::health::{self, Checks};
use muster_cluster::open::Opened;
use muster_engine::machine_conditions::silences::{Silence, Silences};
use muster_engine::machine_conditions::split;
use muster_store::NodeRecord;
use muster_types::{NodeName, Timestamp, fold_names};
use schemars::JsonSchema;
use serde::Serialize;

const REASON_CHARS_MAX: usize = 200;

/// The silences that the named nodes have after the command.
#[derive(Debug, Serialize, JsonSchema)]
pub struct SilenceList {
    version: Version,
    pub silences: Vec<Silence>,
}

impl muster_app::document::Document for SilenceList {}

#[derive(Clone, Copy)]
pub struct SilenceRequest<'a> {
    pub nodes: &'a [NodeRecord],
    /// As `status` names it; its kind and its node may be left out.
    pub condition: &'a str,
    pub reason: &'a str,
    pub duration: Option<Duration>,
}

pub fn list(opened: &Opened, nodes: &[NodeRecord]) -> Result<SilenceList, Failure> {
    Ok(SilenceList { version: VERSION, silences: Silences::of(&*opened.store, &opened.name).current(nodes.iter())? })
}

/// Silences the condition on those of the nodes that have it.
pub async fn add(request: SilenceRequest<'_>, opened: &Opened, context: &Context) -> Result<(), Failure> {
    let reason = request.reason.trim();
    if !(1..=REASON_CHARS_MAX).contains(&reason.chars().count()) {
        let message = format!("the reason must have 1 to {REASON_CHARS_MAX} characters");
        return Err(Failure::usage(message, "say why it needs no attention, as in --reason 'the new disk is ordered'"));
    }
    let since = Timestamp::now();
    let end = |duration: Duration| since.checked_add(duration).ok().filter(|end| *end > since);
    let unusable = || Failure::usage("the time of --for is zero or too long", "omit it for a silence without an end");
    let until = request.duration.map(|duration| end(duration).ok_or_else(unusable)).transpose()?;

    let status = health::observe(opened, Checks::Skip, context).await?;
    let new =
        status.conditions.iter().filter(|found| found.state != muster_api::HealthState::Healthy).filter_map(|found| {
            let (condition, node) = split(found)?;
            let record = request.nodes.iter().find(|record| record.name.as_str() == node)?;
            let machine = record.machine.as_ref()?.to_string();
            is_meant(request.condition, &condition, &record.name).then(|| Silence {
                node: record.name.clone(),
                machine,
                condition,
                state: found.state,
                reason: reason.to_owned(),
                since,
                until,
            })
        });
    let new: Vec<Silence> = new.collect();
    if new.is_empty() {
        let message = format!("no machine of {} has the condition `{}`", names(request.nodes), request.condition);
        return Err(Failure::usage(message, "give a name from `muster status` that begins with disk/ or host/"));
    }

    Silences::of(&*opened.store, &opened.name).change(&opened.nodes().await?, |silences| {
        for silence in &new {
            match silences.iter_mut().find(|known| known.key() == silence.key()) {
                Some(known) => *known = Silence { state: known.state.max(silence.state), ..silence.clone() },
                None => silences.push(silence.clone()),
            }
        }
    })?;
    Ok(())
}

pub async fn remove(opened: &Opened, nodes: &[NodeRecord], condition: &str) -> Result<(), Failure> {
    let mut ending = list(opened, nodes)?.silences;
    ending.retain(|silence| is_meant(condition, &silence.condition, &silence.node));
    if ending.is_empty() {
        let message = format!("`{condition}` is not silenced on {}", names(nodes));
        return Err(Failure::usage(message, "`muster node silence '*'` lists the silences"));
    }
    Silences::of(&*opened.store, &opened.name).change(&opened.nodes().await?, |silences| {
        silences.retain(|silence| ending.iter().all(|ending| ending.key() != silence.key()));
    })?;
    Ok(())
}

/// `status` shows a pending reboot as `host/NODE`.
fn is_meant(given: &str, condition: &str, node: &NodeName) -> bool {
    let given = if given == format!("host/{node}") { "reboot" } else { given };
    let given = given.strip_suffix(&format!("@{node}")).unwrap_or(given);
    given == condition || condition.split_once('/').is_some_and(|(_, name)| name == given)
}

fn names(nodes: &[NodeRecord]) -> String {
    fold_names(nodes.iter().map(|record| record.name.as_str()))
}
