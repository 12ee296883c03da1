//! Plans what happens to the volumes and disks of the nodes that a run works on.

use std::collections::{BTreeMap, BTreeSet};

use async_trait::async_trait;
use futures_util::future::join_all;
use muster_api::{MOUNTS_PART, VolumeMount};
use muster_plan::{Action, ResourceChange, ResourceVerb, Risk, Verb};
use muster_types::{NodeName, ResourceKind, VolumeIdentity};
use muster_volume::{
    Definition, Refusal, Report, Source, Step, Wanted, check_identity, overwritten, plan_growth, plan_resumption,
};
use serde::Deserialize as _;

use crate::inspect::held_data::is_lost;
use crate::inspect::observe::{open_removal, volumes_of};
use crate::planning::prepared::Prepared;
use crate::resources::data::plan::lost;
use crate::{EngineConfig, EngineError, VolumeNode, VolumeProgress};

struct NoProgress;

#[async_trait]
impl VolumeProgress for NoProgress {
    async fn step(&self, _volume: &str, _step: &str) -> Result<(), EngineError> {
        Ok(())
    }

    async fn detail(&self, _line: &str) {}
}

/// What nodes and providers report about disks.
pub(in crate::resources) struct Storage {
    /// The reports of the nodes that have answered, keyed by volume.
    reports: BTreeMap<String, Report>,
    /// The volumes on the disks of leaving machines whose records list none.
    unrecorded: BTreeMap<NodeName, Vec<String>>,
}

pub(super) async fn observe(config: &EngineConfig, prepared: &Prepared) -> Storage {
    let mut listing = Vec::new();
    for action in prepared.plan.actions().iter().filter(|action| !action.extra && loses_machine(action)) {
        listing.push(async move { Some((action.node.clone(), unrecorded(config, prepared, action).await?)) });
    }
    let unrecorded = join_all(listing).await.into_iter().flatten().collect();

    let mut asking = Vec::new();
    for (action, volume) in affected(prepared) {
        if !loses_machine(action) {
            asking.push(async move { Some((volume.name.clone(), report(config, prepared, volume).await?)) });
        }
    }
    Storage { reports: join_all(asking).await.into_iter().flatten().collect(), unrecorded }
}

pub(super) fn plan(prepared: &Prepared, seen: &Storage) -> Result<Vec<ResourceChange>, EngineError> {
    let actions = prepared.plan.actions().iter().filter(|action| !action.extra);
    let mut changes: Vec<_> = actions.flat_map(|action| losses(prepared, seen, action)).collect();
    for (action, volume) in affected(prepared) {
        require_same_node(prepared, volume)?;
        changes.extend(plan_one(prepared, seen, action, volume));
    }
    Ok(changes)
}

/// The volumes of the nodes that the run works on.
fn affected(prepared: &Prepared) -> Vec<(&Action, &Definition)> {
    let mut volumes = Vec::new();
    for node in &prepared.desired {
        for volume in node.recipes.volumes.iter().filter(|volume| volume.node == node.name) {
            let action = prepared.plan.actions().iter().find(|action| action.node == node.name && !action.extra);
            if let Some(action) = action.filter(|action| action.verb != Verb::Keep && !action.follows) {
                volumes.push((action, volume));
            }
        }
    }
    volumes
}

fn loses_machine(action: &Action) -> bool {
    action.verb.is_destructive() || action.verb == Verb::Create
}

async fn unrecorded(config: &EngineConfig, prepared: &Prepared, action: &Action) -> Option<Vec<String>> {
    prepared.observation.records.get(&action.node).filter(|record| record.data.volumes.is_none())?;
    let (disks, machine) = config.providers.disks_of(action.machine.as_ref()?)?;
    Some(match tokio::time::timeout(config.limits.list, disks.list_disks(&machine)).await {
        Ok(Ok(disks)) => disks.iter().filter_map(|disk| Some(disk.name.rsplit_once('.')?.0.to_owned())).collect(),
        _ => vec!["(unknown: its disks cannot be listed)".to_owned()],
    })
}

/// Clients would get an empty volume in place of their data.
fn require_same_node(prepared: &Prepared, volume: &Definition) -> Result<(), EngineError> {
    let Definition { name, node, .. } = volume;
    let is_removed = |owner: &NodeName| {
        prepared
            .plan
            .actions()
            .iter()
            .any(|action| action.node == *owner && action.verb == Verb::Remove && !action.extra)
    };
    let owners = prepared.observation.records.values().filter(|record| volumes_of(record).contains_key(name));
    let owners: Vec<&NodeName> = owners.map(|record| &record.name).filter(|owner| !is_removed(owner)).collect();
    match owners.first() {
        Some(owner) if !owners.contains(&node) => Err(EngineError::DataAtRisk {
            message: format!(
                "the volume {name} is on {owner}, but the file now puts it on {node}, where it would be empty"
            ),
            hint: format!("add `node: {owner}` to it; to move it, create another volume and copy the data"),
        }),
        _ => Ok(()),
    }
}

/// The volumes of a machine that is gone or will be.
fn losses(prepared: &Prepared, seen: &Storage, action: &Action) -> Vec<ResourceChange> {
    let Prepared { observation, replies, .. } = prepared;
    let record = observation.records.get(&action.node).filter(|_| loses_machine(action));
    let Some(record) = record else { return Vec::new() };
    let mut names: BTreeSet<String> = volumes_of(record).into_keys().collect();
    if is_lost(record, observation) {
        return names.into_iter().map(|name| lost(ResourceKind::Volume, name, &record.name)).collect();
    }
    // A removal that has begun was approved.
    if action.machine.as_ref().is_none_or(|machine| open_removal(&observation.intents, machine).is_some()) {
        return Vec::new();
    }
    // Volumes of `muster volume create` that the record lacks.
    let reply = replies.get(&record.name).and_then(|reply| reply.as_ref().ok());
    let mounts = reply.and_then(|reply| Vec::<VolumeMount>::deserialize(reply.parts.get(MOUNTS_PART)?).ok());
    names.extend(mounts.into_iter().flatten().filter(|mount| mount.is_managed).map(|mount| mount.volume));
    names.extend(seen.unrecorded.get(&record.name).into_iter().flatten().cloned());
    let removal =
        |name| ResourceChange::new(ResourceVerb::Remove, ResourceKind::Volume, name, "its machine leaves the cluster");
    names.into_iter().map(|name| removal(name).destroying_data_of(&record.name)).collect()
}

