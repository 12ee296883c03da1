//! Creates, grows and mounts the volumes of a node before it is configured, so that its recipes can use them.
#![expect(clippy::disallowed_methods, reason = "these are steps of an approved run")]

pub(crate) mod presence;

use async_trait::async_trait;
use muster_stdx::chain;
use muster_types::{NodeName, Phase, ResourceKind};
use muster_volume::{
    Definition, Refusal, Step, Wanted, check_blank, check_identity, identify, overwritten, plan_growth, plan_resumption,
};

use crate::EngineError;
use crate::inspect::observe::volumes_of;
use crate::node::context::NodeRun;
use crate::node::data;
use crate::providers::volume_node::{VolumeError, VolumeNode, VolumeProgress};
use crate::run::Run;
use crate::run::fault::{Fault, Stop};

struct Events<'a> {
    run: &'a Run<'a>,
    node: &'a NodeName,
}

#[async_trait]
impl VolumeProgress for Events<'_> {
    async fn step(&self, volume: &str, step: &str) -> Result<(), EngineError> {
        self.detail(&format!("volume {volume}: {step}")).await;
        self.run.hold.check().map(drop)
    }

    async fn detail(&self, line: &str) {
        self.run.emitter.phase(self.node, Phase::Configuring, line, "").await;
    }
}

pub(crate) async fn provide_volumes(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let (Some(desired), Some(machine)) = (node.desired, node.record.machine.clone()) else { return Ok(()) };
    for volume in desired.recipes.volumes.iter().filter(|volume| volume.node == desired.name) {
        node.enter(Phase::Configuring, &format!("volume {}", volume.name)).await;
        let events = Events { run: node.run, node: node.name() };
        let host = VolumeNode::new(node.link()?, &node.run.config.providers, &machine, &events);
        match provide(node, &host, volume).await {
            Ok(()) => node.save().await?,
            Err(VolumeError::Lease(error)) => return Err(Stop::Run(error)),
            Err(error) => {
                return Err(Fault::new(format!("volume {}: {}", volume.name, chain(&error)), error.hint()).into());
            }
        }
    }
    Ok(())
}

/// An interrupted shrink is completed, since it keeps the volume from being mounted.
async fn provide(node: &mut NodeRun<'_>, host: &VolumeNode<'_>, volume: &Definition) -> Result<(), VolumeError> {
    let (name, planned, mut volumes) = (&volume.name, planned_steps(node, volume), volumes_of(&node.record));
    let wanted = Wanted::of(volume, volumes.get(name));
    let mut report = host.prepare(name, &wanted.disks).await?;
    check_identity(&report, name, volumes.get(name))?;
    let resumed = plan_resumption(&report, name)?;
    if !resumed.is_empty() {
        check_planned(&resumed, planned)?;
        host.carry_out(&report, name, &resumed).await?;
        report = host.observe(&wanted.disks).await?;
    }
    let steps = plan_growth(&report, name, &wanted)?;
    check_planned(&steps, planned)?;
    if !overwritten(&report, name, &steps).iter().all(|device| data::may_destroy(node, ResourceKind::Disk, device)) {
        check_blank(&report, name, &steps, node.name())?;
    }
    if !steps.is_empty() {
        host.carry_out(&report, name, &steps).await?;
        report = host.observe(&[]).await?;
    }
    volumes.extend(identify(&report, name, &volume.disks).map(|identity| (name.clone(), identity)));
    node.record.data.volumes = Some(volumes);
    node.tally.changed += resumed.len() + steps.len();
    Ok(())
}

/// `None`: whatever the volume lacks, because the plan could not know its state, or the node got another machine.
fn planned_steps<'a>(node: &NodeRun<'a>, volume: &Definition) -> Option<&'a [String]> {
    if node.record.machine != node.action.machine {
        return None;
    }
    let mut changes = node.run.changes.iter().filter(|change| change.node.as_ref() == Some(&volume.node));
    let planned = changes.find(|change| change.kind == ResourceKind::Volume && change.name == volume.name);
    planned.map_or(Some(&[]), |change| change.steps.as_deref())
}

fn check_planned(steps: &[Step], planned: Option<&[String]>) -> Result<(), Refusal> {
    match planned.and_then(|planned| steps.iter().find(|step| !planned.contains(&step.to_string()))) {
        None => Ok(()),
        Some(step) => Err(Refusal {
            message: format!("it has changed since the plan was made, which lacks the step to {step}"),
            hint: "run the command again to get a new plan".to_owned(),
        }),
    }
}
