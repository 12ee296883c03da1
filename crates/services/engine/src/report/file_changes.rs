//! Finds what a plan changes in the files, accounts and mounts of nodes, by reading their current state. Changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use futures_util::{StreamExt as _, stream};
use muster_api::{EarlierAddition, NodeFacts};
use muster_cloudinit::{Class, CloudConfig, Execution, FileStep, Purpose, Step, StepKind, parse_document, revoked};
use muster_plan::Verb;
use muster_recipe::System;
use muster_types::{NodeName, Redacted};
use schemars::JsonSchema;
use serde::Serialize;

use super::file_diff::{Difference, compare, mark_unknown, written};
use super::literal_secrets::mask;
use super::lockouts::Transition;
use super::system_diff;
use crate::agents::script::{Access, NodeScript};
use crate::compile::{DesiredNode, Members, Rendered};
use crate::inspect::previews::NodePreview;
use crate::planning::prepared::Prepared;
use crate::{DesiredState, Engine, Redactor};

/// Limits the size of one command and of its output.
const FILES_PER_COMMAND: usize = 16;
pub(super) const CALLS_PER_COMMAND: usize = 64;

/// The same change of a file on one or more nodes.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize)]
pub struct FileChange {
    pub nodes: Vec<NodeName>,
    /// `None` for what cannot be compared; `summary` has the reason.
    pub path: Option<String>,
    /// For people: `new, mode 0644`.
    pub summary: String,
    /// The hunks of a unified diff; empty if the content is not shown.
    pub diff: String,
}

pub(crate) struct Comparison<'a> {
    pub(super) engine: &'a Engine,
    desired_state: &'a dyn DesiredState,
    pub(super) prepared: &'a Prepared,
    /// The members with two different guesses for addresses and facts that are not known yet.
    guesses: [Members; 2],
    pub(crate) redactor: Redactor,
}

impl Engine {
    /// The changes of files by a plan, sorted by path.
    pub async fn file_changes(&self, desired_state: &dyn DesiredState, prepared: &Prepared) -> Vec<FileChange> {
        let comparison = Comparison::new(self, desired_state, prepared);
        let changed = prepared.plan.actions().iter().filter(|action| !matches!(action.verb, Verb::Keep | Verb::Remove));
        let verbs: BTreeMap<&NodeName, Verb> = changed.map(|action| (&action.node, action.verb)).collect();
        let nodes: Vec<&DesiredNode> = prepared.desired.iter().filter(|node| verbs.contains_key(&node.name)).collect();
        let work: Vec<_> = nodes.iter().map(|node| comparison.of_node(node, verbs[&node.name])).collect();
        let results: Vec<_> = stream::iter(work).buffered(self.config.concurrency_max).collect().await;
        let mut grouped: BTreeMap<_, Vec<NodeName>> = BTreeMap::new();
        for (node, result) in nodes.into_iter().zip(results) {
            let mut add = |path, difference| grouped.entry((path, difference)).or_default().push(node.name.clone());
            match result {
                Ok(files) => files.into_iter().for_each(|(path, difference)| add(path, difference)),
                Err(reason) => {
                    add(None, Difference { summary: format!("not compared: {reason}"), diff: String::new() });
                }
            }
        }
        let grouped = grouped.into_iter();
        grouped.map(|((path, Difference { summary, diff }), nodes)| FileChange { nodes, path, summary, diff }).collect()
    }
}

impl<'a> Comparison<'a> {
    pub(crate) fn new(engine: &'a Engine, desired_state: &'a dyn DesiredState, prepared: &'a Prepared) -> Self {
        let guesses = [2, 64].map(|seed| guessed(prepared, seed));
        let redactor = engine.config.redactor.clone();
        redactor.learn(&prepared.known.members);
        Self { engine, desired_state, prepared, guesses, redactor }
    }

    /// The steps of the last configuration on the machine that the node will have.
    pub(crate) fn applied(&self, node: &NodeName, verb: Verb) -> Vec<Step> {
        let record =
            self.prepared.observation.records.get(node).filter(|_| !matches!(verb, Verb::Create | Verb::Replace));
        let applied = record.and_then(|record| parse_document(record.document.as_ref()?.expose()).ok());
        applied.map(|document| document.steps).unwrap_or_default()
    }

    /// The steps of the node's configuration with one of the guesses.
    pub(crate) fn render(&self, node: &NodeName, guess: usize) -> Option<Vec<Step>> {
        Some(self.document(node, guess)?.steps)
    }

