//! Plans a change of a volume, shows it, and carries it out.

use futures_util::{StreamExt as _, stream};
use muster_cluster::context::Context;
use muster_cluster::open::EngineOptions;
use muster_cluster::{file, lease};
use muster_console::confirm::confirm;
use muster_console::error::Failure;
use muster_console::exit::ExitStatus;
use muster_engine::{VolumeError, VolumeNode};
use muster_stdx::chain;
use muster_store::NodeRecord;
use muster_types::NodeName;
use muster_volume::{
    Definition, Refusal, Report, Shrink, Step, Wanted, minimum_script, plan_growth, plan_removal, plan_resumption,
    plan_shrink, unmount_client_script,
};

use super::show::{self, Document, Listed, Notes, QUERIES_MAX};
use super::{Change, NewDisk, Target};

type Node<'a> = (NodeRecord, VolumeNode<'a>);

pub(super) async fn run(change: &Change, context: &Context) -> Result<ExitStatus, Failure> {
    let ((verb, target), printer) = (change.parts(), &context.printer);
    let name = target.name.as_str();
    let file::ClusterFile { compiled, mut opened } = file::open(context, None, None).await?;
    let engine = opened.engine(&format!("volume {verb}"), EngineOptions::default())?.engine;
    if !target.dry_run {
        lease::take(&engine, &opened.name, context).await?;
        engine.require_ownership(&opened.name).await?;
        opened.generation = opened.store.generation(&opened.name).await?;
    }
    let notes = Notes { printer, lease: Some((&engine, &opened.name)) };
    let nodes = show::nodes(&opened, &notes).await?;
    let defined = compiled.volumes().find(|volume| volume.name == name);
    let defined = defined.filter(|volume| target.node.as_ref().is_none_or(|node| node == volume.node.as_str()));
    let (record, node) = find(&nodes, target, defined).await?;
    let failure = |error: VolumeError| failure(name, &record.name, &error);
    let paths = [change.devices(), defined.map(|volume| volume.disks.clone()).unwrap_or_default()].concat();
    let report = if matches!(change, Change::Create { .. }) && !target.dry_run {
        node.prepare(name, &paths).await
    } else {
        node.observe(&paths).await
    };
    let mut report = report.map_err(failure)?;
    let steps = plan(change, node, &report, defined).await.map_err(failure)?;
    let shown: Vec<String> = steps.iter().map(Step::to_string).collect();
    if steps.is_empty() {
        printer.note("Nothing to do.");
    } else {
        printer.note(&format!("Steps for the volume {name} on {}:", record.name));
        for (number, step) in (1..).zip(&shown) {
            printer.note(&format!("{number:3}. {step}"));
        }
    }
    if !steps.is_empty() && !target.dry_run {
        if let Some(question) = question(name, &steps)
            && !confirm(&question, context.yes)?
        {
            printer.note("Nothing was changed.");
            return Ok(ExitStatus::FAILED);
        }
        if let Some(Step::Destroy(mounts)) = steps.first() {
            unmount_clients(&nodes, record, name, mounts, context).await;
        }
        node.carry_out(&report, name, &steps).await.map_err(failure)?;
        report = node.observe(&[]).await.map_err(failure)?;
    }
    engine.release().await?;
    let listed = report.volume(name).map(|volume| Listed::new(&record.name, &volume));
    Document::new(Vec::from_iter(listed), shown).print(printer)?;
    Ok(ExitStatus::DONE)
}

fn failure(volume: &str, node: &NodeName, error: &VolumeError) -> Failure {
    let status = if matches!(error, VolumeError::Link(_)) { ExitStatus::UNREACHABLE } else { ExitStatus::FAILED };
    Failure::new(format!("volume {volume} on {node}: {}", chain(error)), error.hint(), status)
}

fn question(name: &str, steps: &[Step]) -> Option<String> {
    match steps.first()? {
        Step::BeginShrink(_) => Some(format!("Shrink the volume {name}?")),
        _ if steps.contains(&Step::EndShrink) => None,
        Step::Destroy(_) | Step::DeleteDisk(_) => Some(format!("Delete the volume {name} with all its data?")),
        _ => None,
    }
}

impl Change {
    /// The paths of devices among the arguments.
    fn devices(&self) -> Vec<String> {
        match self {
            Self::Create { disk, .. } => disk.clone(),
            Self::Attach { disk: NewDisk::Device(path), .. } | Self::Shrink { remove_disk: Some(path), .. } => {
                vec![path.clone()]
            }
            _ => Vec::new(),
        }
    }
}

