//! Changes the configuration of a node in three steps: `prepare` changes nothing, `apply` runs the steps of the document, and
//! `check` waits until the node is healthy.

use std::sync::Arc;

use muster_types::Phase;
use tokio::sync::{AcquireError, SemaphorePermit};
use tokio::time::Instant;

use crate::agents::link::AgentLink;
use crate::compile::{Members, Rendered};
use crate::members::versions::Version;
use crate::node::checks::gate::Gate;
use crate::node::configure::{self, Reloads, apply};
use crate::node::context::NodeRun;
use crate::node::restore::NodeRestore;
use crate::node::volumes::presence;
use crate::node::{checks, owner_tasks, turns};
use crate::planning::change_rules::finding::Finding;
use crate::planning::edits::executed_commands::{Rendering, record_ran_as};
use crate::rollout::turns::TurnGuard;
use crate::run::fault::Stop;
use crate::stored;

/// A document that its node is ready to apply.
pub(crate) struct Change<'a> {
    pub(crate) link: Arc<dyn AgentLink>,
    /// The version of the member list in the document.
    version: Version,
    pub(crate) rendered: Rendered,
    restore: Option<NodeRestore>,
    /// With the findings of validators that a part of the document may still end.
    gate: Option<Box<(Gate, Vec<Finding>)>>,
    load_has_begun: bool,
    begun: Instant,
    _turn: Option<TurnGuard<'a>>,
    _slot: Result<SemaphorePermit<'a>, AcquireError>,
}

impl<'a> Change<'a> {
    /// Waits for the addresses in the document and for the node's turn, and repeats the checks of the plan.
    pub(crate) async fn prepare(node: &mut NodeRun<'a>) -> Result<Self, Stop> {
        let run = node.run;
        configure::check_system(node).await?;
        turns::wait_for_lower_numbers(node).await;
        let (version, rendered) = configure::render(node).await?;
        let turn = turns::configuration_turn(node).await;
        let slot = run.agent_slots.acquire().await;

        node.enter(Phase::Configuring, "").await;
        let link = node.link()?;
        let restore = NodeRestore::pending(node)?;
        Box::pin(presence::require_data(node, &rendered)).await?;
        let gate = match Gate::new(node, &link, &rendered) {
            Some(gate) => {
                let findings = Box::pin(gate.check(node)).await?;
                Some(Box::new((gate, findings)))
            }
            None => None,
        };
        let begun = Instant::now();
        Ok(Self { link, version, rendered, restore, gate, load_has_begun: false, begun, _turn: turn, _slot: slot })
    }

    pub(crate) async fn apply(&mut self, node: &mut NodeRun<'_>) -> Result<(), Stop> {
        let (link, rendered) = (&self.link, &self.rendered);
        if let Some((gate, findings)) = self.gate.as_deref() {
            Box::pin(gate.validate(node, findings.clone())).await?;
        }
        if let Some(restore) = &self.restore {
            // Its units must not start on empty places.
            node.tally.has_staged = true;
            Box::pin(restore.hold_units(node)).await?;
            Box::pin(apply(node, link, &NodeRestore::without_units(rendered), Reloads::IfChanged)).await?;
            self.load_has_begun = Box::pin(restore.put_files(node)).await?;
        }

        self.begun = Instant::now();
        Box::pin(apply(node, link, rendered, Reloads::IfChanged)).await?;
        if self.restore.is_none() {
            if checks::needs_reload(node) {
                // The first run has restored missing files and services, which commands such as `systemctl reload` need.
                Box::pin(apply(node, link, rendered, Reloads::Always)).await?;
            }
            self.count_as_applied(node);
        }
        Ok(())
    }

    /// Completes a restore, which needs running software, records the document, and runs the health checks.
    pub(crate) async fn check(self, node: &mut NodeRun<'_>) -> Result<(), Stop> {
        let (link, rendered) = (&self.link, &self.rendered);
        if let Some(restore) = &self.restore {
            // After `load`, the checks may fail until the reloads have run.
            if node.record.document_hash.is_none() && !self.load_has_begun {
                checks::run_checks(node, link, rendered).await?;
            }
            Box::pin(restore.load(node)).await?;
            // The accounts and passwords of the file take the place of the restored ones.
            Box::pin(apply(node, link, rendered, Reloads::Always)).await?;
            Box::pin(restore.finish(node)).await?;
            self.count_as_applied(node);
        }

        owner_tasks::record_survey(node);
        // An edited command that was left out may get its former text back.
        if node.outdated.is_empty() {
            let (desired_state, name) = (node.run.desired_state, node.name().clone());
            let record =
                |members: &Members| record_ran_as(Rendering { desired_state, node: &name, members }, &mut node.record);
            node.run.state.with_members(record);
        }
        let is_edit = node.record.document_hash.as_ref().is_some_and(|hash| hash != rendered.document.hash());
        stored::set_applied(&mut node.record, &rendered.document);

        if is_edit {
            // The plan of an edit names the reloads that run, also if its steps find nothing to change.
            checks::run_checks(node, link, rendered).await?;
        } else {
            Box::pin(configure::become_healthy(node, link, rendered)).await?;
        }
        if rendered.follows {
            node.run.state.mark_applied(node.name(), self.version, rendered.left_out.clone());
        }
        Ok(())
    }

    fn count_as_applied(&self, node: &mut NodeRun<'_>) {
        if node.tally.applied == 0 {
            node.run.pace.done(&node.action.group, self.begun.elapsed());
        }
        node.tally.applied += 1;
    }
}
