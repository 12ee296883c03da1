//! Runs the checks and validators of an edit on a machine. Changes nothing.

use muster_types::NodeName;

use super::checked_change::CheckedChange;
use super::finding::Finding;
pub(crate) use super::script::Scope;
use super::script::Script;
use crate::Redactor;
use crate::agents::script::{Access, NodeScript, ScriptError};

/// The folder of the script has a random name, which must not change the hash of a plan.
const STAGE: &str = "/run/muster-check.";
const RANDOM_BYTES: usize = 6;

pub(crate) struct Examiner<'a> {
    pub(crate) node: &'a NodeName,
    pub(crate) access: Access<'a>,
    pub(crate) redactor: &'a Redactor,
}

/// Whether the edit concerns any check or validator.
pub(crate) fn is_needed(change: &CheckedChange) -> bool {
    change.checked_recipes().next().is_some()
        || change.returning_recipes().next().is_some()
        || !change.validated_paths().is_empty()
}

impl Examiner<'_> {
    /// Returns no finding only if every command has ended without an objection.
    pub(crate) async fn examine(&self, change: &CheckedChange, scope: Scope) -> Vec<Finding> {
        let Some(script) = Script::new(self.node, change, scope) else { return Vec::new() };
        let answer = NodeScript::secret(&script.text(), script.timeout()).stdout(self.access).await;
        let answer = answer.map_err(|error| match error {
            ScriptError::Failed { reason } => format!("it cannot run: {reason}"),
            error => error.to_string(),
        });
        let subjects = script.subjects.iter();
        let mut findings: Vec<Finding> = match answer {
            Ok(output) => {
                let output = self.cleaned(&output);
                subjects.enumerate().flat_map(|(number, subject)| subject.findings(number, &output)).collect()
            }
            Err(cause) => subjects.map(|subject| subject.unknown(&self.cleaned(&cause))).collect(),
        };

        // In a rollback, both versions of a recipe may name the same risk.
        let mut entries = Vec::new();
        findings.retain(|finding| {
            let entry = finding.entry(self.node);
            let is_new = !entries.contains(&entry);
            entries.push(entry);
            is_new
        });
        findings
    }

    fn cleaned(&self, text: &str) -> String {
        let text = self.redactor.cleaned(text);
        let mut parts = text.split(STAGE);
        let first = parts.next();
        let others = parts.map(|part| part.get(RANDOM_BYTES..).unwrap_or(part));
        first.into_iter().chain(others).collect::<Vec<_>>().join("…")
    }
}
