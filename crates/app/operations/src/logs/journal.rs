//! Searches the journals of nodes in parallel, and their copies on the server of the recipe `logs`, and merges the entries by time.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ffi::OsString;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt as _, stream};
use muster_api::LogStream;
use muster_app::error::Failure;
use muster_cluster::agents::Agents;
use muster_cluster::context::Context;
use muster_cluster::file::saved_files;
use muster_cluster::open::Opened;
use muster_cluster::select::{Groups, choose_with_others, wrong};
use muster_engine::Redactor;
use muster_store::NodeRecord;
use muster_types::{ClusterName, NodeName, Timestamp, split_cluster};
use parking_lot::Mutex;
use schemars::JsonSchema;
use serde::Serialize;

pub use super::entry::JournalEntry;
use crate::exec::{self, Collected, Delivery, ExecReport, OutputSink};

const SCRIPT: &str = include_str!("search.sh");
/// Has a folder for each node.
const COPIES: &str = "/var/log/muster-logs";
const NODES_AT_ONCE: usize = 64;
/// New entries are collected for this long, and then sorted.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(200);
/// When following, the earlier entries wait this long for slow nodes.
const HISTORY_WAIT: Duration = Duration::from_secs(10);
/// New entries beyond this number in one interval are dropped, with a notice.
const FOLLOWED_MAX: usize = 100_000;

pub struct Search {
    /// A node set, with an optional prefix `CLUSTER:`.
    pub nodes: String,
    pub units: Vec<String>,
    pub since: Option<Timestamp>,
    /// Literal text; without capitals, it matches in any case.
    pub text: Option<String>,
    /// Only the last boot of each node.
    pub boot: bool,
    pub follow: bool,
    /// The number of entries from the end, of all nodes together.
    pub lines: usize,
    pub timeout: Duration,
}

/// A node whose own journal could not be searched.
#[derive(Debug, Clone, Serialize, JsonSchema)]
pub struct Unanswered {
    pub node: NodeName,
    /// A sentence that names the node.
    pub reason: String,
    /// The node whose copy of the journal was searched instead.
    pub copy_on: Option<NodeName>,
}

pub enum Found {
    Entry(JournalEntry),
    Unanswered(Unanswered),
    /// So many new entries came faster than they were taken.
    Dropped(usize),
}

/// Calls `show` for everything that is found, until it returns false. Returns the number of nodes that were asked.
pub async fn search(search: &Search, show: &mut dyn FnMut(Found) -> bool, context: &Context) -> Result<usize, Failure> {
    let (cluster, expression) = split_cluster(&search.nodes).map_err(wrong)?;
    let opened = context.open(cluster.as_ref().map(ClusterName::as_str)).await?;
    let (agents, records) = (Arc::new(Agents::new(&opened)?), opened.nodes().await?);
    let copies = Copies::find(&opened, &agents, search.timeout, context).await?;
    let stored = copies.as_ref().map(|copies| copies.nodes.clone()).unwrap_or_default();
    let names = choose_with_others(expression, Groups::AnyForm, &opened, (&stored, None)).await;
    // Without the server, a removed node is unknown.
    let problem = copies.as_ref().and_then(|copies| copies.problem.clone());
    let names = names.inspect_err(|_| problem.iter().for_each(|problem| context.reporter.warning(&problem.reason)))?;
    let names = BTreeSet::from_iter(names);
    let merger = Arc::new(Merger { state: Mutex::default(), lines: search.lines, redactor: opened.redactor() });
    let timeout = (!search.follow).then_some(search.timeout);
    let command = search.command(if search.follow { "follow" } else { "own" });
    let asked = records.into_iter().filter(|record| names.contains(&record.name));
    let jobs = asked.map(|node| exec::on_node(&agents, node, (command.clone(), timeout), merger.clone()));
    let jobs = jobs.collect::<Result<Vec<_>, _>>()?;
    let count = jobs.len();
    let (mut reports, mut following) = (Vec::new(), FuturesUnordered::new());
    if search.follow {
        following.extend(jobs);
        let deadline = tokio::time::Instant::now() + HISTORY_WAIT;
        while reports.len() + merger.state.lock().followed.len() < count && tokio::time::Instant::now() < deadline {
            reports.extend(tokio::time::timeout(FOLLOW_INTERVAL / 4, following.next()).await.ok().flatten());
        }
    } else {
        reports = stream::iter(jobs).buffer_unordered(NODES_AT_ONCE).collect().await;
    }
    let mut unanswered: Vec<Unanswered> = reports.iter().filter_map(|report| merger.unanswered(report)).collect();
    unanswered.sort_by(|a, b| muster_types::natural_order(a.node.as_str(), b.node.as_str()));
    if let Some(copies) = copies {
        copies.search(search, &names, &merger, &mut unanswered).await?;
    }
    let history = std::mem::take(&mut merger.state.lock().history);
    let found = history.into_values().map(Found::Entry).chain(unanswered.into_iter().map(Found::Unanswered));
    let mut is_read = true;
    for found in found {
        is_read &= show(found);
    }
    while is_read && !following.is_empty() {
        let ended = tokio::time::timeout(FOLLOW_INTERVAL, following.next()).await.ok().flatten();
        let ended = ended.and_then(|report| merger.unanswered(&report)).map(Found::Unanswered);
        is_read = merger.take_new().into_iter().chain(ended).all(&mut *show);
    }
    Ok(count)
}