    pub(crate) fn document(&self, node: &NodeName, guess: usize) -> Option<CloudConfig> {
        parse_document(&self.rendered(node, guess)?.document).ok()
    }

    pub(crate) fn rendered(&self, node: &NodeName, guess: usize) -> Option<Rendered> {
        self.desired_state.render(node, &self.guesses[guess]).ok()
    }

    pub(super) fn preview(&self, node: &NodeName) -> Option<&'a NodePreview> {
        self.prepared.previews.of(node)
    }

    /// Whether the node's last document has a step with this id, even if that document has failed.
    pub(super) fn has_tried(&self, node: &NodeName, step: &Step) -> bool {
        let config = self.prepared.replies.get(node).and_then(|reply| reply.as_ref().ok()?.config.as_ref());
        config.is_some_and(|config| config.steps.iter().any(|known| known.id == step.id.as_str()))
    }

    pub(crate) fn cleaned(&self, text: &str) -> String {
        self.redactor.cleaned(text)
    }

    /// The text that an appending step replaces.
    fn earlier_addition(&self, node: &NodeName, step: &Step, applied: &[Step]) -> Option<EarlierAddition> {
        if let Some(preview) = self.preview(node) {
            return preview.reply.additions.get(step.id.as_str()).cloned();
        }
        let StepKind::File(old) = &applied.iter().find(|old| old.id == step.id)?.kind else { return None };
        old.append.then(|| EarlierAddition { content: Redacted::new(old.content.clone()), offset: None })
    }

    async fn of_node(&self, node: &DesiredNode, verb: Verb) -> Result<BTreeSet<(Option<String>, Difference)>, String> {
        let mut steps = self.steps(&node.name).ok_or("their content depends on nodes that have not joined yet")?;
        let mut applied = self.applied(&node.name, verb);
        let preview = self.preview(&node.name);
        let ending = preview.map_or_else(|| revoked(&applied, &steps), NodePreview::revoked);
        if let Some(preview) = preview {
            steps.retain(|step| !preview.skipped.contains(&step.hash));
            // What runs again is new to the node, whatever the record says.
            applied.retain(|old| steps.iter().all(|step| step.hash != old.hash));
        }

        let files = self.of_files(node, verb, &steps, &applied).await?;
        let mut differences: BTreeSet<_> =
            files.into_iter().map(|(path, difference)| (Some(path), difference)).collect();
        let summary = |text: &str| Difference { summary: self.redactor.cleaned(text), diff: String::new() };
        let refusals = self.prepared.previews.refusals(&node.name).unwrap_or_default();
        differences.extend(refusals.iter().map(|(text, _)| (None, summary(&format!("refused: {text}")))));
        for removal in
            preview.iter().flat_map(|preview| &preview.reply.removals).filter(|removal| removal.path.is_some())
        {
            differences.insert((removal.path.clone(), summary(&format!("{}: {}", removal.item, removal.effect))));
        }
        let agent = self.current_agent(node, verb);
        let observed = match &agent {
            Some(link) => self.observe_by_agent(&node.name, link, &steps).await?,
            None => {
                self.observe_by_script(node, verb, Transition { applied: &applied, steps: &steps }, &ending).await?
            }
        };
        for found in observed {
            let text =
                if has_lines_quoted(&found.path, &steps) { mask(&self.cleaned(&found.text)) } else { found.text };
            differences.insert((Some(found.path), summary(&text)));
        }

        let runs = |step: &&Step| {
            let is_observed = step.class == Class::Converge && agent.is_some();
            let runs_programs = step.execution() != Execution::Brief
                && step.purpose() != Purpose::Packages
                && step.purpose() != Purpose::Setting;
            runs_programs && !is_observed || matches!(step.kind, StepKind::PowerState(_))
        };
        let commands = steps.iter().filter(runs).filter(|step| system_diff::is_new(step, &applied));
        let commands: Vec<&str> = commands.map(|step| step.id.as_str()).collect();
        if self.is_existing_host(node) && !commands.is_empty() {
            differences.insert((None, summary(&format!("not compared: the effects of {}", commands.join(", ")))));
        }
        Ok(differences)
    }

    pub(crate) fn is_existing_host(&self, node: &DesiredNode) -> bool {
        self.engine
            .config
            .providers
            .named(&node.provider)
            .is_ok_and(|provider| provider.capabilities().existing_hosts.is_some())
    }

    async fn of_files(
        &self,
        node: &DesiredNode,
        verb: Verb,
        steps: &[Step],
        applied: &[Step],
    ) -> Result<BTreeMap<String, Difference>, String> {
        let steps: Vec<(&Step, &FileStep)> = steps
            .iter()
            .filter_map(|step| if let StepKind::File(file) = &step.kind { Some((step, file)) } else { None })
            .collect();
        let paths: BTreeSet<&str> = steps.iter().map(|(_, file)| file.path.as_str()).collect();
        let mut differences = BTreeMap::new();
        for paths in Vec::from_iter(paths).chunks(FILES_PER_COMMAND) {
            let mut current = self.read_files(node, verb, paths).await?.into_iter();
            for path in paths {
                let old = current.next().flatten();
                let own = steps.iter().filter(|(_, file)| file.path == *path);
                let new = own.fold(old.clone(), |before, (step, file)| {
                    let earlier = self.earlier_addition(&node.name, step, applied);
                    Some(written(before, file, earlier.as_ref(), self.is_existing_host(node)))
                });
                let difference = new.and_then(|new| compare(path, old.as_ref(), &new, &self.redactor));
                differences.extend(difference.map(|difference| ((*path).to_owned(), difference)));
            }
        }
        Ok(differences)
    }

    /// The steps of the node's configuration, with marks for what is not known yet.
    fn steps(&self, node: &NodeName) -> Option<Vec<Step>> {
        let (mut steps, others) = (self.render(node, 0)?, self.render(node, 1)?);
        let mark = |text: &mut String, other: &String| {
            *text = String::from_utf8_lossy(&mark_unknown(text.as_bytes(), other.as_bytes()))
                .replace("known later", "known-later");
        };
        for (step, other) in steps.iter_mut().zip(&others) {
            match (&mut step.kind, &other.kind) {
                (StepKind::File(file), StepKind::File(other)) => {
                    file.content = mark_unknown(&file.content, &other.content);
                }
                (StepKind::Mount(mount), StepKind::Mount(other)) => {
                    mark(&mut mount.device, &other.device);
                    mark(&mut mount.options, &other.options);
                }
                _ => {}
            }
        }
        steps.iter().map(|step| &step.id).eq(others.iter().map(|step| &step.id)).then_some(steps)
    }

    /// Runs a script on the machine that the node will have. One that does not exist yet has no output.
    pub(super) async fn run_in_time(&self, node: &DesiredNode, verb: Verb, script: &str) -> Result<String, String> {
        let (config, is_new) = (&self.engine.config, matches!(verb, Verb::Create | Verb::Replace));
        let script = NodeScript::new(script, config.limits.list);
        let answers = self.prepared.replies.get(&node.name).is_some_and(Result::is_ok);
        let address = self.prepared.observation.machine(&node.name).and_then(|machine| machine.addresses.first());
        if let Some(address) = address.filter(|_| answers && !is_new) {
            let link = config.links.node(&node.name, *address);
            return script.stdout(Access::Agent(&*link)).await.map_err(|error| error.to_string());
        }
        let provider = config.providers.named(&node.provider).map_err(|error| error.to_string())?;
        match (provider.capabilities().existing_hosts, &node.settings) {
            (Some(hosts), Some(host)) => {
                script.stdout(Access::Login(hosts, host)).await.map_err(|error| error.to_string())
            }
            _ if is_new => Ok(String::new()),
            _ => Err("the agent does not answer".to_owned()),
        }
    }
}

/// Whether the differences for this path quote lines of it, which may have passwords.
fn has_lines_quoted(path: &str, steps: &[Step]) -> bool {
    path == "/etc/fstab" || steps.iter().any(|step| matches!(&step.kind, StepKind::Lines(lines) if lines.path == path))
}

/// Fills in missing addresses and facts, with values that differ for each seed.
pub(crate) fn guessed(prepared: &Prepared, seed: u8) -> Members {
    let mut members = prepared.known.members.clone();
    for (number, (name, member)) in (1..).zip(members.0.iter_mut()) {
        if member.addresses.is_empty() {
            member.addresses.push(IpAddr::V4((u32::from_be_bytes([10, seed, seed, seed]) + number).into()));
        }
        member.values.placeholder = Some(seed.to_string());
        member.facts.get_or_insert_with(|| NodeFacts {
            cpus: seed.into(),
            memory_bytes: u64::from(seed) << 30,
            architecture: seed.to_string(),
            kernel: seed.to_string(),
            hostname: seed.to_string(),
            codename: seed.to_string(),
            os: prepared.systems.get(name).map(System::as_fact).unwrap_or_default(),
            ..NodeFacts::default()
        });
    }
    members
}
