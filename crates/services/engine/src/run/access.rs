//! Tries settings that could lock the owner out, and confirms them over a new connection. The node undoes what is not confirmed.
//!
//! An edit of such settings is always a rollout. New nodes have no batches, so here the first of each group is tried
//! alone, and no other after a failure.

use std::collections::BTreeSet;
use std::time::Duration;

use muster_cloudinit::{Step, StepKind};
use muster_recipe::AccessSpec;
use muster_types::{GroupName, NodeName, Phase};
use tokio::sync::{Mutex, MutexGuard};

use crate::agents::output::{Output, output};
use crate::compile::Hook;
use crate::node::context::NodeRun;
use crate::node::drain;
use crate::run::fault::{Fault, Stop};
use crate::run::retry::Tries;
use crate::run::rollout::confirmation::{Subject, confirm};

const TRY_LIMIT: Duration = Duration::from_mins(2);
/// Less than the minute after which a node undoes the settings.
const CONFIRM_LIMIT: Duration = Duration::from_secs(40);

#[derive(Default)]
pub(crate) struct AccessTrials {
    /// The groups of which a node has confirmed its settings. Locked while a node is tried alone.
    confirmed: Mutex<BTreeSet<GroupName>>,
    failed: parking_lot::Mutex<Option<NodeName>>,
}

/// Held by a node that is tried alone.
type AccessTurn<'a> = Option<MutexGuard<'a, BTreeSet<GroupName>>>;

impl AccessTrials {
    /// The error is the node whose trial has failed.
    async fn turn(&self, group: &GroupName) -> Result<AccessTurn<'_>, NodeName> {
        let confirmed = self.confirmed.lock().await;
        self.failed.lock().clone().map_or_else(|| Ok((!confirmed.contains(group)).then_some(confirmed)), Err)
    }

    fn fail(&self, node: &NodeName) {
        self.failed.lock().get_or_insert_with(|| node.clone());
    }
}

/// Whether two configurations differ in the files with such settings.
pub(crate) fn differs(access: &[AccessSpec], [old, new]: [&[Step]; 2]) -> bool {
    let content = |steps: &[Step], path: &String| {
        steps.iter().find_map(|step| match &step.kind {
            StepKind::File(file) if file.path == *path => Some(file.content.clone()),
            _ => None,
        })
    };
    access.iter().flat_map(|access| &access.files).any(|path| content(old, path) != content(new, path))
}

/// Tries and confirms the settings that are not in force yet.
pub(crate) async fn bring_into_force(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let (run, Some(desired)) = (node.run, node.desired) else { return Ok(()) };
    let mut turn = None;
    for AccessSpec { program, .. } in &desired.recipes.access {
        let link = node.link()?;
        let checked = tokio::time::timeout(TRY_LIMIT, output(&*link, &format!("{program} check"))).await;
        if matches!(checked, Ok(Ok(Output { code: 0, .. }))) {
            continue;
        }
        // Neither another try nor another machine would help.
        node.tries = Tries::new(None);
        if turn.is_none() {
            node.enter(Phase::Checking, "its turn to try the settings for access").await;
            turn = run.access.turn(&desired.group).await.map_err(|failed| {
                let reason = format!("its settings for access are not tried, since those of {failed} have failed");
                Fault::new(reason, format!("repair {failed}; the next `muster up` continues from here"))
            })?;
        }
        try_and_confirm(node, program).await.inspect_err(|_| run.access.fail(&desired.name))?;
        if let Some(confirmed) = &mut turn {
            confirmed.insert(desired.group.clone());
        }
    }
    Ok(())
}

async fn try_and_confirm(node: &mut NodeRun<'_>, program: &str) -> Result<(), Stop> {
    let hook =
        Hook { on: vec![node.name().clone()], each: false, command: format!("{program} try"), timeout: TRY_LIMIT };
    drain::run_hook(node, "access", &hook, TRY_LIMIT).await?;
    confirm(node, Subject::Access(program), CONFIRM_LIMIT).await
}
