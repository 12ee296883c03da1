//! Has the nodes make, list and test the backups of their data, and fetch files from them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::report::Report;
use muster_backup::{Fault, ListedBackup, Message, Order, SETTINGS_FILE, Status};
use muster_cluster::context::Context;
use muster_cluster::select::choose;
use muster_engine::backups::{Call, status_of};
use muster_engine::{AgentLink, AgentLinks as _, Redactor};
use muster_store::NodeRecord;
use muster_types::{NodeName, OneLine, Timestamp};
use schemars::JsonSchema;
use serde::Serialize;

const ANSWER_WAIT: Duration = Duration::from_secs(20);
/// Quick work shows no progress.
const PROGRESS_EVERY: Duration = Duration::from_secs(10);

pub struct Selection {
    /// The key of the data; `None`: all.
    pub data: Option<String>,
    pub nodes: Option<String>,
}

pub enum Request {
    Run { accepts: bool, prunes: bool },
    List,
    Get { path: String, at: Option<Timestamp>, folder: String },
    Test { at: Option<Timestamp>, scratch: Option<String> },
}

/// The backups of data that were made, listed, tested or read.
#[derive(Debug, Serialize, JsonSchema)]
pub struct DataBackups {
    version: Version,
    pub backups: Vec<BackupRow>,
    pub failures: Vec<BackupFailure>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[schemars(rename = "DataBackup")]
pub struct BackupRow {
    /// `RECIPE/NAME`, `group/NAME` or `volume/NAME`.
    pub data: String,
    pub time: Timestamp,
    /// The node that has made it.
    pub node: String,
    /// The id of restic's snapshot, or its beginning.
    pub snapshot: String,
    pub bytes: u64,
    pub files: u64,
    /// Why it does not count: it displaces no other backup, and is restored only if its time is named.
    pub doubt: Option<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "DataBackupFailure")]
pub struct BackupFailure {
    pub node: NodeName,
    /// Null if it concerns the node or its repository.
    pub data: Option<String>,
    pub cause: String,
    pub remedy: String,
}

documents! {
    pub const DOCUMENTS:
    "data-backups-run" | "data-backups-ls" | "data-backups-get" | "data-backups-test" => DataBackups,
}

/// A node with settings for backups.
struct Member {
    record: NodeRecord,
    /// Why it cannot be asked, if so.
    agent: Result<(Arc<dyn AgentLink>, Status), Fault>,
}

/// Work for the first of some nodes that succeeds.
struct Job<'a> {
    nodes: Vec<&'a Member>,
    order: Order,
}

struct Caller<'a> {
    context: &'a Context,
    redactor: Redactor,
    begun: Instant,
}

pub async fn perform(selection: &Selection, request: &Request, context: &Context) -> Result<DataBackups, Failure> {
    let opened = context.open(None).await?;
    let mut records = match &selection.nodes {
        Some(expression) => choose(expression, &opened).await?,
        None => opened.nodes().await?,
    };
    // A node whose configuration is unknown is asked.
    records.retain(|record| {
        let document = record.document.as_ref().and_then(muster_engine::stored::read);
        document.is_none_or(|document| document.file(SETTINGS_FILE).is_some())
    });
    let links = opened.links()?;
    let ask = async |record: NodeRecord| {
        let link = record.addresses.first().map(|address| links.node(&record.name, *address))?;
        let agent = match tokio::time::timeout(ANSWER_WAIT, link.status()).await {
            Ok(Ok(reply)) => Ok((link, status_of(&reply)?)),
            Ok(Err(error)) => Err(Fault::new(format!("its agent does not answer: {error}"), "see `muster status`")),
            Err(_) => Err(Fault::new("its agent does not answer in time", "see `muster status`")),
        };
        Some(Member { record, agent })
    };
    let members: Vec<Member> = join_all(records.into_iter().map(ask)).await.into_iter().flatten().collect();
    if members.is_empty() {
        let hint = "add `backup` to the cluster file, and run `muster up`";
        return Err(Failure::new(
            format!("no selected node of cluster {} has backups", opened.name),
            hint,
            ExitStatus::FAILED,
        ));
    }

    let mut result = DataBackups { version: VERSION, backups: Vec::new(), failures: Vec::new() };
    let jobs = jobs(&members, selection, request)?;
    for member in members.iter().filter(|member| is_missed(member, &jobs, selection)) {
        result.failures.extend(member.agent.as_ref().err().map(|fault| failure(member, None, fault.clone())));
    }
    let caller = Caller { context, redactor: opened.redactor(), begun: Instant::now() };
    for (backups, failures) in join_all(jobs.iter().map(|job| caller.run(job))).await {
        result.backups.extend(backups);
        result.failures.extend(failures);
    }
    if let Request::Run { prunes: true, .. } = request {
        // Several nodes may share a repository.
        for member in members.iter().filter(|member| member.agent.is_ok()) {
            result.failures.extend(caller.run(&Job { nodes: vec![member], order: Order::Prune }).await.1);
        }
    }
    result.backups.sort();
    result.backups.dedup();
    Ok(result)
}