impl Search {
    fn command(&self, source: &str) -> Vec<OsString> {
        let since = self.since.map(|since| format!("@{}", since.as_second().max(0))).unwrap_or_default();
        let mut words =
            ["sh", "-c", SCRIPT, "search", source, &self.lines.to_string(), &since].map(str::to_owned).to_vec();
        words.extend(self.units.iter().map(|unit| format!("--unit={unit}")));
        words.extend(self.boot.then(|| "--boot".to_owned()));
        if let Some(text) = self.text.as_ref().filter(|text| !text.is_empty()) {
            // journalctl matches bytes, so it knows the cases of ASCII only.
            let has_capitals = text.contains(char::is_uppercase);
            let escaped = |letter: char| match letter {
                _ if letter.is_ascii_punctuation() => format!("\\{letter}"),
                _ if !letter.is_ascii() && !has_capitals => format!("(?:{letter}|{})", letter.to_uppercase()),
                _ => letter.into(),
            };
            words.push(format!("--case-sensitive={has_capitals}"));
            words.push(format!("--grep={}", text.chars().map(escaped).collect::<String>()));
        }
        words.into_iter().map(Into::into).collect()
    }
}

/// The journals that the server of the recipe `logs` keeps.
struct Copies {
    agents: Arc<Agents>,
    server: NodeRecord,
    nodes: BTreeSet<NodeName>,
    /// Set if the server does not answer.
    problem: Option<Unanswered>,
}

impl Copies {
    /// `None` if the cluster has no such server.
    async fn find(
        opened: &Opened,
        agents: &Arc<Agents>,
        timeout: Duration,
        context: &Context,
    ) -> Result<Option<Self>, Failure> {
        let record = opened.store.cluster(&opened.name).await?;
        let Some(file) = record.and_then(|record| saved_files::compile(&record, context).ok()) else { return Ok(None) };
        let is_server = |group: &&muster_spec::GroupSpec| {
            group.recipes.iter().any(|it| it.value.name == "logs" && it.value.role.as_deref() == Some("server"))
        };
        let Some(group) = file.spec.groups.iter().find(is_server) else { return Ok(None) };
        let servers = opened.nodes().await?.into_iter().filter(|node| node.group == group.name);
        let Some(server) = servers.min_by_key(|node| node.name.index()) else { return Ok(None) };
        let list = (vec!["ls".into(), COPIES.into()], Some(timeout));
        let report = exec::on_node(agents, server.clone(), list, Arc::new(Collected))?.await;
        let nodes = report.stdout.lines().filter_map(|name| name.parse().ok()).collect();
        Ok(Some(Self { agents: Arc::clone(agents), nodes, problem: Self::problem(&server, &report), server }))
    }

    fn problem(server: &NodeRecord, report: &ExecReport) -> Option<Unanswered> {
        let reason = format!("the central copies are not searched: {}", report.problem()?);
        Some(Unanswered { node: server.name.clone(), reason, copy_on: None })
    }

    /// Adds what the nodes themselves no longer have.
    async fn search(
        self,
        search: &Search,
        names: &BTreeSet<NodeName>,
        merger: &Arc<Merger>,
        unanswered: &mut Vec<Unanswered>,
    ) -> Result<(), Failure> {
        // The last boot of a copy may be an earlier one.
        let answered = if search.boot { merger.state.lock().answered.clone() } else { HashSet::new() };
        let wanted = self.nodes.intersection(names).filter(|name| !answered.contains(*name));
        let wanted: Vec<&str> = wanted.map(NodeName::as_str).collect();
        let mut problem = self.problem;
        if !wanted.is_empty() {
            let command = (search.command(&format!(",{}", wanted.join(","))), Some(search.timeout));
            let sink =
                Arc::new(CopySink { merger: Arc::clone(merger), node: Mutex::default(), last_error: Mutex::default() });
            let report = exec::on_node(&self.agents, self.server.clone(), command, sink.clone())?.await;
            problem = Self::problem(&self.server, &ExecReport { stderr: sink.last_error.lock().clone(), ..report });
        }
        for silent in unanswered.iter_mut().filter(|silent| problem.is_none() && self.nodes.contains(&silent.node)) {
            silent.copy_on = Some(self.server.name.clone());
        }
        unanswered.extend(problem);
        Ok(())
    }
}

