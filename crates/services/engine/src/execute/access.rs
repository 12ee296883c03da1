//! Tries settings that could lock the owner out, and confirms them over a new connection. The node undoes what is not confirmed.
//!
//! An edit of such settings is always a rollout. New nodes have no batches, and the first host of a run is confirmed
//! before these settings are in force. So here the first node of each group is tried alone, and no other after a failure.

use std::time::Duration;

use muster_plan::Turn;
use muster_recipe::AccessSpec;
use muster_types::Phase;

use crate::agents::script::{NodeScript, Output};
use crate::compile::Hook;
use crate::node::context::NodeRun;
use crate::node::drain;
use crate::node::trial::confirmation::{Subject, confirm};
use crate::rollout::turns::TurnGuard;
use crate::run::fault::{Fault, Stop};
use crate::run::retry::Tries;

const TRY_LIMIT: Duration = Duration::from_mins(2);
/// Less than the minute after which a node undoes the settings.
const CONFIRM_LIMIT: Duration = Duration::from_secs(40);

/// Tries and confirms the settings that are not in force yet.
pub(crate) async fn bring_into_force(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let (run, Some(desired)) = (node.run, node.desired) else { return Ok(()) };
    let mut turn = None;
    for AccessSpec { program, .. } in &desired.recipes.access {
        let link = node.link()?;
        let checked = NodeScript::new(&format!("{program} check"), TRY_LIMIT).output(&*link).await;
        if matches!(checked, Ok(Output { code: 0, .. })) {
            continue;
        }
        // Neither another try nor another machine would help.
        node.tries = Tries::new(None);
        if turn.is_none() {
            node.enter(Phase::Checking, "its turn to try the settings for access").await;
            turn = Some(run.turns.take(Turn::Access(desired.group.clone())).await);
        }
        if let Some(failed) = turn.as_ref().and_then(TurnGuard::failure) {
            let reason = format!("its settings for access are not tried, since those of {failed} have failed");
            return Err(Fault::new(reason, format!("repair {failed}; the next `muster up` continues from here")).into());
        }
        try_and_confirm(node, program).await.inspect_err(|_| turn.iter().for_each(|turn| turn.fail(&desired.name)))?;
    }
    turn.inspect(TurnGuard::pass);
    Ok(())
}

async fn try_and_confirm(node: &mut NodeRun<'_>, program: &str) -> Result<(), Stop> {
    let _slot = node.run.access_slots.acquire().await;
    let hook =
        Hook { on: vec![node.name().clone()], each: false, command: format!("{program} try"), timeout: TRY_LIMIT };
    drain::run_hook(node, "access", &hook, TRY_LIMIT).await?;
    confirm(node, Subject::Access(program), CONFIRM_LIMIT, Duration::ZERO).await
}