fn plan_one(prepared: &Prepared, seen: &Storage, action: &Action, volume: &Definition) -> Vec<ResourceChange> {
    if matches!(action.verb, Verb::Create | Verb::Replace) {
        return on_new_machine(volume);
    }
    let Some(report) = seen.reports.get(&volume.name) else {
        let reason = format!("its state is not known yet; it gets what it lacks of {}", describe(volume));
        return vec![entry(ResourceVerb::Update, volume, reason)];
    };
    let recorded = prepared.observation.records.get(&volume.node).map(volumes_of).unwrap_or_default();
    from_report(report, volume, recorded.get(&volume.name)).unwrap_or_else(|refusal| {
        let reason = format!("this will fail: {refusal}; {}", refusal.hint);
        vec![ResourceChange {
            steps: Some(Vec::new()),
            is_refused: true,
            ..entry(ResourceVerb::Update, volume, reason)
        }]
    })
}

async fn report(config: &EngineConfig, prepared: &Prepared, volume: &Definition) -> Option<Report> {
    prepared.replies.get(&volume.node)?.as_ref().ok().filter(|reply| reply.enrolled)?;
    let machine = prepared.observation.machine(&volume.node)?;
    let link = config.links.node(&volume.node, *machine.addresses.first()?);
    let report = VolumeNode::new(link, &config.providers, &machine.id, &NoProgress).observe(&volume.disks).await;
    report.ok().filter(|report| report.lack.is_none())
}

fn on_new_machine(volume: &Definition) -> Vec<ResourceChange> {
    let name = &volume.name;
    let devices = volume.disks.iter();
    let mut changes: Vec<ResourceChange> = devices
        .map(|path| disk(ResourceVerb::Add, volume, path, format!("for volume {name}, if it is blank")))
        .collect();
    if let (Some(size), true) = (volume.size, changes.is_empty()) {
        changes.push(disk(ResourceVerb::Add, volume, &format!("{name}.1"), format!("{size} from the provider")));
    }
    changes.push(entry(ResourceVerb::Add, volume, describe(volume)));
    changes
}

fn from_report(
    report: &Report,
    volume: &Definition,
    recorded: Option<&VolumeIdentity>,
) -> Result<Vec<ResourceChange>, Refusal> {
    check_identity(report, &volume.name, recorded)?;
    let resumed = plan_resumption(report, &volume.name)?;
    let is_resumed = !resumed.is_empty();
    let steps = if is_resumed { resumed } else { plan_growth(report, &volume.name, &Wanted::of(volume, recorded))? };
    let texts: Vec<String> = steps.iter().map(Step::to_string).collect();
    let mut changes: Vec<ResourceChange> = steps.iter().filter_map(|step| disk_of(step, volume)).collect();
    for device in overwritten(report, &volume.name, &steps) {
        changes.retain(|change| change.name != device);
        let reason = format!("it is not blank, and volume {} overwrites it", volume.name);
        changes.push(disk(ResourceVerb::Add, volume, &device, reason).destroying_data_of(&volume.node));
    }
    if is_resumed {
        let reason =
            format!("complete an interrupted shrink ({}), then provide {}", texts.join(", "), describe(volume));
        changes.push(entry(ResourceVerb::Update, volume, reason).with_risk(Risk::INTERRUPTS_WORK).intended_if(true));
    } else if !steps.is_empty() {
        let verb = if report.volume(&volume.name).is_some() { ResourceVerb::Update } else { ResourceVerb::Add };
        let change = entry(verb, volume, texts.join(", "));
        changes.push(ResourceChange { steps: Some(texts), ..change });
    }
    Ok(changes)
}

fn disk_of(step: &Step, volume: &Definition) -> Option<ResourceChange> {
    let (verb, name, reason) = match step {
        Step::AddDisk(Source::Device(path)) => (ResourceVerb::Add, path, format!("for volume {}", volume.name)),
        Step::AddDisk(Source::Provider { name, size }) => {
            (ResourceVerb::Add, name, format!("{size} from the provider"))
        }
        Step::DeleteDisk(name) | Step::ReleaseDevice(name) => {
            (ResourceVerb::Remove, name, format!("volume {} no longer needs it", volume.name))
        }
        _ => return None,
    };
    Some(disk(verb, volume, name, reason))
}

fn entry(verb: ResourceVerb, volume: &Definition, reason: String) -> ResourceChange {
    ResourceChange::new(verb, ResourceKind::Volume, &volume.name, reason).on(&volume.node)
}

fn disk(verb: ResourceVerb, volume: &Definition, name: &str, reason: String) -> ResourceChange {
    ResourceChange::new(verb, ResourceKind::Disk, name, reason).on(&volume.node)
}

fn describe(volume: &Definition) -> String {
    let size = volume.size.map_or_else(|| "all space".to_owned(), |size| size.to_string());
    let disks = if volume.disks.is_empty() { String::new() } else { format!(" on {}", volume.disks.join(", ")) };
    format!("{size}{disks}, mounted at {}", volume.mount)
}
