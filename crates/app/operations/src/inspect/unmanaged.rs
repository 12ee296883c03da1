//! Asks the nodes of a cluster for what the file does not explain, and compares their answers. It needs no lease.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_api::AgentRoute;
use muster_app::document::{Document, VERSION, Version};
use muster_app::error::Failure;
use muster_cluster::agents::on_each;
use muster_cluster::open::Opened;
use muster_engine::LinkError;
use muster_store::NodeRecord;
use muster_types::{ClusterName, GroupName, NodeName};
use muster_unmanaged::{
    ChosenPath, ENTRY_ROUTE, Finding, NodeState, PathEntry, STATE_ROUTE, compare_group, path_entries,
};
use schemars::JsonSchema;
use serde::Serialize;
use serde::de::DeserializeOwned;

const STATE: AgentRoute<(), NodeState> = AgentRoute::get("its files and accounts", STATE_ROUTE).slow();
const CHOSEN_PATH: AgentRoute<str, ChosenPath> = AgentRoute::post("the path", ENTRY_ROUTE).slow();
const ANSWER_LIMIT: Duration = Duration::from_secs(90);
/// The unreadable parts that are named for one node.
const GAPS_MAX: usize = 10;
const NO_BASELINE: &str = "no state is recorded for its last `up`, so it is only compared with its group";

/// What the cluster file does not explain.
#[derive(Debug, Serialize, JsonSchema)]
pub struct UnmanagedReport {
    version: Version,
    pub cluster: ClusterName,
    /// The number of nodes that were examined.
    pub nodes: usize,
    /// By group, kind and name. It is empty with `--entry`.
    pub findings: Vec<Finding>,
    /// With `--entry`: one for each state of that path.
    pub entries: Vec<PathEntry>,
    pub unknown: Vec<Unknown>,
}

/// Nodes, or a part of them, about which the report says nothing.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "UnmanagedUnknown")]
pub struct Unknown {
    pub nodes: Vec<NodeName>,
    pub reason: String,
    /// Whether the rest of these nodes was examined.
    pub is_partial: bool,
}

impl Document for UnmanagedReport {}

pub async fn compare(opened: &Opened) -> Result<UnmanagedReport, Failure> {
    let mut report = UnmanagedReport::new(opened);
    let mut groups: BTreeMap<GroupName, Vec<(NodeName, NodeState)>> = BTreeMap::new();
    for (record, state) in report.ask_nodes(opened, &STATE, &()).await? {
        let gaps = &state.now.gaps;
        let further = (gaps.len() > GAPS_MAX).then(|| format!("{} further parts were not read", gaps.len() - GAPS_MAX));
        let reasons = gaps.iter().take(GAPS_MAX).map(|gap| gap.reason.as_str()).chain(further.as_deref());
        for reason in reasons.chain(state.changes.is_none().then_some(NO_BASELINE)) {
            report.add_unknown(&record.name, reason, true);
        }
        groups.entry(record.group).or_default().push((record.name, state));
    }

    let authority = opened.authority()?;
    for (group, nodes) in &groups {
        report.findings.extend(compare_group(group, nodes, &|text| authority.private_digest(text)));
    }
    Ok(report.without_secrets(opened))
}

/// The entries that would manage a path as the nodes have it.
pub async fn entries(opened: &Opened, path: &str) -> Result<UnmanagedReport, Failure> {
    let parts: Vec<&str> = path.split('/').filter(|part| !["", "."].contains(part)).collect();
    if !path.starts_with('/') || parts.is_empty() || parts.contains(&"..") {
        let message = format!("`{path}` is not the absolute path of a file, link or folder");
        return Err(Failure::usage(message, "give a path without `..`, such as /etc/motd"));
    }
    let path = format!("/{}", parts.join("/"));

    let mut report = UnmanagedReport::new(opened);
    let answers = report.ask_nodes(opened, &CHOSEN_PATH, &path).await?;
    let nodes = answers.into_iter().map(|(record, chosen)| (record.name, chosen)).collect();
    let redactor = opened.redactor();
    report.entries = path_entries(&path, nodes, &|text| redactor.cleaned(text) != text);
    Ok(report.without_secrets(opened))
}

impl UnmanagedReport {
    /// Whether a node could not be examined at all.
    pub fn lacks_nodes(&self) -> bool {
        self.unknown.iter().any(|unknown| !unknown.is_partial)
    }

    fn new(opened: &Opened) -> Self {
        Self {
            version: VERSION,
            cluster: opened.name.clone(),
            nodes: 0,
            findings: Vec::new(),
            entries: Vec::new(),
            unknown: Vec::new(),
        }
    }

    /// Returns the answers, and adds the other nodes to the report as unknown.
    async fn ask_nodes<Q, R>(
        &mut self,
        opened: &Opened,
        route: &AgentRoute<Q, R>,
        request: &Q,
    ) -> Result<Vec<(NodeRecord, R)>, Failure>
    where
        Q: Serialize + Sync + ?Sized,
        R: DeserializeOwned,
    {
        let mut records = opened.nodes().await?;
        for record in &records {
            if opened.away.contains(&record.name) {
                self.add_unknown(&record.name, "it is away", false);
            } else if record.machine.is_none() {
                self.add_unknown(&record.name, "it has no machine", false);
            }
        }
        records.retain(|record| !opened.away.contains(&record.name));

        let links = opened.links()?;
        let results = on_each(&links, &records, |_, link| async move {
            let reason = format!("it has not answered within {} s; a mount may hang", ANSWER_LIMIT.as_secs());
            let answer = tokio::time::timeout(ANSWER_LIMIT, link.ask(route, request)).await;
            answer.unwrap_or(Err(LinkError::Unreachable { reason }))
        });
        let mut answers = Vec::new();
        for (record, result) in results.await {
            match result {
                Ok(answer) => answers.push((record.clone(), answer)),
                Err(error) => self.add_unknown(&record.name, &error.to_string(), false),
            }
        }
        self.nodes = answers.len();
        Ok(answers)
    }

    fn add_unknown(&mut self, node: &NodeName, reason: &str, is_partial: bool) {
        match self.unknown.iter_mut().find(|unknown| unknown.reason == reason) {
            Some(unknown) if unknown.nodes.contains(node) => {}
            Some(unknown) => unknown.nodes.push(node.clone()),
            None => self.unknown.push(Unknown { nodes: vec![node.clone()], reason: reason.to_owned(), is_partial }),
        }
    }

    fn without_secrets(mut self, opened: &Opened) -> Self {
        let redactor = opened.redactor();
        for finding in &mut self.findings {
            redactor.clean(&mut finding.name);
            for variant in &mut finding.variants {
                redactor.clean(&mut variant.state);
                variant.before.iter_mut().for_each(|before| redactor.clean(before));
            }
        }
        self.entries.iter_mut().for_each(|entry| redactor.clean(&mut entry.text));
        self.unknown.iter_mut().for_each(|unknown| redactor.clean(&mut unknown.reason));
        self
    }
}
