//! `muster service ls`, `status` and `explain`.

use std::collections::BTreeMap;

use muster_cluster::context::Context;
use muster_cluster::run::services::{FailoverTime, ServiceClient};
use muster_console::documents;
use muster_console::error::Failure;
use muster_console::exit::ExitStatus;
use muster_console::output::table::{duration, table};
use muster_console::output::{VERSION, Version};
use muster_failover::{Service, Stage, State, Table};
use schemars::JsonSchema;
use serde::Serialize;

/// The services of a cluster.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "Services")]
struct Document {
    version: Version,
    services: Vec<Row>,
    voters: Vec<Voter>,
    failover: Option<FailoverTime>,
    /// What endangers or prevents failover.
    warnings: Vec<String>,
    /// Only with `explain`: why each node cannot run the service; null if it can.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    obstacles: BTreeMap<String, Option<String>>,
}

#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "ServiceStatus")]
struct Row {
    name: String,
    /// `command`, `daemon`, `unit`, `ocf` or `container`.
    kind: &'static str,
    /// `running`, `starting`, `restarting`, `stopping`, `stopped`, `pending`, or `unknown` if its node does not answer.
    state: &'static str,
    node: Option<String>,
    /// The fencing token of its last start.
    fence: Option<u64>,
    address: Option<String>,
    /// Why it is on its node, or has none.
    reason: String,
    last_failure: Option<String>,
}

#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "ServiceVoter")]
struct Voter {
    node: String,
    /// `leader`, `follower` or `missing`.
    role: &'static str,
}

documents! {
    pub(super) const DOCUMENTS:
    "service-add" | "service-explain" | "service-ls" | "service-move" | "service-recover" | "service-rm" | "service-start"
    | "service-status" | "service-stop" => Document,
}

pub(super) fn list(client: &ServiceClient<'_>, context: &Context) -> Result<ExitStatus, Failure> {
    let document = Document::new(client, None)?;
    document.print(context, || document.services_table(context))?;
    Ok(ExitStatus::DONE)
}

pub(super) fn status(client: &ServiceClient<'_>, name: Option<&str>, context: &Context) -> Result<ExitStatus, Failure> {
    let document = Document::new(client, name)?;
    document.print(context, || {
        let mut lines = vec![document.services_table(context)];
        for row in &document.services {
            lines.extend((row.state == "pending").then(|| format!("{}: {}", row.name, row.reason)));
            lines.extend(row.last_failure.iter().map(|failure| format!("{} has failed: {failure}", row.name)));
        }
        let voters: Vec<String> =
            document.voters.iter().map(|voter| format!("{} ({})", voter.node, voter.role)).collect();
        lines.extend(document.failover.map(|failover| format!("\nVoters: {}\n{failover}", voters.join(", "))));
        lines.join("\n")
    })?;
    let is_well = |row: &Row| row.state == "running" || (row.state == "stopped" && name.is_none());
    Ok(if document.services.iter().all(is_well) { ExitStatus::DONE } else { ExitStatus::FAILED })
}

pub(super) fn explain(client: &ServiceClient<'_>, name: &str, context: &Context) -> Result<ExitStatus, Failure> {
    let mut document = Document::new(client, Some(name))?;
    document.obstacles = client.answers.values().flat_map(|answer| answer.obstacles.clone()).collect();
    document.print(context, || {
        let Row { state, node, reason, .. } = &document.services[0];
        let place = node.as_ref().map(|node| format!(" on {node}")).unwrap_or_default();
        let rows = document.obstacles.iter().map(|(node, obstacle)| {
            let failure = client.answers.get(node).and_then(|answer| answer.failures.get(name));
            let verdict = obstacle.as_ref().map_or("yes".to_owned(), |obstacle| format!("no, it {obstacle}"));
            [node.clone(), verdict, failure.cloned().unwrap_or_default()]
        });
        let nodes = table(&context.printer, &["NODE", "CAN RUN IT", "LAST FAILURE"], rows);
        let nodes = if document.obstacles.is_empty() { String::new() } else { format!("\n\n{nodes}") };
        format!("{name} is {state}{place}: {reason}{nodes}")
    })?;
    Ok(ExitStatus::DONE)
}

