//! Plans a change of a volume, reports it, and carries it out.

use futures_util::{StreamExt as _, stream};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::question::{Question, QuestionKind};
use muster_cluster::context::Context;
use muster_cluster::open::{self, EngineOptions, cluster_file};
use muster_cluster::run::{Consent, DirectGoal, Permit};
use muster_cluster::state::lease;
use muster_engine::{VolumeError, VolumeNode, volumes_of};
use muster_stdx::chain;
use muster_store::NodeRecord;
use muster_types::{ByteSize, NodeData, NodeName, VolumeIdentity};
use muster_volume::{
    ClientStep, Definition, Refusal, Report, Shrink, Step, Wanted, check_blank, check_identity, identify,
    minimum_script, mount_points, plan_growth, plan_removal, plan_resumption, plan_shrink,
};

use super::{Listed, QUERIES_MAX, StepReporter, VolumeList};

pub struct ChangeRequest {
    /// The name of the volume.
    pub name: String,
    /// Its node; default: that of the cluster file, or the only one that has it.
    pub node: Option<String>,
    /// Only report the steps.
    pub dry_run: bool,
    pub change: Change,
}

/// Without a size, a volume fills its disks. `allow_destroy` names the node, if its disks need not be blank, or if
/// it is protected and loses the volume.
pub enum Change {
    Create { size: Option<ByteSize>, disk: Vec<String>, mount: Option<String>, allow_destroy: Option<String> },
    Attach { disk: NewDisk, allow_destroy: Option<String> },
    Mount { path: String },
    Grow { size: Option<ByteSize> },
    Shrink { size: Option<ByteSize>, remove_disk: Option<String>, no_snapshot: bool },
    Rm { allow_destroy: Option<String> },
}

#[derive(Debug, Clone)]
pub enum NewDisk {
    Size(ByteSize),
    Device(String),
}

type Node<'a> = (NodeRecord, VolumeNode<'a>);

/// The nodes that may have mounted a volume with NFS.
struct Clients<'a> {
    nodes: &'a [Node<'a>],
    server: &'a NodeRecord,
    volume: &'a str,
    context: &'a Context,
}

/// Reports the steps, asks if they risk data, and carries them out. `None` if the user has declined.
pub async fn change(request: &ChangeRequest, context: &Context) -> Result<Option<VolumeList>, Failure> {
    let (change, name, verb) = (&request.change, request.name.as_str(), request.change.verb());
    let open::ClusterFile { compiled, mut opened } = cluster_file::open(context, None, None).await?;
    let named = node_called(request.node.as_deref(), &opened).await?;
    let allowed = node_called(change.allow_destroy(), &opened).await?.and_then(|node| node.parse::<NodeName>().ok());
    let options = EngineOptions::allowing_destroy(allowed.clone());
    let engine = opened.engine(&format!("volume {verb}"), options)?.engine;
    if !request.dry_run {
        lease::take(&engine, &opened.name, context).await?;
        opened.generation = opened.store.generation(&opened.name).await?;
    }
    let proposal = if request.dry_run { None } else { Some(DirectGoal::Adjust.plan(&engine, &opened, context).await?) };
    // The guards run before the steps are known too, since `create` first prepares the node.
    let early_permit = proposal.as_ref().map(|proposal| proposal.approve(&Consent::default())).transpose()?;

    let progress = StepReporter { context, lease: Some((&engine, &opened.name)) };
    let nodes = super::nodes(&opened, &progress).await?;
    let defined = compiled.volumes().find(|volume| volume.name == name);
    let defined = defined.filter(|volume| named.as_ref().is_none_or(|node| node == volume.node.as_str()));
    let (record, node) = find(&nodes, name, named.as_deref(), defined).await?;
    let failure = |error: VolumeError| failure(name, &record.name, &error);
    let paths = [change.devices(), defined.map(|volume| volume.disks.clone()).unwrap_or_default()].concat();
    let report = match (change, &early_permit) {
        (Change::Create { .. }, Some(permit)) => permit.prepare_volume(node, name, &paths).await,
        _ => node.observe(&paths).await,
    };
    let mut report = report.map_err(failure)?;
    let steps = plan(request, node, &report, defined, volumes_of(record).get(name)).await.map_err(failure)?;
    if allowed.as_ref() != Some(&record.name) {
        check_blank(&report, name, &steps, &record.name).map_err(|refusal| failure(refusal.into()))?;
    }
    let shown: Vec<String> = steps.iter().map(Step::to_string).collect();
    if steps.is_empty() {
        context.reporter.notice("Nothing to do.");
    } else {
        context.reporter.notice(&format!("Steps for the volume {name} on {}:", record.name));
        for (number, step) in (1..).zip(&shown) {
            context.reporter.notice(&format!("{number:3}. {step}"));
        }
    }
    if let Some(proposal) = proposal.filter(|_| !steps.is_empty()) {
        let question = question(name, &steps);
        let deletes_data = question.as_ref().is_some_and(|question| question.kind == QuestionKind::DeleteVolume);
        let protected = (deletes_data && record.keep).then(|| record.name.clone());
        let proposal = proposal.destroying(Vec::from_iter(protected));
        let Some(permit) = proposal.review(question, context).await? else { return Ok(None) };
        let clients = Clients { nodes: &nodes, server: record, volume: name, context };
        Box::pin(carry_out(&permit, node, &report, &steps, &clients)).await.map_err(failure)?;
        report = node.observe(&[]).await.map_err(failure)?;
    }
    if !request.dry_run {
        let record = updated(record, request, &report, defined);
        opened.store.put_node(&record, opened.generation).await?;
    }
    engine.release().await?;
    let listed = report.volume(name).map(|volume| Listed::new(&record.name, &volume));
    Ok(Some(VolumeList::new(Vec::from_iter(listed), shown)))
}

