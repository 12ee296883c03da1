//! Runs the `cluster_health` checks of recipes at the end of a run: nodes that are healthy one by one may still form two
//! clusters.

use std::collections::BTreeSet;
use std::time::Duration;

use muster_api::EventBody;
use muster_types::{GroupName, NodeName, Phase};
use tokio::time::Instant;

use crate::agents::link::AgentLink;
use crate::agents::script::{NodeScript, ScriptError};
use crate::compile::{Hook, HookKind};
use crate::desired_state::DesiredState;
use crate::engine::events::Emitter;
use crate::run::outcome::NodeOutcome;
use crate::{Engine, EngineError, Overrides};

const PAUSE: Duration = Duration::from_secs(1);
const HINT: &str = "each node passes its own checks: compare how they see each other, with `muster exec`";

impl Engine {
    /// Runs each check for the first node of its group, if all nodes are ready. A failure becomes the result of that node; its
    /// record is not changed, since nothing may be wrong with the node itself.
    pub(crate) async fn check_cluster(
        &self,
        desired_state: &dyn DesiredState,
        requested: &Overrides,
        emitter: &Emitter,
        outcomes: &mut [NodeOutcome],
    ) -> Result<(), EngineError> {
        let now = Box::pin(self.prepare(desired_state, requested)).await?;
        let is_ready = |node: &NodeName| {
            let record = now.observation.records.get(node);
            now.replies.get(node).is_some_and(Result::is_ok)
                && record.is_some_and(|record| record.phase == Phase::Ready && record.drained.is_none())
        };
        if !now.desired.iter().all(|node| is_ready(&node.name)) {
            return Ok(());
        }
        let (mut groups, mut checks) = (BTreeSet::new(), Vec::<(&GroupName, Hook)>::new());
        for node in now.desired.iter().filter(|node| groups.insert(&node.group)) {
            // The trial rendering has reported mistakes, and all nodes have joined.
            for hook in desired_state.hooks(&node.name, HookKind::ClusterHealth, &now.known.members).unwrap_or_default()
            {
                if !checks.iter().any(|(_, known)| known.command == hook.command) {
                    checks.push((&node.group, hook));
                }
            }
        }
        for (group, hook) in checks {
            let Some(on) = hook.on.first() else { continue };
            let Some(address) = now.observation.machine(on).and_then(|machine| machine.addresses.first()) else {
                continue;
            };
            let link = self.config.links.node(on, *address);
            let result = passes(&*link, &hook, emitter, on).await;
            match (result, outcomes.iter_mut().find(|outcome| outcome.name == *on)) {
                (Ok(found), _) => {
                    let (provider, topic) = (group.to_string(), "cluster".to_owned());
                    emitter.emit(EventBody::Checked { provider, topic, found }).await;
                }
                (Err(reason), Some(outcome)) => {
                    let seconds = hook.timeout.as_secs();
                    outcome.phase = Phase::Failed;
                    outcome.reason =
                        format!("the check of the whole cluster did not pass within {seconds} s: {reason}");
                    outcome.step = Some(HookKind::ClusterHealth.as_str().to_owned());
                    HINT.clone_into(&mut outcome.hint);
                }
                (Err(_), None) => {}
            }
        }
        Ok(())
    }
}

/// Repeats a check until it passes or its time is over. Returns the last line of its output in both cases.
async fn passes(link: &dyn AgentLink, hook: &Hook, emitter: &Emitter, node: &NodeName) -> Result<String, String> {
    let deadline = Instant::now() + hook.timeout;
    let mut reason = None;
    loop {
        let limit = deadline.saturating_duration_since(Instant::now());
        let found = match NodeScript::new(&hook.command, limit).output(link).await {
            Ok(output) if output.code == 0 => {
                if reason.is_some() {
                    emitter.phase(node, Phase::Ready, "", "").await;
                }
                return Ok(output.last_line);
            }
            Ok(output) => output.last_line,
            Err(ScriptError::TimedOut) => break,
            Err(error) => error.to_string(),
        };
        if reason.as_ref() != Some(&found) {
            emitter.phase(node, Phase::Checking, &format!("the whole cluster: {found}"), "").await;
            reason = Some(found);
        }
        if Instant::now() + PAUSE >= deadline {
            break;
        }
        tokio::time::sleep(PAUSE).await;
    }
    Err(reason.unwrap_or_else(|| "no answer".to_owned()))
}
