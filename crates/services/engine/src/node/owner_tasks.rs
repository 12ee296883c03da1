//! Runs what follows the health checks of a node: `once`, `publish` and the hook `join`. Their results are stored in the node's
//! record, and so are lost with its machine.

use muster_types::{Phase, Redacted};

use crate::agents::script::{NodeScript, Output, ScriptError, VALUE_BYTES_MAX};
use crate::compile::{Hook, HookKind, NodeValues, OwnerTask};
use crate::node::context::NodeRun;
use crate::node::drain::{self, Reason};
use crate::providers::token::new_token;
use crate::run::fault::{Fault, Stop};

/// Gives a new machine its id, before other nodes are rendered with it.
pub(crate) fn name_machine(node: &mut NodeRun<'_>) {
    if node.record.document.is_none() && !node.record.values.contains_key(NodeValues::MACHINE) {
        set_value(node, NodeValues::MACHINE, new_token().to_string());
    }
}

/// Copies what surveys have decided for the node into its record. Returns whether that has changed it.
pub(crate) fn record_survey(node: &mut NodeRun<'_>) -> bool {
    let text = node.run.state.with_members(|members| {
        let surveyed = &*members.0.get(node.name())?.values.surveyed;
        serde_json::to_string(surveyed).ok().filter(|_| !surveyed.is_empty()).map(Redacted::new)
    });
    let before = node.record.values.remove(NodeValues::SURVEYED);
    node.record.values.extend(text.clone().map(|text| (NodeValues::SURVEYED.to_owned(), text)));
    before != text
}

pub(crate) async fn run_owner_tasks(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let (run, Some(desired)) = (node.run, node.desired) else { return Ok(()) };
    for task in &desired.recipes.tasks {
        if !task.once {
            let value = published(node, task).await?;
            run.emitter.redactor.add_published(vec![Redacted::new(value.clone())]);
            accept_changes(node).await?;
            set_value(node, &task.key, value);
            continue;
        }
        let _only_one = run.once.lock().await;
        // Every node keeps the record, so that the command runs again only if all their machines are lost.
        if !run.state.any_has(&task.key) {
            let hook =
                Hook { on: vec![node.name().clone()], each: false, command: task.path.clone(), timeout: task.timeout };
            drain::run_hook(node, &task.key, &hook, task.timeout).await?;
            accept_changes(node).await?;
        }
        set_value(node, &task.key, String::new());
        node.save().await?;
    }
    if desired.recipes.has_join_hook && !node.record.values.contains_key(NodeValues::JOINED) {
        drain::run_hooks(node, HookKind::Join, Reason::Join).await?;
        accept_changes(node).await?;
        set_value(node, NodeValues::JOINED, String::new());
    }
    Ok(())
}

/// A script may delete an installer that came with an archive, and no repair must bring that back.
async fn accept_changes(node: &NodeRun<'_>) -> Result<(), Stop> {
    if node.desired.is_none_or(|desired| desired.recipes.setup.is_empty()) {
        return Ok(());
    }
    let generation = node.run.hold.check()?;
    if let Err(error) = node.link()?.ask(&muster_api::ACCEPT_CHANGES, &generation).await {
        let message = format!("what the scripts of its recipes have changed may count as drift: {error}");
        node.run.emitter.warn(Some(node.name()), message).await;
    }
    Ok(())
}

fn set_value(node: &mut NodeRun<'_>, key: &str, value: String) {
    node.record.values.insert(key.to_owned(), Redacted::new(value));
    node.run.state.set_values(node.name(), NodeValues::of(node.record.values.clone()));
}

async fn published(node: &mut NodeRun<'_>, task: &OwnerTask) -> Result<String, Stop> {
    node.enter(Phase::Checking, &format!("the value {}", task.key)).await;
    let link = node.link()?;
    let reason = match NodeScript::new(&task.path, task.timeout).output(&*link).await {
        Ok(Output { code: 0, stdout, .. }) if stdout.len() > VALUE_BYTES_MAX => {
            format!("it has printed more than {} KiB", VALUE_BYTES_MAX >> 10)
        }
        Ok(Output { code: 0, stdout, .. }) if stdout.trim().is_empty() => "it has printed nothing".to_owned(),
        Ok(Output { code: 0, stdout, .. }) => return Ok(stdout.trim_end().to_owned()),
        Ok(Output { code, last_error, .. }) => format!("exit code {code}: {last_error}"),
        Err(ScriptError::TimedOut) => format!("it did not end within {} s", task.timeout.as_secs()),
        Err(error) => error.to_string(),
    };
    let hint = format!("try it with `muster exec {} -- {}`, then run `muster up` again", node.name(), task.path);
    Err(Fault { step: Some(task.key.clone()), ..Fault::new(format!("{} failed: {reason}", task.key), hint) }.into())
}
