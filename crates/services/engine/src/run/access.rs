//! Tries settings that could lock the owner out, and confirms them over a new connection. The node undoes what is not confirmed.
//!
//! The first node of each group is tried alone. After a failure, the run tries no other node.

use std::collections::BTreeSet;
use std::time::Duration;

use muster_cloudinit::{Step, StepKind, parse_document};
use muster_plan::Verb;
use muster_recipe::AccessSpec;
use muster_stdx::{Backoff, chain};
use muster_types::{GroupName, NodeName, Phase};
use tokio::sync::{Mutex, MutexGuard};

use crate::agents::output::{Output, output};
use crate::compile::Hook;
use crate::node::context::NodeRun;
use crate::node::drain;
use crate::run::fault::{Fault, Stop};
use crate::run::retry::Tries;

const TRY_LIMIT: Duration = Duration::from_mins(2);
/// Less than the minute after which a node undoes the settings.
const CONFIRM_LIMIT: Duration = Duration::from_secs(40);
/// A node that refuses this often has refused for good; one that is silent gets the whole time.
const CONFIRM_TRIES: u32 = 5;

#[derive(Default)]
pub(crate) struct AccessTrials {
    /// The groups of which a node has confirmed its settings. Locked while a node is tried alone.
    confirmed: Mutex<BTreeSet<GroupName>>,
    failed: parking_lot::Mutex<Option<NodeName>>,
}

/// Held by a node that is tried alone.
pub(crate) type AccessTurn<'a> = Option<MutexGuard<'a, BTreeSet<GroupName>>>;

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

/// Makes a working node whose settings change wait before anything is done to it. Other nodes wait only before their trial, since
/// they may need each other to become healthy. The error is the node whose trial has failed.
pub(crate) async fn wait_for_turn(node: &mut NodeRun<'_>, before: Phase) -> Result<(), NodeName> {
    let (run, Some(desired)) = (node.run, node.desired) else { return Ok(()) };
    let works = node.action.verb == Verb::Configure && before == Phase::Ready && node.action.failing.is_empty();
    if !works || desired.recipes.access.is_empty() {
        return Ok(());
    }
    let Ok(new) = run.state.with_members(|members| run.desired_state.render(node.name(), members)) else {
        return Ok(());
    };
    let steps = |text: &str| parse_document(text).map(|document| document.steps).unwrap_or_default();
    let old = node.record.document.as_ref().map(|old| steps(old.expose())).unwrap_or_default();
    if differs(&desired.recipes.access, [&old, &steps(&new.document)]) {
        node.access_turn = run.access.turn(&desired.group).await?;
    }
    Ok(())
}

/// For a node that has failed: if it had the turn, the others stay as they are.
pub(crate) fn give_up_turn(node: &mut NodeRun<'_>) {
    if let Some(_turn) = node.access_turn.take() {
        node.run.access.fail(node.name());
    }
}

/// Tries and confirms the settings that are not in force yet.
pub(crate) async fn bring_into_force(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let (run, Some(desired)) = (node.run, node.desired) else { return Ok(()) };
    for AccessSpec { program, .. } in &desired.recipes.access {
        let link = node.link()?;
        let checked = tokio::time::timeout(TRY_LIMIT, output(&*link, &format!("{program} check"))).await;
        if matches!(checked, Ok(Ok(Output { code: 0, .. }))) {
            continue;
        }
        // Neither another try nor another machine would help.
        node.tries = Tries::new(None);
        if node.access_turn.is_none() {
            node.enter(Phase::Checking, "its turn to try the settings for access").await;
            node.access_turn = run.access.turn(&desired.group).await.map_err(|failed| {
                let reason = format!("its settings for access are not tried, since those of {failed} have failed");
                Fault::new(reason, format!("repair {failed}; the next `muster up` continues from here"))
            })?;
        }
        try_and_confirm(node, program).await.inspect_err(|_| run.access.fail(&desired.name))?;
        if let Some(confirmed) = &mut node.access_turn {
            confirmed.insert(desired.group.clone());
        }
    }
    node.access_turn = None;
    Ok(())
}

async fn try_and_confirm(node: &mut NodeRun<'_>, program: &str) -> Result<(), Stop> {
    let hook = Hook { on: vec![node.name().clone()], command: format!("{program} try"), timeout: TRY_LIMIT };
    drain::run_hook(node, "access", &hook, TRY_LIMIT).await?;
    node.enter(Phase::Checking, "a new connection, which confirms the settings for access").await;
    let mut reason = "no answer".to_owned();
    let confirming = async {
        let mut backoff = Backoff::from_millis(250, 2000).tries(CONFIRM_TRIES);
        loop {
            match confirm(node, program).await {
                Ok(()) => return true,
                Err(cause) => reason = cause,
            }
            if !backoff.wait().await {
                return false;
            }
        }
    };
    if tokio::time::timeout(CONFIRM_LIMIT, confirming).await == Ok(true) {
        return Ok(());
    }
    let reason = format!("no new connection could confirm its settings for access, so it undoes them: {reason}");
    let hint = "correct the settings of its firewall or of sshd in the file; in a minute, run `muster up` again";
    Err(Fault { step: Some("access".to_owned()), ..Fault::new(reason, hint) }.into())
}

/// The log-in comes first: the command fails if the settings were undone meanwhile.
async fn confirm(node: &NodeRun<'_>, program: &str) -> Result<(), String> {
    if let Some(machine) = &node.record.machine {
        let dialer = node.run.config.providers.of(machine).own_dialer();
        dialer.log_in_anew(machine).await.map_err(|error| chain(&error))?;
    }
    let link = node.link().map_err(|_| "it has no address")?;
    match output(&*link, &format!("{program} confirm")).await.map_err(|error| error.to_string())? {
        Output { code: 0, .. } => Ok(()),
        Output { last_line, .. } => Err(last_line),
    }
}