/// The node that was named, or that of the cluster file, or the only one with this volume.
async fn find<'n, 'a>(
    nodes: &'n [Node<'a>],
    target: &Target,
    defined: Option<&Definition>,
) -> Result<&'n Node<'a>, Failure> {
    let name = &target.name;
    if let Some(named) = target.node.as_deref().or(defined.map(|volume| volume.node.as_str())) {
        let missing =
            || Failure::usage(format!("there is no node `{named}` with a machine"), "`muster status` lists the nodes");
        return nodes.iter().find(|(record, _)| record.name.as_str() == named).ok_or_else(missing);
    }
    let (mut found, mut silent) = (Vec::new(), Vec::new());
    for (node, report) in nodes.iter().zip(show::reports(nodes).await) {
        match report {
            Ok(report) if report.volume(name).is_some() || report.added_for(name).next().is_some() => found.push(node),
            Ok(_) => {}
            Err(_) => silent.push(node.0.name.clone()),
        }
    }
    let (message, hint) = match found.as_slice() {
        [only] => return Ok(only),
        [] if silent.is_empty() => (format!("no node has a volume `{name}`"), "`muster volume ls` lists them"),
        [] => (
            format!("the volume `{name}` was not found; no answer from {}", muster_types::fold(&silent)),
            "`muster up` starts nodes",
        ),
        _ => (format!("{} nodes have a volume `{name}`", found.len()), "choose one with `--node`"),
    };
    Err(Failure::new(message, hint, ExitStatus::FAILED))
}

fn refusal(message: &str, hint: &str) -> VolumeError {
    Refusal { message: message.to_owned(), hint: hint.to_owned() }.into()
}

async fn plan(
    change: &Change,
    node: &VolumeNode<'_>,
    report: &Report,
    defined: Option<&Definition>,
) -> Result<Vec<Step>, VolumeError> {
    let name = &change.parts().1.name;
    let volume = report.volume(name);
    let wanted = match change {
        Change::Rm { .. } if defined.is_some() => {
            return Err(refusal("it is in the cluster file", "remove it from `volumes`, and run `muster up` first"));
        }
        Change::Rm { .. } => return Ok(plan_removal(report, name)?),
        Change::Create { size, disk, mount, .. } => {
            Wanted { size: *size, fills: size.is_none(), mount: mount.clone(), disks: disk.clone(), new_disk: None }
        }
        _ if volume.is_none() => {
            return Err(refusal("it does not exist", "create it with `muster up` or `muster volume create`"));
        }
        Change::Attach { disk: NewDisk::Size(size), .. } => Wanted { new_disk: Some(*size), ..Wanted::default() },
        Change::Attach { .. } => Wanted { disks: change.devices(), ..Wanted::default() },
        Change::Mount { path, .. } => Wanted { mount: Some(path.clone()), ..Wanted::default() },
        Change::Grow { size, .. } => Wanted { size: *size, fills: size.is_none(), ..Wanted::default() },
        Change::Shrink { .. } if volume.as_ref().is_some_and(muster_volume::Volume::is_shrinking) => {
            return Ok(plan_resumption(report, name)?);
        }
        Change::Shrink { size, remove_disk, no_snapshot, .. } => {
            let demanded = defined.map(Wanted::from).unwrap_or_default();
            let size = size.or(demanded.size.filter(|_| remove_disk.is_none()));
            if size.is_none() && remove_disk.is_none() {
                return Err(refusal(
                    "no shrink is in progress, and none was described",
                    "give a size, or `--remove-disk`",
                ));
            }
            let mut minimum = 0;
            if let Some(logical) =
                volume.iter().flat_map(|volume| &volume.logical).find(|logical| !logical.mounts.is_empty())
            {
                let action = "measure the file system";
                let output = node.query(action, &minimum_script(name, &logical.name)).await?;
                minimum =
                    output.trim().parse().map_err(|_| VolumeError::Failed { action: action.to_owned(), output })?;
            }
            let request =
                Shrink { size, remove_disk: remove_disk.clone(), without_snapshot: *no_snapshot, minimum, demanded };
            return Ok(plan_shrink(report, name, &request)?);
        }
    };
    Ok(plan_growth(report, name, &wanted)?)
}

/// A client that does not answer does not prevent the removal.
async fn unmount_clients(nodes: &[Node<'_>], server: &NodeRecord, name: &str, mounts: &[String], context: &Context) {
    let (Some(address), Some(mount)) = (server.addresses.first(), mounts.first()) else { return };
    let script = &unmount_client_script(name, &address.to_string(), mount);
    let clients = stream::iter(nodes.iter().filter(|(record, _)| record.name != server.name));
    clients
        .for_each_concurrent(QUERIES_MAX, |(record, node)| async move {
            if let Err(error) = node.query("unmount it", script).await {
                context.printer.note(&format!(
                    "{} may still have {mount} in /etc/fstab: {}",
                    record.name,
                    chain(&error)
                ));
            }
        })
        .await;
}