impl Document {
    fn new(client: &ServiceClient<'_>, only: Option<&str>) -> Result<Self, Failure> {
        only.iter().try_for_each(|name| client.service(name).map(drop))?;
        let (catalog, table) = (client.catalog.as_ref().filter(|catalog| !catalog.services.is_empty()), client.table());
        let services = catalog.iter().flat_map(|catalog| &catalog.services);
        let services = services.filter(|(name, _)| only.is_none_or(|only| only == *name));
        let voters = catalog.iter().flat_map(|catalog| &catalog.voters.members).map(|voter| {
            let role = client
                .answer_of(voter)
                .map_or("missing", |answer| if answer.is_leader { "leader" } else { "follower" });
            Voter { node: voter.name.clone(), role }
        });
        Ok(Self {
            version: VERSION,
            services: services.map(|(name, service)| Row::new(client, &table, name, service)).collect(),
            voters: voters.collect(),
            failover: catalog.map(|catalog| FailoverTime::of(&catalog.voters)),
            warnings: warnings(client),
            obstacles: BTreeMap::new(),
        })
    }

    fn print(&self, context: &Context, text: impl FnOnce() -> String) -> Result<(), Failure> {
        if !context.printer.is_text() {
            return context.printer.json(self);
        }
        if self.services.is_empty() {
            context.printer.note("The cluster has no services. Add one to its file, or with `muster service add`.");
        } else {
            context.printer.line(&text());
        }
        for warning in &self.warnings {
            context.printer.note(&format!("warning: {warning}"));
        }
        Ok(())
    }

    fn services_table(&self, context: &Context) -> String {
        let rows = self.services.iter().map(|row| {
            let (fence, node) = (row.fence.map(|fence| fence.to_string()), row.node.clone());
            let cells = [
                Some(row.name.clone()),
                Some(row.kind.to_owned()),
                Some(row.state.to_owned()),
                node,
                fence,
                row.address.clone(),
            ];
            cells.map(Option::unwrap_or_default)
        });
        table(&context.printer, &["SERVICE", "TYPE", "STATE", "NODE", "FENCE", "ADDRESS"], rows)
    }
}

impl Row {
    fn new(client: &ServiceClient<'_>, table: &Table, name: &str, service: &Service) -> Self {
        let assignment = table.assigned.get(name);
        let instances = client.answers.iter().filter_map(|(node, answer)| Some((node, answer.instances.get(name)?)));
        // While it moves, the node with its processes counts.
        let instance = instances.max_by_key(|(_, instance)| instance.state != State::Claiming);
        let state = match (instance.map(|(_, instance)| instance.state), assignment) {
            (Some(State::Running), _) => "running",
            (Some(State::Starting), _) => "starting",
            (Some(State::Waiting), _) => "restarting",
            (Some(State::Stopping | State::Killing), _) => "stopping",
            _ if service.stopped => "stopped",
            (None, Some(assignment)) if !client.answers.contains_key(&assignment.node) => "unknown",
            _ => "pending",
        };
        let reason = match assignment {
            Some(assignment) if state == "pending" => format!("{} waits for a lease from the voters", assignment.node),
            Some(assignment) => assignment.reason.clone(),
            None => table.unassigned.get(name).map_or("the voters have not placed it", String::as_str).to_owned(),
        };
        Self {
            name: name.to_owned(),
            kind: service.definition.program.kind.as_str(),
            state,
            node: instance.map(|(node, _)| node).or(assignment.map(|assignment| &assignment.node)).cloned(),
            fence: instance.map(|(_, instance)| instance.fence),
            address: service.definition.program.address.map(|address| address.to_string()),
            reason,
            last_failure: client.failure(name),
        }
    }
}

fn warnings(client: &ServiceClient<'_>) -> Vec<String> {
    let Some(catalog) = client.catalog.as_ref().filter(|catalog| !catalog.services.is_empty()) else {
        return Vec::new();
    };
    let mut all: Vec<String> = client.silent.values().cloned().collect();
    if let Err(failure) = client.require_majority() {
        all.push(format!("{}; start them or replace them, then run `muster up`", failure.words()));
    } else if !client.answers.values().any(|answer| answer.is_leader) {
        all.push(format!("the voters have no leader; nodes must reach each other on TCP port {}", catalog.port));
    }
    if catalog.voters.stage != Stage::Open {
        all.push(
            "there is no failover while voters are being replaced; if that was interrupted, run `muster up`".to_owned(),
        );
    }
    for (node, answer) in &client.answers {
        all.extend(answer.problem.iter().map(|problem| format!("{node} {problem}")));
        all.extend((answer.serial == 0).then(|| format!("{node} has no catalog of services; `muster up` sends it")));
        if answer.lease_ms > catalog.voters.lease_ms && !answer.instances.is_empty() {
            all.push(format!("{node} was slow, so its leases last {} for now", duration(answer.lease_ms.into())));
        }
    }
    all
}
