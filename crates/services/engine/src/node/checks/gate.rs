//! Repeats the checks and validators just before a node gets its document, and stops it at what was not approved.

use std::sync::Arc;

use muster_types::ResourceKind;

use crate::agents::link::AgentLink;
use crate::agents::script::Access;
use crate::compile::Rendered;
use crate::inspect::foreign_data::host_of;
use crate::node::configure::{Reloads, apply};
use crate::node::context::NodeRun;
use crate::planning::change_rules::checked_change::{Before, CheckedChange};
use crate::planning::change_rules::examination::{Examiner, Scope};
use crate::planning::change_rules::finding::{Finding, Verdict};
use crate::planning::change_rules::recorded_vars;
use crate::planning::change_rules::stages::{self, Held};
use crate::run::fault::{Fault, Stop};
use crate::run::retry::Tries;

/// The change of one node.
pub(crate) struct Gate {
    link: Arc<dyn AgentLink>,
    rendered: Rendered,
    change: CheckedChange,
}

/// Returns when the node may apply the document. It may have applied the part that its validators need.
pub(crate) async fn pass(node: &mut NodeRun<'_>, link: &Arc<dyn AgentLink>, rendered: &Rendered) -> Result<(), Stop> {
    let Some(gate) = Gate::new(node, link, rendered) else { return Ok(()) };
    let findings = gate.check(node).await?;
    gate.validate(node, findings).await
}

/// Records the variables of a node that has its configuration already. Returns whether its record has changed.
pub(crate) fn record_vars(node: &mut NodeRun<'_>) -> bool {
    if node.desired.is_none_or(|desired| !desired.recipes.has_rules) {
        return false;
    }
    let rendered = node.run.state.with_members(|members| node.run.desired_state.render(node.name(), members));
    let current =
        rendered.ok().filter(|rendered| node.record.document_hash.as_deref() == Some(rendered.document.hash()));
    current.is_some_and(|rendered| recorded_vars::add(&mut node.record, &rendered))
}

impl Gate {
    pub(crate) fn new(node: &NodeRun<'_>, link: &Arc<dyn AgentLink>, rendered: &Rendered) -> Option<Self> {
        let is_as_planned = node.tally.applied == 0 && !node.creation.is_new;
        let status = node.run.replies.get(node.name()).and_then(|reply| reply.as_ref().ok()).filter(|_| is_as_planned);
        let before = Before {
            record: Some(&node.record),
            status,
            fails_health_checks: !node.action.failing.is_empty(),
            is_rollback: node.run.desired_state.is_rollback(),
        };
        let change = CheckedChange::of_document(before, rendered)?;
        Some(Self { link: Arc::clone(link), rendered: rendered.clone(), change })
    }

    /// Returns the findings of validators that a part of the document may still end.
    pub(crate) async fn check(&self, node: &mut NodeRun<'_>) -> Result<Vec<Finding>, Stop> {
        let findings = self.objections(node, Scope::Everything).await;
        // A survey is not repeated, so its refusal holds also in a run that only ends access.
        let mut own = node.run.changes.iter().filter(|change| change.node.as_ref() == Some(node.name()));
        if findings.is_empty()
            && let Some(change) = own.find(|change| change.is_refused && change.kind == ResourceKind::Configuration)
        {
            let fault = Fault::new(change.reason.clone(), "correct the file or the node, and run `muster up` again");
            return Err(self.stop(node, fault));
        }

        let has_stage = stages::before_files(&self.change).or_else(|| self.before_reloads(node, &findings)).is_some();
        if findings.iter().all(|finding| has_stage && finding.is_about_file()) {
            return Ok(findings);
        }
        Err(self.refuse(node, &findings))
    }

    pub(crate) async fn validate(&self, node: &mut NodeRun<'_>, mut findings: Vec<Finding>) -> Result<(), Stop> {
        if (!findings.is_empty() || self.change.validates_copies())
            && let Some(held) = stages::before_files(&self.change)
        {
            self.apply_without(node, held).await?;
            findings = self.objections(node, Scope::Validators).await;
        }
        if !findings.is_empty()
            && findings.iter().all(Finding::is_about_file)
            && let Some(held) = self.before_reloads(node, &findings)
        {
            self.apply_without(node, held).await?;
            findings = self.objections(node, Scope::InstalledFiles).await;
        }
        if !findings.is_empty() {
            return Err(self.refuse(node, &findings));
        }

        recorded_vars::add(&mut node.record, &self.rendered);
        Ok(())
    }

    /// Applies the part of the document that needs no other node.
    pub(crate) async fn write_files(&self, node: &mut NodeRun<'_>) -> Result<(), Stop> {
        self.apply_without(node, stages::only_files(&self.change)).await
    }

    async fn apply_without(&self, node: &mut NodeRun<'_>, held: Held) -> Result<(), Stop> {
        let mut part = self.rendered.clone();
        part.origins.held = held;
        node.tally.has_staged = true;
        Box::pin(apply(node, &self.link, &part, Reloads::IfChanged)).await
    }

    fn before_reloads(&self, node: &NodeRun<'_>, findings: &[Finding]) -> Option<Held> {
        stages::before_reloads(&self.change, findings, node.desired.and_then(host_of).is_some())
    }

    async fn objections(&self, node: &NodeRun<'_>, scope: Scope) -> Vec<Finding> {
        let access = Access::Agent(&*self.link);
        let examiner = Examiner { node: node.name(), access, redactor: &node.run.emitter.redactor };
        let mut findings = examiner.examine(&self.change, scope).await;
        findings.retain(|finding| finding.verdict != Verdict::Warning);
        // A first configuration is never reverted.
        findings.retain(|finding| !(self.change.is_first && finding.verdict == Verdict::Irreversible));
        findings.retain(|finding| !finding.is_approved(node.name(), node.run.changes));
        findings
    }

    fn refuse(&self, node: &mut NodeRun<'_>, findings: &[Finding]) -> Stop {
        let describe = |finding: &Finding| {
            let entry = finding.entry(node.name());
            let remark = if entry.is_refused { "" } else { ", which nobody has approved" };
            format!("the configuration {} is not applied: {}{remark}", entry.name, entry.reason)
        };
        let reason = findings.iter().map(describe).collect::<Vec<_>>().join("; ");
        let hint = "correct the file or the node, and run `muster up` again, whose plan names the current risks";
        self.stop(node, Fault::new(reason, hint))
    }

    /// Ends the node's change. Without a step in its failure, the end of the run sends it the revocations.
    pub(crate) fn stop(&self, node: &mut NodeRun<'_>, fault: Fault) -> Stop {
        // Neither another try nor another machine may get around a refusal.
        node.tries = Tries::new(None);
        let is_untouched = !node.tally.has_staged && node.tally.applied == 0 && !self.change.is_first;
        Fault { is_untouched, ..fault }.into()
    }
}
