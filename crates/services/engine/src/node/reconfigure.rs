//! Reconfigures nodes whose files list other nodes, when those are added, removed or changed.

use muster_plan::Turn;
use muster_types::{NodeName, Phase};

use crate::compile::Rendered;
use crate::config::Drain;
use crate::engine::name_list::some;
use crate::members::versions::FollowerFailed;
use crate::node::checks::{self, gate};
use crate::node::configure::{self, Reloads};
use crate::node::context::NodeRun;
use crate::node::owner_tasks;
use crate::node::volumes::presence;
use crate::run::fault::{Fault, Stop};
use crate::stored;

/// Returns when the members will not change any more and the node's configuration is up to date. Each update includes all
/// changes so far. `is_held`: the document would also bring an edit that the node must not get yet.
pub(crate) async fn apply_updates(node: &mut NodeRun<'_>, is_held: bool) -> Result<(), Stop> {
    let run_state = &node.run.state;
    let Some(mut version) = run_state.follows_at(node.name()) else { return Ok(()) };
    while run_state.wait_for_change(version).await {
        run_state.gather(node.run.config.limits.gather).await;
        let seen;
        let rendered;
        (seen, rendered) = configure::render(node).await?;
        let left_out = rendered.left_out.clone();
        if node.record.document_hash.as_deref() != Some(rendered.document.hash()) && !is_held {
            let turn = node.run.turns.take(Turn::Configuration(node.action.group.clone())).await;
            if let Some(failed) = turn.failure() {
                let message = format!("not changed: a change has failed on {failed}");
                node.run.emitter.warn(Some(node.name()), message.clone()).await;
                run_state.stop_following(node.name(), &message);
                return Ok(());
            }
            apply_update(node, rendered).await.inspect_err(|_| turn.fail(&node.action.node))?;
        }
        version = seen;
        run_state.mark_applied(node.name(), version, left_out);
    }
    Ok(())
}

/// Applies a new configuration, and records it after its checks have passed. After a crash, the next run gets the state
/// from the agent.
pub(crate) async fn apply_update(node: &mut NodeRun<'_>, rendered: Rendered) -> Result<(), Stop> {
    let _slot = node.run.agent_slots.acquire().await;
    node.enter(Phase::Configuring, "").await;
    let link = node.link()?;
    Box::pin(presence::require_data(node, &rendered)).await?;
    Box::pin(gate::pass(node, &link, &rendered)).await?;
    node.tally.applied += 1;
    configure::apply(node, &link, &rendered, Reloads::IfChanged).await?;
    owner_tasks::record_survey(node);
    stored::set_applied(&mut node.record, &rendered.document);
    checks::run_checks(node, &link, &rendered).await?;
    node.record.phase = Phase::Ready;
    node.record.reason = std::mem::take(&mut node.outdated);
    node.save().await?;
    node.enter(Phase::Ready, "").await;
    node.tally.ready_after = node.tally.begun.elapsed();
    Ok(())
}

/// Returns when the nodes that it depends on have it in their configuration, if they list it.
pub(crate) async fn wait_until_listed(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let waits_for = node.run.state.not_listing(node.name());
    if !waits_for.is_empty() {
        node.enter(Phase::Configuring, &format!("the new configuration of {}", some(&waits_for))).await;
    }
    node.run.state.wait_until_listed(node.name()).await.map_err(|FollowerFailed { follower, reason }| {
        let hint = repair_hint(&follower);
        Fault::new(format!("{follower} could not be reconfigured for it: {reason}"), hint).into()
    })
}

/// Removes the node from the configuration of the others, and returns when that is done.
pub(crate) async fn wait_until_unlisted(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let returns = node.desired.is_some();
    node.run.state.leave(node.name());
    let Err(FollowerFailed { follower, reason }) = node.run.state.left(node.name(), returns).await else {
        return Ok(());
    };
    let message = format!("{follower} could not be reconfigured for its removal: {reason}");
    if node.run.config.drain == Drain::Skip {
        node.run.emitter.warn(Some(node.name()), message).await;
        return Ok(());
    }
    Err(Fault::new(message, format!("{}; or remove it anyway with `--no-drain`", repair_hint(&follower))).into())
}

fn repair_hint(follower: &NodeName) -> String {
    format!("repair {follower}, then run `muster up` again to continue")
}
