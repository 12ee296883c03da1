//! Derives the state and the conditions of services and their voters from the answers of the nodes.

use muster_api::{Condition, HealthState, ServiceStatus, ServiceVoter, StatusDocument};
use muster_app::error::Failure;
use muster_app::units::duration;
use muster_failover::{Catalog, Incident, Service, Stage, State, Table, base_name};
use muster_types::{ResourceKind, fold_names};

use crate::context::Context;
use crate::open::Opened;
use crate::services::{ServiceClient, stored};

/// The name of the one condition of the voters.
const QUORUM: &str = "quorum";
/// How long an incident makes a running service a warning.
const INCIDENT_MS: u64 = 600_000;

/// Adds services and voters to a status that has the conditions of the nodes.
pub(super) async fn add(status: &mut StatusDocument, opened: &Opened, context: &Context) {
    if let Err(failure) = Box::pin(ask(status, opened, context)).await {
        let unknown = Condition::new(ResourceKind::Service, "*", HealthState::Unknown, failure.message());
        status.conditions.push(unknown.with_remedy("`muster service status` shows more"));
    }
}

async fn ask(status: &mut StatusDocument, opened: &Opened, context: &Context) -> Result<(), Failure> {
    let Some(known) = stored(&opened.name, context)?.filter(|known| !known.services.is_empty()) else { return Ok(()) };
    if status.nodes.iter().all(|node| node.agent.is_none()) {
        add_unasked(status, &known);
        return Ok(());
    }
    let client = ServiceClient::look(opened, None, context).await?;
    (status.services, status.voters) = (statuses(&client), voters(&client));
    status.conditions.extend(catalog(&client).map(|catalog| of_voters(&client, catalog)));
    let conditions = status.services.iter().map(|service| {
        let remedy = format!(
            "see `muster service explain {0} -c {1}` and `muster service logs {0} -c {1}`",
            service.name, opened.name
        );
        let condition =
            duplicated(&client, &service.name).unwrap_or_else(|| of_service(&client, service).with_remedy(remedy));
        with_outdated_secrets(condition, &client, opened)
    });
    status.conditions.extend(conditions);
    Ok(())
}

fn with_outdated_secrets(mut condition: Condition, client: &ServiceClient<'_>, opened: &Opened) -> Condition {
    let Some(names) = client.answers.values().find_map(|answer| answer.outdated_secrets.get(&condition.name)) else {
        return condition;
    };
    condition.cause = format!("{}; it uses the former value of the secret `{}`", condition.cause, names.join("`, `"));
    if condition.state == HealthState::Healthy {
        condition.state = HealthState::Warning;
        condition.remedy = format!("run `muster service restart {} -c {}`", base_name(&condition.name), opened.name);
    }
    condition
}

/// No node answers, which is as it should be in a stopped cluster.
fn add_unasked(status: &mut StatusDocument, catalog: &Catalog) {
    let nodes = status.conditions.iter().filter(|condition| condition.kind == ResourceKind::Node);
    let health = nodes.map(|node| node.state).max().unwrap_or(HealthState::Inactive).min(HealthState::Unknown);
    let (state, cause, remedy) = match health {
        HealthState::Inactive => ("stopped", "the cluster is stopped", "`muster start` starts it"),
        _ => ("unknown", "no node answers", "repair the nodes first"),
    };
    status.conditions.push(Condition::new(ResourceKind::Voters, QUORUM, health, cause).with_remedy(remedy));
    for (name, service) in &catalog.services {
        status.conditions.push(Condition::new(ResourceKind::Service, name, health, cause).with_remedy(remedy));
        status.services.push(ServiceStatus {
            name: name.clone(),
            kind: service.definition.program.kind.as_str().to_owned(),
            state: state.to_owned(),
            node: None,
            fence: None,
            address: service.definition.program.address.map(|address| address.to_string()),
            reason: cause.to_owned(),
            last_failure: None,
            last_incident: None,
            stop_wait_ms: 0,
        });
    }
}

fn catalog<'a>(client: &'a ServiceClient<'_>) -> Option<&'a Catalog> {
    client.catalog.as_ref().filter(|catalog| !catalog.services.is_empty())
}

pub fn statuses(client: &ServiceClient<'_>) -> Vec<ServiceStatus> {
    let (table, services) =
        (client.survey().table(), catalog(client).into_iter().flat_map(|catalog| &catalog.services));
    services.map(|(name, service)| status_of(client, &table, name, service)).collect()
}

pub fn voters(client: &ServiceClient<'_>) -> Vec<ServiceVoter> {
    let voters = catalog(client).into_iter().flat_map(|catalog| &catalog.voters.members).map(|voter| {
        let role = client
            .survey()
            .answer_of(voter)
            .map_or("missing", |answer| if answer.is_leader { "leader" } else { "follower" });
        ServiceVoter { node: voter.name.clone(), role: role.to_owned() }
    });
    voters.collect()
}

