//! Checks before a run creates its first machine: is the clock plausible, can the nodes reach each other, and do the providers have
//! room for all machines?

use std::collections::BTreeMap;

use muster_api::EventBody;
use muster_plan::{Plan, Verb};
use muster_provider::{Finding, MachineBatch, Verdict};
use muster_types::{GroupName, NodeName};

use crate::EngineError;
use crate::compile::DesiredNode;
use crate::config::EngineConfig;
use crate::inspect::connectivity;
use crate::providers::{Providers, SelectedProvider};

/// The start of 2025, in seconds since 1970; this program is newer. A machine without a clock battery starts with an earlier
/// date, and certificates that it issues would have expired as soon as its clock is set.
const CLOCK_AT_LEAST: i64 = 1_735_689_600;

/// Checks the clock and the networks, and asks the providers whether they have room. Running machines count with their actual
/// usage.
pub(crate) async fn check_capacity(
    config: &EngineConfig,
    plan: &Plan,
    desired: &[DesiredNode],
    hubs: Option<&GroupName>,
) -> Result<Vec<EventBody>, EngineError> {
    let batches = batches(&config.providers, plan, desired);
    let mut report = Vec::new();
    if batches.is_empty() {
        return Ok(report);
    }
    let now = config.clock.now();
    if now.as_second() < CLOCK_AT_LEAST {
        return Err(EngineError::Clock { now });
    }
    connectivity::check(&config.providers, desired, hubs)?;
    for (name, batches) in batches {
        let provider = config.providers.named(name)?;
        // A provider that does not answer in time reports the problem at the first machine. A slow cloud is waited for, since it
        // would create a part of the cluster before it reports its quota.
        let limit = if provider.properties().boots_remotely { config.limits.provider_call } else { config.limits.list };
        if let Ok(checked) = tokio::time::timeout(limit, provider.preflight(&batches)).await {
            let findings = checked.map_err(|source| EngineError::Provider {
                provider: name.to_owned(),
                operation: "provide the machines of this plan",
                source: Box::new(source),
            })?;
            report.extend(findings.into_iter().map(|finding| event(name, finding)));
        }
    }
    Ok(report)
}

fn event(provider: &str, finding: Finding) -> EventBody {
    let Finding { topic, verdict, found, costs, remedy } = finding;
    if verdict == Verdict::Good {
        return EventBody::Checked { provider: provider.to_owned(), topic: topic.to_owned(), found };
    }
    let parts: Vec<String> = [Some(found), costs, remedy].into_iter().flatten().collect();
    EventBody::Warning { node: None, message: format!("{provider}: {topic}: {}", parts.join("; ")) }
}

/// A run that selects only some nodes does not need the providers of the others to answer.
pub(crate) fn is_selected(config: &EngineConfig, provider: &SelectedProvider, desired: &[DesiredNode]) -> bool {
    let mut nodes = desired.iter().filter(|node| node.provider == provider.name());
    !config.providers.are_several()
        || config.policy.only.is_none()
        || nodes.any(|node| config.policy.asks_for(&node.name))
}

/// The machines that are about to run on each provider, besides those that run there now.
fn batches<'a>(providers: &Providers, plan: &Plan, desired: &'a [DesiredNode]) -> BTreeMap<&'a str, Vec<MachineBatch>> {
    let desired: BTreeMap<&NodeName, &DesiredNode> = desired.iter().map(|node| (&node.name, node)).collect();
    let mut all: BTreeMap<&str, Vec<MachineBatch>> = BTreeMap::new();
    for action in plan.actions() {
        let Some(node) = desired.get(&action.node) else { continue };
        let moves = || action.machine.as_ref().is_some_and(|machine| providers.of(machine).name() != node.provider);
        let is_new = match action.verb {
            Verb::Create | Verb::Start => true,
            Verb::Replace => moves(),
            _ => false,
        };
        // A replacement needs no more room, but a wrong image must be noticed before the old machine is removed.
        let is_remote = || providers.named(&node.provider).is_ok_and(|provider| provider.properties().boots_remotely);
        if !(is_new || action.verb == Verb::Replace && is_remote()) {
            continue;
        }
        add_to_batches(all.entry(&node.provider).or_default(), node, usize::from(is_new));
    }
    all
}

/// Counts a node's machine with others of its kind.
pub(crate) fn add_to_batches(batches: &mut Vec<MachineBatch>, node: &DesiredNode, count: usize) {
    let batch = batch_of(node, count);
    match batches.iter_mut().find(|known| MachineBatch { count: batch.count, ..(*known).clone() } == batch) {
        Some(known) => known.count += batch.count,
        None => batches.push(batch),
    }
}

pub(crate) fn batch_of(node: &DesiredNode, count: usize) -> MachineBatch {
    MachineBatch {
        count,
        image: node.image.clone(),
        size: node.size.clone(),
        packages: node.packages.clone(),
        shared_folders: node.shared_folders.clone(),
        settings: node.settings.clone(),
    }
}
