//! Asks a machine what steps would change. An agent answers from the observation with which it applies them; a host
//! without one, or whose agent awaits its upgrade, runs scripts.

use std::sync::Arc;

use muster_api::{Difference, OBSERVE, ObserveRequest, Observed};
use muster_cloudinit::{Grant, LineFile, Step, StepKind};
use muster_plan::Verb;
use muster_types::{NodeName, Redacted};

use super::file_changes::{CALLS_PER_COMMAND, Comparison};
use super::file_diff::{self, File, mark_unknown};
use super::lockouts::Transition;
use super::system_diff;
use crate::agents::link::AgentLink;
use crate::compile::DesiredNode;

impl Comparison<'_> {
    /// The agent of the machine that the node will have, if it can observe steps.
    pub(super) fn current_agent(&self, node: &DesiredNode, verb: Verb) -> Option<Arc<dyn AgentLink>> {
        let address = self.prepared.observation.machine(&node.name)?.addresses.first()?;
        let status = self.prepared.replies.get(&node.name)?.as_ref().ok()?;
        let stays = !matches!(verb, Verb::Create | Verb::Replace);
        (status.speaks_protocol() && stays).then(|| self.engine.config.links.node(&node.name, *address))
    }

    async fn ask(&self, link: &Arc<dyn AgentLink>, request: &ObserveRequest) -> Result<Observed, String> {
        let tests = request.document.as_ref().map(|text| crate::node::config_diff::time_for_tests(text.expose()));
        let reply = tokio::time::timeout(
            self.engine.config.limits.list + tests.unwrap_or_default(),
            link.ask(&OBSERVE, request),
        )
        .await;
        reply.map_err(|_| "no answer in time")?.map_err(|error| error.to_string())
    }

    pub(super) async fn read_files(
        &self,
        node: &DesiredNode,
        verb: Verb,
        paths: &[&str],
    ) -> Result<Vec<Option<File>>, String> {
        let Some(link) = self.current_agent(node, verb) else {
            return Ok(file_diff::parse_files(&self.run_in_time(node, verb, &file_diff::read_script(paths)).await?));
        };
        let mut files = Vec::new();
        // One file at a time stays below the limit for the size of an answer.
        for path in paths {
            let request = ObserveRequest { document: None, paths: vec![(*path).to_owned()] };
            files.extend(self.ask(&link, &request).await?.files.into_iter().map(|found| file_diff::decode(found?)));
        }
        Ok(files)
    }

    /// Leaves out files, whose contents are compared line by line.
    pub(super) async fn observe_by_agent(
        &self,
        node: &NodeName,
        link: &Arc<dyn AgentLink>,
        steps: &[Step],
    ) -> Result<Vec<Difference>, String> {
        let mut documents: Vec<String> =
            (0..2).filter_map(|guess| Some(self.rendered(node, guess)?.document)).collect();
        documents.dedup();

        let mut differences: Vec<Difference> = Vec::new();
        for (guess, document) in documents.into_iter().enumerate() {
            let request = ObserveRequest { document: Some(Redacted::new(document)), paths: Vec::new() };
            let mut observed = self.ask(link, &request).await?;
            let shown = steps.iter().filter(|step| !matches!(step.kind, StepKind::File(_)));
            let found =
                shown.filter_map(|step| observed.steps.remove(step.id.as_str())).flatten().chain(observed.revocations);
            if guess == 0 {
                differences.extend(found);
                continue;
            }
            for (first, second) in differences.iter_mut().zip(found) {
                let marked = mark_unknown(first.text.as_bytes(), second.text.as_bytes());
                first.text = String::from_utf8_lossy(&marked).trim_end().replace("known later", "known-later");
            }
        }
        Ok(differences)
    }

    pub(super) async fn observe_by_script(
        &self,
        node: &DesiredNode,
        verb: Verb,
        Transition { applied, steps }: Transition<'_>,
        ending: &[Grant],
    ) -> Result<Vec<Difference>, String> {
        // Other users of the node can read the script, and options of mounts may contain secrets.
        let calls = steps.iter().flat_map(|step| {
            let is_checked = self.preview(&node.name).is_some() || self.has_tried(&node.name, step);
            let calls = system_diff::calls(step, applied, is_checked)
                .into_iter()
                .map(|call| (self.redactor.cleaned(&call), call));
            calls.filter(|(clean, call)| clean == call || system_diff::is_new(step, applied)).map(|(clean, _)| clean)
        });
        let calls: Vec<String> = calls.chain(ending.iter().map(system_diff::of_revoked)).collect();

        let mut differences = Vec::new();
        for calls in calls.chunks(CALLS_PER_COMMAND) {
            let output = self.run_in_time(node, verb, &system_diff::script(calls, self.is_existing_host(node))).await?;
            let lines = output.lines().filter_map(|line| line.split_once('\t'));
            differences.extend(lines.map(|(path, text)| Difference::new(path, text)));
        }
        differences.extend(self.lines_without_agent(node, verb, steps).await?);
        Ok(differences)
    }

    async fn lines_without_agent(
        &self,
        node: &DesiredNode,
        verb: Verb,
        steps: &[Step],
    ) -> Result<Vec<Difference>, String> {
        let mut differences = Vec::new();
        for step in steps {
            let StepKind::Lines(lines) = &step.kind else { continue };
            let mut say = |text: String| differences.push(Difference::new(&lines.path, text));
            let Some(file) = self.read_files(node, verb, &[&lines.path]).await?.pop().flatten() else {
                say("gets its lines when it exists".to_owned());
                continue;
            };
            for rule in &lines.rules {
                let changes = LineFile::new(&file.content).apply(std::slice::from_ref(rule), &[None]);
                match changes.map(|mut changes| changes.remove(0)) {
                    Err(error) => say(format!("refused: {error}")),
                    Ok(change) if change.removed == change.added => {}
                    Ok(_) if file.mode & 0o004 == 0 => {
                        say("its lines change, and are not shown because it is private".to_owned());
                    }
                    Ok(change) => {
                        for (verb, line) in change
                            .removed
                            .iter()
                            .map(|line| ("loses", line))
                            .chain(change.added.iter().map(|line| ("gets", line)))
                        {
                            say(format!("{verb} the line {}", String::from_utf8_lossy(line).trim()));
                        }
                    }
                }
            }
        }
        Ok(differences)
    }
}