fn jobs<'a>(members: &'a [Member], selection: &Selection, request: &Request) -> Result<Vec<Job<'a>>, Failure> {
    let mut holders: BTreeMap<(&String, &str), Vec<&Member>> = BTreeMap::new();
    for member in members {
        for (key, is_replicated) in member.agent.iter().flat_map(|(_, status)| &status.covered) {
            let owner = if *is_replicated { member.record.group.as_str() } else { member.record.name.as_str() };
            holders.entry((key, owner)).or_default().push(member);
        }
    }
    if let Some(wanted) = &selection.data {
        let known: BTreeSet<&str> = holders.keys().map(|(key, _)| key.as_str()).collect();
        if !known.contains(wanted.as_str()) && members.iter().all(|member| member.agent.is_ok()) {
            let hint = muster_doc::suggest::hint(wanted, &Vec::from_iter(known), "key");
            return Err(Failure::usage(format!("no selected node backs up `{wanted}`"), hint));
        }
        holders.retain(|(key, _), _| *key == wanted);
    }
    if matches!(request, Request::Get { .. }) && holders.len() > 1 {
        let names = muster_types::fold_names(holders.values().flatten().map(|member| member.record.name.as_str()));
        return Err(Failure::usage(format!("several nodes have this data: {names}"), "choose one with `--node`"));
    }

    let mut jobs: Vec<Job<'a>> = Vec::new();
    for ((key, _), nodes) in holders {
        // A node saves its entries in one run, as its timer does, since a recipe may keep them consistent with each other.
        if let Some(keys) = jobs.iter_mut().find_map(|job| job.keys_to_save_only_on(&nodes)) {
            keys.insert(key.clone());
            continue;
        }
        let (key, keys) = (key.clone(), [key.clone()].into());
        let order = match request {
            Request::Run { accepts, .. } => Order::Run { keys, accepts: *accepts },
            Request::List => Order::List { keys },
            Request::Get { path, at, folder } => {
                Order::Get { key, path: path.clone(), at: *at, folder: folder.clone() }
            }
            Request::Test { at, scratch } => Order::Test { key, at: *at, scratch: scratch.clone() },
        };
        jobs.push(Job { nodes, order });
    }
    Ok(jobs)
}

impl Job<'_> {
    /// The keys of this job, if it makes backups, and both it and `nodes` are the same single node.
    fn keys_to_save_only_on(&mut self, nodes: &[&Member]) -> Option<&mut BTreeSet<String>> {
        match (&mut self.order, self.nodes.as_slice(), nodes) {
            (Order::Run { keys, .. }, [own], [other]) if own.record.name == other.record.name => Some(keys),
            _ => None,
        }
    }
}

/// Whether a node may have selected data for which no other one stands in.
fn is_missed(member: &Member, jobs: &[Job<'_>], selection: &Selection) -> bool {
    let claims = &member.record.data.claims;
    let is_replaced = |key: &String| {
        let mut others = jobs.iter().flat_map(|job| &job.nodes).filter(|it| it.record.group == member.record.group);
        others.any(|other| other.agent.as_ref().is_ok_and(|(_, status)| status.covered.get(key) == Some(&true)))
    };
    match &selection.data {
        Some(key) => (claims.contains_key(key) || jobs.is_empty()) && !is_replaced(key),
        None => true,
    }
}

fn failure(member: &Member, data: Option<String>, Fault { cause, remedy }: Fault) -> BackupFailure {
    BackupFailure { node: member.record.name.clone(), data, cause, remedy }
}

impl Caller<'_> {
    async fn run(&self, job: &Job<'_>) -> (Vec<BackupRow>, Vec<BackupFailure>) {
        let (mut backups, mut failures) = (Vec::new(), Vec::new());
        for member in &job.nodes {
            let Ok((link, _)) = &member.agent else { continue };
            let earlier = failures.len();
            let mut call = Call::start(&**link, &job.order).await;
            while let Some(message) = self.next(&mut call, member).await {
                match message {
                    Message::Notice(text) => self.context.reporter.notice(&self.shown(member, &text)),
                    Message::Backup(backup) => backups.push(row(backup)),
                    Message::Failed { key, fault } => {
                        let cause = OneLine(&self.redactor.cleaned(&fault.cause)).to_string();
                        failures.push(failure(member, key, Fault { cause, ..fault }));
                    }
                    Message::Progress(_)
                    | Message::Prepared { .. }
                    | Message::Chosen(_)
                    | Message::Secret { .. }
                    | Message::LoadHasBegun => {}
                }
            }
            if failures.len() == earlier {
                return (backups, Vec::new());
            }
        }
        (backups, failures)
    }

    /// Shows the latest progress until another message comes.
    async fn next(&self, call: &mut Call, member: &Member) -> Option<Message> {
        let mut state = self.shown(member, "starting");
        let mut ticks = tokio::time::interval(PROGRESS_EVERY);
        ticks.reset();
        loop {
            tokio::select! {
                // The call keeps a line that it has read in part.
                message = call.next() => match message {
                    Some(Message::Progress(text)) => state = self.shown(member, &text),
                    other => return other,
                },
                // A tick holds no state.
                _ = ticks.tick() => {
                    self.context.reporter.report(Report::Progress { elapsed: self.begun.elapsed(), state: &state });
                }
            }
        }
    }

    fn shown(&self, member: &Member, text: &str) -> String {
        format!("{}: {}", member.record.name, OneLine(&self.redactor.cleaned(text)))
    }
}

fn row(ListedBackup { key, node, time, snapshot, size, doubt }: ListedBackup) -> BackupRow {
    let doubt = doubt.map(|doubt| doubt.to_string());
    BackupRow { data: key, time, node, snapshot, bytes: size.bytes, files: size.files, doubt }
}

impl DataBackups {
    pub fn status(&self) -> ExitStatus {
        match (self.failures.is_empty(), self.backups.is_empty()) {
            (true, _) => ExitStatus::DONE,
            (false, false) => ExitStatus::PARTLY,
            (false, true) => ExitStatus::FAILED,
        }
    }
}
