//! Decides about files on shared file systems, since no node knows what the others want.
//!
//! A file stays until it has left the last document. Keys are revoked at once, and nodes that still have them in their
//! documents write them again: so they end wherever the home turns out not to be shared.
//!
//! A node whose agent does not answer the plan may have shared files too. The plan lists those of its preview, or those that
//! have left its recorded document, and the run asks the node again when it has configured it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use muster_api::Kept;
use muster_cloudinit::{Absent, Document, FileStep, Item, Step, StepKind, items, keys_of};
use muster_plan::{Action, ResourceChange, ResourceVerb, Risk, Verb};
use muster_types::{NodeName, ResourceKind, fold};

use super::kept::kept_by_node;
use crate::compile::DesiredNode;
use crate::inspect::foreign_data::host_of;
use crate::planning::edits::PlannedEdit;
use crate::planning::orders::{Orders, SharedOrders};
use crate::planning::prepared::Prepared;
use crate::resources::resource::{PlanInputs, ResourcePlan};
use crate::stored;

/// A host may have any other folder from a server, without the cluster knowing.
const FOLDERS_OF_SYSTEM: [&str; 9] = ["/bin", "/boot", "/etc", "/lib", "/root", "/run", "/sbin", "/usr", "/var"];

pub(super) fn plan(inputs: PlanInputs<'_>) -> ResourcePlan {
    let prepared = inputs.prepared;
    let mut kept = kept_by_node(prepared);
    let mut orders = SharedOrders::default();
    let desired: BTreeMap<_, _> = prepared.desired.iter().map(|node| (&node.name, node)).collect();
    for action in prepared.plan.actions().iter().filter(|action| is_unasked(prepared, action)) {
        let (Some(node), Some(planned)) = (desired.get(&action.node), prepared.edits.of(&action.node)) else {
            continue;
        };
        if let Some(possible) = possibly_kept(node, planned) {
            kept.entry(&action.node).or_default().extend(possible);
            orders.unasked.insert(action.node.clone());
        }
    }
    let files: BTreeMap<&String, &String> =
        kept.values().flatten().filter_map(|kept| Some((&kept.item, kept.shared_file.as_ref()?))).collect();
    let previews = kept.keys().filter_map(|node| prepared.edits.preview(node));
    let users: BTreeSet<&String> = previews.flat_map(|preview| &preview.reply.shared_homes).collect();
    if files.is_empty() && users.is_empty() {
        if orders.unasked.is_empty() {
            return ResourcePlan::default();
        }
        return ResourcePlan { orders: Some(Orders::SharedFiles(orders)), ..ResourcePlan::default() };
    }

    // In both lists, `None` is a document that is unknown.
    let next_of = |node: &NodeName| match prepared.edits.of(node) {
        Some(planned) => Some(planned.edit.next.clone()),
        None => prepared.edits.guess(inputs.desired_state, node).map(|rendered| rendered.document),
    };
    let next: BTreeMap<&NodeName, Option<Document>> = desired.keys().map(|node| (*node, next_of(node))).collect();
    // A node that is off, or that this run leaves out, goes on with its last document.
    let mut last: BTreeMap<&NodeName, Option<Document>> = BTreeMap::new();
    for (node, record) in &prepared.observation.records {
        if next.contains_key(node) && prepared.edits.preview(node).is_none() {
            last.extend(record.document.as_ref().map(|text| (node, stored::read(text).cloned())));
        }
    }

    let is_guess = |node: &NodeName| orders.unasked.contains(node) && prepared.edits.preview(node).is_none();
    let mut plan = ResourcePlan::default();
    for (item, path) in files {
        let holders = kept.iter().filter(|(_, list)| list.iter().any(|kept| kept.item == *item));
        let holders: Vec<NodeName> = holders.map(|(node, _)| (*node).clone()).collect();
        let prunes = |node: &NodeName| next.get(node).is_some_and(|it| it.as_ref().is_some_and(|it| it.prunes));
        let mut documents = next.iter().chain(&last);
        if !holders.iter().all(prunes)
            || documents.any(|(node, document)| {
                document.as_ref().is_none_or(|it| !holders.contains(node) && may_want(&it.steps, item, path))
            })
        {
            continue;
        }
        let place = if holders.iter().all(is_guess) { "also if it is on" } else { "on" };
        let reason = format!(
            "on {}: it is undone {place} a shared file system, where no node wants it any more",
            fold(&holders)
        );
        let change = ResourceChange::new(
            ResourceVerb::Remove,
            ResourceKind::Configuration,
            inputs.engine.config.redactor.cleaned(item),
            reason,
        );
        // Machines outside of the cluster may use it.
        plan.changes.push(change.with_risk(Risk { interrupts_work: true, ..Risk::default() }));
        orders.paths.insert(item.clone(), path.clone());
        for node in holders {
            orders.released.entry(node).or_default().insert(item.clone());
        }
    }

    for user in users {
        let mut holders = Vec::new();
        for (node, document) in &next {
            let keys: Vec<String> = document.iter().flat_map(|it| keys_of(&it.steps, user)).cloned().collect();
            if !keys.is_empty() {
                orders.keys.entry((*node).clone()).or_default().insert(user.clone(), keys);
                holders.push((*node).clone());
            }
        }
        if !holders.is_empty() {
            let reason =
                format!("they stay for {}, and work on every node that shares the home with these", fold(&holders));
            let name = format!("keys:{user}");
            plan.changes.push(ResourceChange::new(ResourceVerb::Update, ResourceKind::Configuration, name, reason));
        }
    }
    ResourcePlan { orders: Some(Orders::SharedFiles(orders)), ..plan }
}