fn status_of(client: &ServiceClient<'_>, table: &Table, name: &str, service: &Service) -> ServiceStatus {
    let assignment = table.assigned.get(name);
    let instances = client.answers.iter().filter_map(|(node, answer)| Some((node, answer.instances.get(name)?)));
    // While it moves, the node with its processes counts.
    let instance = instances.max_by_key(|(_, instance)| instance.state != State::Claiming);
    let catalog = client.catalog.as_ref();
    let stopped_by = catalog.and_then(|catalog| catalog.services.get(catalog.stopped_by(name)?));
    let is_paused = stopped_by.is_some_and(|found| found.paused);
    let state = match (instance.map(|(_, instance)| instance.state), assignment) {
        _ if catalog.is_some_and(|catalog| catalog.is_in_maintenance(name)) => "maintenance",
        (Some(State::Running), _) => "running",
        (Some(State::Starting), _) => "starting",
        (Some(State::Waiting), _) => "restarting",
        (Some(State::Stopping | State::Killing), _) => "stopping",
        _ if (stopped_by.is_some() && !is_paused) || catalog.is_some_and(|catalog| catalog.is_idle_copy(name)) => {
            "stopped"
        }
        (None, Some(assignment)) if !client.answers.contains_key(&assignment.node) => "unknown",
        _ => "pending",
    };
    let vacated = if assignment.is_none() && state == "pending" { client.survey().vacated_nodes() } else { Vec::new() };
    let reason = match assignment {
        _ if is_paused => {
            "a command has stopped it for one of its steps; if that was interrupted, run `muster up`".to_owned()
        }
        None if service.allowed.iter().any(|node| vacated.contains(node)) => {
            let nodes = fold_names(vacated.iter().map(String::as_str));
            format!("a command has taken {nodes} out of service; if that was interrupted, run `muster up`")
        }
        None if state == "stopped" && stopped_by.is_none() => "its node is out of service".to_owned(),
        Some(assignment) if state == "pending" => {
            client.held_back(name).unwrap_or_else(|| format!("{} waits for a lease from the voters", assignment.node))
        }
        Some(assignment) => assignment.reason.clone(),
        None => table.unassigned.get(name).map_or("the voters have not placed it", String::as_str).to_owned(),
    };
    ServiceStatus {
        name: name.to_owned(),
        kind: service.definition.program.kind.as_str().to_owned(),
        state: state.to_owned(),
        node: instance.map(|(node, _)| node).or(assignment.map(|assignment| &assignment.node)).cloned(),
        fence: instance.map(|(_, instance)| instance.fence),
        address: service.definition.program.address.map(|address| address.to_string()),
        reason,
        last_failure: client.failure(name),
        last_incident: incident(client, name).map(|(age_ms, text)| format!("{text} ({} ago)", duration(age_ms.into()))),
        stop_wait_ms: instance.map_or(0, |(_, instance)| instance.cleanup_ms + instance.cleanup_ms / 8),
    }
}

/// The age and the description of the last incident on a node that answers.
fn incident(client: &ServiceClient<'_>, name: &str) -> Option<(u64, String)> {
    let all = client.answers.iter().filter_map(|(node, answer)| Some((node, answer.incidents.get(base_name(name))?)));
    all.map(|(node, found)| (found.age_ms, format!("on {node}, it was {}", found.text))).min()
}

fn of_service(client: &ServiceClient<'_>, service: &ServiceStatus) -> Condition {
    let ServiceStatus { name, state, reason, .. } = service;
    let node = service.node.as_deref().unwrap_or_default();
    let failures =
        client.answers.get(node).and_then(|answer| answer.instances.get(name)).map_or(0, |found| found.failures);
    let failure = service.last_failure.as_ref().map(|failure| format!("; last failure: {failure}")).unwrap_or_default();
    let last = client.answers.get(node).and_then(|answer| answer.incidents.get(base_name(name)));
    let is_left_active = last.is_some_and(Incident::has_left_it_active);
    let last = last.map_or("", |incident| &incident.text);
    let (health, cause) = match state.as_str() {
        "stopping" if is_left_active => (HealthState::Failed, format!("on {node}, it was {last}")),
        // The token changes with each start.
        "running" => {
            let runs = format!("it runs on {node} with fencing token {}", service.fence.unwrap_or(0));
            let owner = client.service(name).ok().and_then(|found| client.owner_of_address(&found.definition));
            match (owner, client.balancer_problems(Some(name)).pop(), incident(client, name)) {
                (Some(owner), ..) => (HealthState::Failed, format!("the node {owner} has its address, too")),
                (_, Some(problem), _) => (HealthState::Warning, format!("{runs}; {problem}")),
                (.., Some((age_ms, text))) if age_ms < INCIDENT_MS => (HealthState::Warning, format!("{runs}; {text}")),
                _ => (HealthState::Healthy, runs),
            }
        }
        "maintenance" => {
            (HealthState::Warning, format!("it is not supervised until `muster service maintenance {name} off`"))
        }
        "stopped" if client.service(name).is_ok_and(|found| !found.stopped) => (HealthState::Inactive, reason.clone()),
        "stopped" => (HealthState::Inactive, "it was stopped on request".to_owned()),
        "unknown" => (HealthState::Unknown, format!("its node {node} does not answer")),
        "pending" if client.answers.is_empty() => (HealthState::Unknown, "no node answers".to_owned()),
        "pending" => (HealthState::Failed, format!("it runs nowhere: {reason}{failure}")),
        "starting" | "restarting" if failures > 0 => {
            (HealthState::Failed, format!("it is restarting on {node}{failure}"))
        }
        _ => (HealthState::Changing, format!("it is {state} on {node}")),
    };
    Condition::new(ResourceKind::Service, name, health, cause)
}

