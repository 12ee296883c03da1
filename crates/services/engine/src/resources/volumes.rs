//! Plans what happens to the volumes and disks of the nodes that a run works on.

use async_trait::async_trait;
use futures_util::future::join_all;
use muster_plan::{Action, ResourceChange, ResourceVerb, Risk, Verb};
use muster_types::ResourceKind;
use muster_volume::{Definition, Refusal, Report, Source, Step, Wanted, plan_growth, plan_resumption};

use crate::planning::prepared::Prepared;
use crate::{EngineConfig, EngineError, VolumeNode, VolumeProgress};

struct NoProgress;

#[async_trait]
impl VolumeProgress for NoProgress {
    async fn step(&self, _volume: &str, _step: &str) -> Result<(), EngineError> {
        Ok(())
    }

    async fn detail(&self, _line: &str) {}
}

pub(super) async fn plan(config: &EngineConfig, prepared: &Prepared) -> Vec<ResourceChange> {
    let mut planning = Vec::new();
    for node in &prepared.desired {
        for volume in node.recipes.volumes.iter().filter(|volume| volume.node == node.name) {
            let action = prepared.plan.actions().iter().find(|action| action.node == node.name && !action.extra);
            if let Some(action) = action.filter(|action| action.verb != Verb::Keep && !action.follows) {
                planning.push(plan_one(config, prepared, action, volume));
            }
        }
    }
    join_all(planning).await.concat()
}

async fn plan_one(
    config: &EngineConfig,
    prepared: &Prepared,
    action: &Action,
    volume: &Definition,
) -> Vec<ResourceChange> {
    if matches!(action.verb, Verb::Create | Verb::Replace) {
        return on_new_machine(volume);
    }
    let Some(report) = observe(config, prepared, volume).await else {
        let reason = format!("its state is not known yet; it gets what it lacks of {}", describe(volume));
        return vec![entry(ResourceVerb::Update, volume, reason)];
    };
    from_report(&report, volume).unwrap_or_else(|refusal| {
        let reason = format!("this will fail: {refusal}; {}", refusal.hint);
        vec![ResourceChange { steps: Some(Vec::new()), ..entry(ResourceVerb::Update, volume, reason) }]
    })
}

async fn observe(config: &EngineConfig, prepared: &Prepared, volume: &Definition) -> Option<Report> {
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
        .map(|path| disk(ResourceVerb::Add, volume, path, format!("for volume {name}, if it is empty")))
        .collect();
    if let (Some(size), true) = (volume.size, changes.is_empty()) {
        changes.push(disk(ResourceVerb::Add, volume, &format!("{name}.1"), format!("{size} from the provider")));
    }
    changes.push(entry(ResourceVerb::Add, volume, describe(volume)));
    changes
}

fn from_report(report: &Report, volume: &Definition) -> Result<Vec<ResourceChange>, Refusal> {
    let resumed = plan_resumption(report, &volume.name)?;
    let is_resumed = !resumed.is_empty();
    let steps = if is_resumed { resumed } else { plan_growth(report, &volume.name, &Wanted::from(volume))? };
    let texts: Vec<String> = steps.iter().map(Step::to_string).collect();
    let mut changes: Vec<ResourceChange> = steps.iter().filter_map(|step| disk_of(step, volume)).collect();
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