/// Whether the run configures a node whose agent has given no preview. One with an older agent is asked after its upgrade.
fn is_unasked(prepared: &Prepared, action: &Action) -> bool {
    let status = prepared.replies.get(&action.node).and_then(|reply| reply.as_ref().ok());
    matches!(action.verb, Verb::Configure | Verb::Start)
        && !action.extra
        && !action.follows
        && status.is_none_or(|status| status.speaks_protocol() && prepared.edits.preview(&action.node).is_none())
}

/// The items that leave a node's document, and may be on a shared file system. `None` if the node can have none.
fn possibly_kept(node: &DesiredNode, planned: &PlannedEdit) -> Option<Vec<Kept>> {
    // The program has listed them on its host, or nothing is known.
    if planned.answer.preview().is_some() || planned.edit.has_unknown_past() {
        return Some(Vec::new());
    }
    let applied = items(&planned.edit.applied.as_ref()?.steps);
    let mounts = applied.iter().filter_map(|item| if let Item::Mount(point) = item { Some(point) } else { None });
    let mut folders: Vec<&Path> = mounts.map(Path::new).collect();
    folders.extend(node.host_folders.iter().map(|folder| folder.target.as_path()));

    let is_host = host_of(node).is_some();
    if folders.is_empty() && !is_host {
        return None;
    }
    let may_be_shared = |path: &Path| {
        folders.iter().any(|folder| path.starts_with(folder))
            || is_host && !FOLDERS_OF_SYSTEM.iter().any(|folder| path.starts_with(folder))
    };
    let kept = super::undone(&planned.edit).filter_map(|effect| {
        let path = effect.item.path().filter(|path| may_be_shared(Path::new(path)))?.to_owned();
        Some(Kept { item: effect.item.to_string(), recipe: None, reason: String::new(), shared_file: Some(path) })
    });
    Some(kept.collect())
}

/// Nodes may mount a file system at different paths, so a file with the same name in another folder counts too.
pub(crate) fn may_want(steps: &[Step], item: &str, path: &str) -> bool {
    steps.iter().any(|step| match &step.kind {
        StepKind::File(file) if file.path == path && file.append => {
            step.effects().iter().any(|effect| effect.item.to_string() == item)
                || Item::File(path.to_owned()).to_string() == item
        }
        StepKind::File(FileStep { path: other, .. }) | StepKind::Absent(Absent(other)) => {
            Path::new(other).file_name() == Path::new(path).file_name()
        }
        // Only its manifest has the names of the files in a tree.
        StepKind::Copy(copy) => {
            copy.covers(Path::new(path)) || Path::new(&copy.path).file_name() == Path::new(path).file_name()
        }
        _ => step.effects().iter().any(|effect| {
            let other = effect.item.path().filter(|other| Path::new(other).file_name() == Path::new(path).file_name());
            other.is_some_and(|other| effect.item.to_string().replace(other, path) == item)
        }),
    })
}
