//! Finds what a plan changes in the files of nodes, by reading their current content. Changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use futures_util::{StreamExt as _, stream};
use muster_api::{LogStream, NodeFacts};
use muster_cloudinit::{FileStep, StepKind, parse_document};
use muster_plan::Verb;
use muster_provider::Provider as _;
use muster_types::NodeName;
use schemars::JsonSchema;
use serde::Serialize;

use super::file_diff::{Difference, compare, mark_unknown, parse_files, read_script, written};
use crate::compile::{DesiredNode, Members};
use crate::planning::prepared::Prepared;
use crate::{AgentLink, DesiredState, Engine, Redactor, RunEvent};

/// Limits the size of one command and of its output.
const FILES_PER_COMMAND: usize = 16;

/// The same change of a file on one or more nodes.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize)]
pub struct FileChange {
    pub nodes: Vec<NodeName>,
    /// `None` if the files of the nodes cannot be compared; `summary` has the reason.
    pub path: Option<String>,
    /// For people: `new, mode 0644`.
    pub summary: String,
    /// The hunks of a unified diff; empty if the content is not shown.
    pub diff: String,
}

struct Comparison<'a> {
    engine: &'a Engine,
    desired_state: &'a dyn DesiredState,
    prepared: &'a Prepared,
    /// The members with two different guesses for addresses and facts that are not known yet.
    guesses: [Members; 2],
    redactor: Redactor,
}

impl Engine {
    /// The changes of files by the last plan, sorted by path.
    pub async fn file_changes(&self, desired_state: &dyn DesiredState) -> Vec<FileChange> {
        let prepared = self.prepared.lock().await;
        let Some(prepared) = prepared.as_ref() else { return Vec::new() };
        let guesses = [2, 64].map(|seed| guessed(&prepared.known.members, seed));
        let redactor = Redactor::new(self.config.redact.clone());
        redactor.learn(&prepared.known.members);
        let comparison = Comparison { engine: self, desired_state, prepared, guesses, redactor };
        let changed = prepared.plan.actions().iter().filter(|action| !matches!(action.verb, Verb::Keep | Verb::Remove));
        let verbs: BTreeMap<&NodeName, Verb> = changed.map(|action| (&action.node, action.verb)).collect();
        let nodes: Vec<&DesiredNode> = prepared.desired.iter().filter(|node| verbs.contains_key(&node.name)).collect();
        let work: Vec<_> = nodes.iter().map(|node| comparison.of_node(node, verbs[&node.name])).collect();
        let results: Vec<_> = stream::iter(work).buffered(self.config.concurrency_max).collect().await;
        let mut grouped: BTreeMap<_, Vec<NodeName>> = BTreeMap::new();
        for (node, result) in nodes.into_iter().zip(results) {
            let mut add = |path, difference| grouped.entry((path, difference)).or_default().push(node.name.clone());
            match result {
                Ok(files) => files.into_iter().for_each(|(path, difference)| add(Some(path), difference)),
                Err(reason) => {
                    add(None, Difference { summary: format!("not compared: {reason}"), diff: String::new() });
                }
            }
        }
        let grouped = grouped.into_iter();
        grouped.map(|((path, Difference { summary, diff }), nodes)| FileChange { nodes, path, summary, diff }).collect()
    }
}

impl Comparison<'_> {
    async fn of_node(&self, node: &DesiredNode, verb: Verb) -> Result<BTreeMap<String, Difference>, String> {
        let steps = self.steps(&node.name).ok_or("their content depends on nodes that have not joined yet")?;
        let paths: BTreeSet<&str> = steps.iter().map(|step| step.path.as_str()).collect();
        let mut differences = BTreeMap::new();
        for paths in Vec::from_iter(paths).chunks(FILES_PER_COMMAND) {
            let script = read_script(paths);
            let output = tokio::time::timeout(self.engine.config.limits.list, self.run(node, verb, &script)).await;
            let mut current = parse_files(&output.map_err(|_| "no answer in time")??).into_iter();
            for path in paths {
                let old = current.next().flatten();
                let own = steps.iter().filter(|step| step.path == *path);
                let new = own.fold(old.clone(), |file, step| Some(written(file, step)));
                let difference = new.and_then(|new| compare(old.as_ref(), &new, &self.redactor));
                differences.extend(difference.map(|difference| ((*path).to_owned(), difference)));
            }
        }
        Ok(differences)
    }

    /// The steps of the node's configuration that write files.
    fn steps(&self, node: &NodeName) -> Option<Vec<FileStep>> {
        let render = |members| -> Option<Vec<FileStep>> {
            let document = parse_document(&self.desired_state.render(node, members).ok()?.document).ok()?;
            let kinds = document.steps.into_iter().map(|step| step.kind);
            Some(kinds.filter_map(|kind| if let StepKind::File(file) = kind { Some(file) } else { None }).collect())
        };
        let (mut steps, others) = (render(&self.guesses[0])?, render(&self.guesses[1])?);
        for (step, other) in steps.iter_mut().zip(&others) {
            step.content = mark_unknown(&step.content, &other.content);
        }
        steps.iter().map(|step| &step.path).eq(others.iter().map(|step| &step.path)).then_some(steps)
    }

    /// Runs a script on the machine that the node will have. One that does not exist yet has no output.
    async fn run(&self, node: &DesiredNode, verb: Verb, script: &str) -> Result<String, String> {
        let (config, is_new) = (&self.engine.config, matches!(verb, Verb::Create | Verb::Replace));
        let answers = self.prepared.replies.get(&node.name).is_some_and(Result::is_ok);
        let address = self.prepared.observation.machine(&node.name).and_then(|machine| machine.addresses.first());
        if let Some(address) = address.filter(|_| answers && !is_new) {
            return by_agent(&*config.links.node(&node.name, *address), script).await;
        }
        let provider = config.providers.named(&node.provider).map_err(|error| error.to_string())?;
        match (provider.existing_hosts(), &node.settings) {
            (Some(hosts), Some(host)) => hosts.run(host, script).await.map_err(|error| error.message),
            _ if is_new => Ok(String::new()),
            _ => Err("the agent does not answer".to_owned()),
        }
    }
}

async fn by_agent(link: &dyn AgentLink, script: &str) -> Result<String, String> {
    let mut events = link.run(script).await.map_err(|error| error.to_string())?;
    let (mut output, mut reason) = (Vec::new(), "the command that reads them has failed".to_owned());
    while let Some(event) = events.next().await {
        match event.map_err(|error| error.to_string())? {
            RunEvent::Output { stream: LogStream::Stdout, text } => output.push(text),
            RunEvent::Output { text, .. } => reason = text,
            RunEvent::Ended { code: 0 } => return Ok(output.join("\n")),
            RunEvent::Ended { .. } => break,
        }
    }
    Err(reason)
}

/// Fills in missing addresses and facts, with values that differ for each seed.
fn guessed(members: &Members, seed: u8) -> Members {
    let mut members = members.clone();
    for (number, member) in (1..).zip(members.0.values_mut()) {
        if member.addresses.is_empty() {
            member.addresses.push(IpAddr::V4((u32::from_be_bytes([10, seed, seed, seed]) + number).into()));
        }
        member.values.placeholder = Some(seed.to_string());
        member.facts.get_or_insert_with(|| NodeFacts {
            cpus: seed.into(),
            memory_bytes: u64::from(seed) << 30,
            architecture: seed.to_string(),
            kernel: seed.to_string(),
            os: seed.to_string(),
        });
    }
    members
}