/// The record of the node after the change.
fn updated(record: &NodeRecord, request: &ChangeRequest, report: &Report, defined: Option<&Definition>) -> NodeRecord {
    let ChangeRequest { name, change, .. } = request;
    let mut volumes = volumes_of(record);
    let before = volumes.remove(name);
    if !matches!(change, Change::Rm { .. }) {
        let mut paths = defined.map(|volume| volume.disks.clone()).unwrap_or_default();
        paths.retain(|path| {
            change.devices().contains(path) || before.as_ref().is_some_and(|before| before.used_paths.contains(path))
        });
        // `up` completes the record of a volume of the file, when it has protected that.
        let identity = before.clone().filter(|before| before.uuid.is_none()).or_else(|| identify(report, name, &paths));
        volumes.extend(identity.or(before).map(|identity| (name.clone(), identity)));
    }
    NodeRecord { data: NodeData { volumes: Some(volumes), ..record.data.clone() }, ..record.clone() }
}

/// Clients lose their mounts only after the volume is gone.
async fn carry_out(
    permit: &Permit,
    node: &VolumeNode<'_>,
    report: &Report,
    steps: &[Step],
    clients: &Clients<'_>,
) -> Result<(), VolumeError> {
    let name = clients.volume;
    let rest = match steps {
        [Step::Destroy(mounts), rest @ ..] => {
            clients.run(permit, ClientStep::Suspend, mounts).await;
            if let Err(error) = permit.change_volume(node, report, name, &steps[..1]).await {
                clients.run(permit, ClientStep::Resume, mounts).await;
                return Err(error);
            }
            rest
        }
        all => all,
    };
    if let Some(Step::Unexport(mounts)) = rest.last() {
        clients.run(permit, ClientStep::Remove, mounts).await;
    }
    permit.change_volume(node, report, name, rest).await
}

/// A recorded volume that its node lacks may be given up while it is in the file, so that `up` creates a new one. Its export, its
/// clients and the protection of its mount point then stay.
fn removal(report: &Report, name: &str, is_defined: bool, is_missing: bool) -> Result<Vec<Step>, VolumeError> {
    if is_defined && !is_missing {
        return Err(refusal("it is in the cluster file", "remove it from `volumes`, and run `muster up` first"));
    }
    if is_missing && identify(report, name, &[]).is_some() {
        // Another volume group has its name.
        return Ok(vec![Step::Forget]);
    }
    let (mut steps, mounts) = (plan_removal(report, name)?, mount_points(report, name));
    steps.extend(is_missing.then_some(Step::Forget));
    steps.extend((!is_defined && !mounts.is_empty()).then_some(Step::Unexport(mounts)));
    Ok(steps)
}

fn failure(volume: &str, node: &NodeName, error: &VolumeError) -> Failure {
    let status = if matches!(error, VolumeError::Link(_)) { ExitStatus::UNREACHABLE } else { ExitStatus::FAILED };
    Failure::new(format!("volume {volume} on {node}: {}", chain(error)), error.hint(), status)
}

fn question(name: &str, steps: &[Step]) -> Option<Question> {
    let ask = |kind, text: String| Some(Question::new(kind, text).about([name]));
    match steps.first()? {
        Step::BeginShrink(_) => ask(QuestionKind::ShrinkVolume, format!("Shrink the volume {name}?")),
        _ if steps.contains(&Step::EndShrink) => None,
        Step::Destroy(_) | Step::DeleteDisk(_) => {
            ask(QuestionKind::DeleteVolume, format!("Delete the volume {name} with all its data?"))
        }
        Step::Forget => ask(QuestionKind::ForgetVolume, format!("Give up the volume {name}?")),
        _ => None,
    }
}