/// Takes the output of the nodes' own journals.
struct Merger {
    state: Mutex<Merged>,
    lines: usize,
    redactor: Redactor,
}

#[derive(Default)]
struct Merged {
    /// The newest entries. Each node sends its newest first, so a higher number is an earlier entry.
    history: BTreeMap<(Timestamp, NodeName, Reverse<u64>), JournalEntry>,
    count: u64,
    /// The time of the oldest entry that each node has sent itself.
    oldest: HashMap<NodeName, Timestamp>,
    /// The cursors of each node's newest entries, which it may send again as new ones.
    recent: HashMap<NodeName, HashSet<String>>,
    /// The nodes that have sent their earlier entries, and now send new ones.
    followed: HashSet<NodeName>,
    answered: HashSet<NodeName>,
    new: Vec<JournalEntry>,
    dropped: usize,
    errors: HashMap<String, String>,
}

impl Merger {
    fn parse(&self, node: &NodeName, line: &str) -> Option<JournalEntry> {
        let mut entry = JournalEntry::parse(node, line)?;
        self.redactor.clean(&mut entry.message);
        Some(entry)
    }

    fn add_earlier(&self, state: &mut Merged, entry: JournalEntry) {
        state.count += 1;
        state.history.insert((entry.at, entry.node.clone(), Reverse(state.count)), entry);
        if state.history.len() > self.lines {
            state.history.pop_first();
        }
    }

    /// Includes the earlier entries of nodes that were late.
    fn take_new(&self) -> Vec<Found> {
        let state = &mut *self.state.lock();
        state.new.sort_by_key(|entry| entry.at);
        let entries = std::mem::take(&mut state.history).into_values().chain(state.new.drain(..)).map(Found::Entry);
        entries.chain(Some(std::mem::take(&mut state.dropped)).filter(|count| *count > 0).map(Found::Dropped)).collect()
    }

    fn unanswered(&self, report: &ExecReport) -> Option<Unanswered> {
        let (node, state): (NodeName, _) = (report.node.parse().ok()?, &mut *self.state.lock());
        let stderr = state.errors.remove(&report.node).unwrap_or_default();
        let Some(reason) = (ExecReport { stderr, ..report.clone() }).problem() else {
            state.answered.insert(node);
            return None;
        };
        Some(Unanswered { node, reason: self.redactor.cleaned(&reason), copy_on: None })
    }
}

impl OutputSink for Merger {
    fn delivery(&self) -> Delivery {
        Delivery::Lines
    }

    fn bytes(&self, _stream: LogStream, _bytes: &[u8]) {}

    fn line(&self, machine: &str, stream: LogStream, text: &str, _continues: bool) {
        const RECENT_MAX: usize = 1000;
        let (Ok(node), state) = (machine.parse::<NodeName>(), &mut *self.state.lock()) else { return };
        if stream == LogStream::Stderr {
            state.errors.insert(machine.to_owned(), text.to_owned());
        } else if text == "end" {
            state.answered.insert(node.clone());
            state.followed.insert(node);
        } else if let Some(entry) = self.parse(&node, text) {
            let recent = state.recent.entry(node.clone()).or_default();
            if !state.followed.contains(&node) {
                recent.extend((recent.len() < RECENT_MAX).then(|| entry.cursor.clone()));
                let oldest = state.oldest.entry(node).or_insert(entry.at);
                *oldest = entry.at.min(*oldest);
                self.add_earlier(state, entry);
            } else if state.new.len() >= FOLLOWED_MAX {
                state.dropped += 1;
            } else if !recent.remove(&entry.cursor) {
                state.new.push(entry);
            }
        }
    }

    fn is_open(&self) -> bool {
        true
    }
}

/// Takes the output of the server with the copies.
struct CopySink {
    merger: Arc<Merger>,
    /// The node whose entries are being sent.
    node: Mutex<Option<NodeName>>,
    last_error: Mutex<String>,
}

impl OutputSink for CopySink {
    fn delivery(&self) -> Delivery {
        Delivery::Lines
    }

    fn bytes(&self, _stream: LogStream, _bytes: &[u8]) {}

    fn line(&self, _machine: &str, stream: LogStream, text: &str, _continues: bool) {
        let mut node = self.node.lock();
        if stream == LogStream::Stderr {
            text.clone_into(&mut self.last_error.lock());
        } else if let Some(name) = text.strip_prefix("node ") {
            *node = name.parse().ok();
        } else if let Some(entry) = node.as_ref().and_then(|node| self.merger.parse(node, text)) {
            let state = &mut *self.merger.state.lock();
            if state.oldest.get(&entry.node).is_none_or(|oldest| entry.at < *oldest) {
                self.merger.add_earlier(state, entry);
            }
        }
    }

    fn is_open(&self) -> bool {
        true
    }
}