/// The condition of a service that runs on several nodes, as `prefer: availability` allows during a partition.
pub fn duplicated(client: &ServiceClient<'_>, name: &str) -> Option<Condition> {
    let answers = client.answers.iter();
    let running =
        answers.filter(|(_, answer)| answer.instances.get(name).is_some_and(|found| found.state == State::Running));
    let nodes: Vec<&str> = running.map(|(node, _)| node.as_str()).collect();
    (nodes.len() > 1).then(|| {
        let cause = format!("it runs on several nodes: {}", fold_names(nodes));
        Condition::new(ResourceKind::Service, name, HealthState::Failed, cause)
            .with_remedy("restore the network between them")
    })
}

fn of_voters(client: &ServiceClient<'_>, catalog: &Catalog) -> Condition {
    let mut problems = problems(client, catalog);
    let missing = catalog.voters.members.iter().filter(|voter| client.survey().answer_of(voter).is_none());
    let missing: Vec<&str> = missing.map(|voter| voter.name.as_str()).collect();
    if !missing.is_empty() {
        let cause = format!("voters are missing: {}", fold_names(missing));
        problems.push(quorum(HealthState::Warning, cause, "start them or replace them, then run `muster up`"));
    }
    problems
        .into_iter()
        .next()
        .unwrap_or_else(|| quorum(HealthState::Healthy, "all voters answer, and have a leader", ""))
}

fn quorum(state: HealthState, cause: impl Into<String>, remedy: &str) -> Condition {
    Condition::new(ResourceKind::Voters, QUORUM, state, cause).with_remedy(remedy)
}

/// What prevents or endangers failover, the worst first.
fn problems(client: &ServiceClient<'_>, catalog: &Catalog) -> Vec<Condition> {
    let mut all = Vec::new();
    if let Err(failure) = client.require_majority() {
        all.push(quorum(HealthState::Failed, failure.message(), "start them or replace them, then run `muster up`"));
    } else if !client.answers.values().any(|answer| answer.is_leader) {
        let remedy = format!("nodes must reach each other on TCP port {}", catalog.port);
        all.push(quorum(HealthState::Failed, "the voters have no leader", &remedy));
    } else if catalog.voters.is_pair() && client.answers.values().filter(|answer| answer.is_leader).count() > 1 {
        all.push(quorum(
            HealthState::Failed,
            "the two nodes do not hear each other",
            "restore the network between them",
        ));
    }
    if catalog.voters.stage != Stage::Open {
        let cause = "there is no failover while voters are being replaced";
        all.push(quorum(HealthState::Warning, cause, "if that was interrupted, run `muster up`"));
    }
    for (node, answer) in &client.answers {
        if let Some(problem) = &answer.problem {
            all.push(quorum(HealthState::Warning, format!("{node} {problem}"), "correct that on the node"));
        }
        if answer.is_isolated {
            let remedy = format!("nodes must reach each other on TCP port {}, in both directions", catalog.port);
            all.push(quorum(
                HealthState::Warning,
                format!("{node} gets no replies from a majority of the voters"),
                &remedy,
            ));
        }
        if catalog.nodes.get(node).is_some_and(|entry| entry.off) {
            all.push(quorum(
                HealthState::Warning,
                format!("{node} was off, and gets no services yet"),
                "run `muster up`",
            ));
        }
        if answer.serial == 0 {
            all.push(quorum(
                HealthState::Warning,
                format!("{node} has no catalog of services"),
                "`muster up` sends it",
            ));
        }
    }
    all
}

/// Everything that affects failover or load balancers, as text.
pub fn warnings(client: &ServiceClient<'_>) -> Vec<String> {
    let Some(catalog) = catalog(client) else { return Vec::new() };
    let problems = problems(client, catalog).into_iter().map(|found| format!("{}; {}", found.cause, found.remedy));
    let answers = client.answers.iter();
    let slow = answers.filter(|(_, answer)| answer.lease_ms > catalog.voters.lease_ms && !answer.instances.is_empty());
    let slow = slow.map(|(node, answer)| {
        format!("{node} was slow, so its leases last {} for now", duration(answer.lease_ms.into()))
    });
    client.silent.values().cloned().chain(problems).chain(slow).chain(client.balancer_problems(None)).collect()
}