impl Change {
    pub fn verb(&self) -> &'static str {
        match self {
            Self::Create { .. } => "create",
            Self::Attach { .. } => "attach",
            Self::Mount { .. } => "mount",
            Self::Grow { .. } => "grow",
            Self::Shrink { .. } => "shrink",
            Self::Rm { .. } => "rm",
        }
    }

    fn allow_destroy(&self) -> Option<&str> {
        match self {
            Self::Create { allow_destroy, .. } | Self::Attach { allow_destroy, .. } | Self::Rm { allow_destroy } => {
                allow_destroy.as_deref()
            }
            Self::Mount { .. } | Self::Grow { .. } | Self::Shrink { .. } => None,
        }
    }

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
    name: &str,
    named: Option<&str>,
    defined: Option<&Definition>,
) -> Result<&'n Node<'a>, Failure> {
    if let Some(named) = named.or(defined.map(|volume| volume.node.as_str())) {
        let missing =
            || Failure::usage(format!("there is no node `{named}` with a machine"), "`muster status` lists the nodes");
        return nodes.iter().find(|(record, _)| record.name.as_str() == named).ok_or_else(missing);
    }
    let (mut found, mut silent) = (Vec::new(), Vec::new());
    for (node, report) in nodes.iter().zip(super::reports(nodes).await) {
        match report {
            Ok(report) if report.volume(name).is_some() || report.added_for(name).next().is_some() => found.push(node),
            _ if volumes_of(&node.0).contains_key(name) => found.push(node),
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

async fn node_called(name: Option<&str>, opened: &muster_cluster::open::Opened) -> Result<Option<String>, Failure> {
    let Some(name) = name else { return Ok(None) };
    Ok(Some(opened.node_called(name).await?))
}

fn refusal(message: &str, hint: &str) -> VolumeError {
    Refusal { message: message.to_owned(), hint: hint.to_owned() }.into()
}

async fn plan(
    request: &ChangeRequest,
    node: &VolumeNode<'_>,
    report: &Report,
    defined: Option<&Definition>,
    recorded: Option<&VolumeIdentity>,
) -> Result<Vec<Step>, VolumeError> {
    let ChangeRequest { name, change, .. } = request;
    let volume = report.volume(name);
    let identity = check_identity(report, name, recorded);
    let wanted = match change {
        Change::Rm { .. } => return removal(report, name, defined.is_some(), identity.is_err()),
        _ if let Err(refusal) = identity.clone() => return Err(refusal.into()),
        Change::Create { size, disk, mount, .. } => Wanted {
            size: *size,
            fills: size.is_none(),
            mount: mount.clone(),
            disks: disk.clone(),
            ..Wanted::default()
        },
        _ if volume.is_none() => {
            return Err(refusal("it does not exist", "create it with `muster up` or `muster volume create`"));
        }
        Change::Attach { disk: NewDisk::Size(size), .. } => Wanted { new_disk: Some(*size), ..Wanted::default() },
        Change::Attach { .. } => Wanted { disks: change.devices(), ..Wanted::default() },
        Change::Mount { path } => {
            Wanted { mount: Some(path.clone()), needs_protection: recorded.is_none(), ..Wanted::default() }
        }
        Change::Grow { size } => Wanted { size: *size, fills: size.is_none(), ..Wanted::default() },
        Change::Shrink { .. } if volume.as_ref().is_some_and(muster_volume::Volume::is_shrinking) => {
            return Ok(plan_resumption(report, name)?);
        }
        Change::Shrink { size, remove_disk, no_snapshot } => {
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
                #[expect(clippy::disallowed_methods, reason = "this script only measures")]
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

impl Clients<'_> {
    /// A client that does not answer does not prevent the removal.
    async fn run(&self, permit: &Permit, step: ClientStep, mounts: &[String]) {
        let (Some(address), Some(mount)) = (self.server.addresses.first(), mounts.first()) else { return };
        let script = &step.script(self.volume, &address.to_string(), mount);
        let (action, result) = match step {
            ClientStep::Suspend => ("unmount it", &format!("may still use {mount}")),
            ClientStep::Resume => ("mount it again", &format!("may lack {mount}")),
            ClientStep::Remove => ("unmount it", &format!("may still have {mount} in /etc/fstab")),
        };
        let clients = stream::iter(self.nodes.iter().filter(|(record, _)| record.name != self.server.name));
        clients
            .for_each_concurrent(QUERIES_MAX, |(record, node)| async move {
                if let Err(error) = permit.change_mount(node, action, script).await {
                    self.context.reporter.notice(&format!("{} {result}: {}", record.name, chain(&error)));
                }
            })
            .await;
    }
}
