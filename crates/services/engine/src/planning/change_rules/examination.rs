//! Runs the checks and validators of an edit on a machine. Changes nothing.

use muster_types::NodeName;

use super::edit::Edit;
use super::finding::Finding;
pub(crate) use super::script::Scope;
use super::script::Script;
use crate::Redactor;
use crate::agents::output::collect;
use crate::inspect::foreign_data::Access;

/// The folder of the script has a random name, which must not change the hash of a plan.
const STAGE: &str = "/run/muster-check.";
const RANDOM_BYTES: usize = 6;

pub(crate) struct Examiner<'a> {
    pub(crate) node: &'a NodeName,
    pub(crate) access: Access<'a>,
    pub(crate) redactor: &'a Redactor,
}

/// Whether the edit concerns any check or validator.
pub(crate) fn is_needed(edit: &Edit) -> bool {
    edit.checked_recipes().next().is_some()
        || edit.returning_recipes().next().is_some()
        || !edit.validated_paths().is_empty()
}

impl Examiner<'_> {
    /// Returns no finding only if every command has ended without an objection.
    pub(crate) async fn examine(&self, edit: &Edit, scope: Scope) -> Vec<Finding> {
        let Some(script) = Script::new(self.node, edit, scope) else { return Vec::new() };
        let answer = tokio::time::timeout(script.timeout(), self.run(&script)).await;
        let subjects = script.subjects.iter();
        let mut findings: Vec<Finding> = match answer.unwrap_or_else(|_| Err("no answer in time".to_owned())) {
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

    async fn run(&self, script: &Script) -> Result<String, String> {
        let text = script.text();
        match self.access {
            Access::Login(hosts, host) => hosts.run(host, text.expose()).await.map_err(|error| error.message),
            Access::Agent(link) => {
                let events = link.run_script(&text).await.map_err(|error| error.to_string())?;
                let output = collect(events).await.map_err(|error| error.to_string())?;
                if output.code == 0 { Ok(output.stdout) } else { Err(format!("it cannot run: {}", output.last_error)) }
            }
        }
    }

    fn cleaned(&self, text: &str) -> String {
        let text = self.redactor.cleaned(text);
        let mut parts = text.split(STAGE);
        let first = parts.next();
        let others = parts.map(|part| part.get(RANDOM_BYTES..).unwrap_or(part));
        first.into_iter().chain(others).collect::<Vec<_>>().join("…")
    }
}
