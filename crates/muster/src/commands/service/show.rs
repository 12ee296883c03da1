//! `muster service ls`, `status` and `explain`.

use muster_api::ServiceStatus;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::units::duration;
use muster_cluster::resources::services::conditions as health;
use muster_cluster::run::services::ServiceClient;
use muster_console::context::CommandContext;
use muster_console::output::table::table;
use muster_operations::services::ServiceList;

pub(super) fn list(client: &ServiceClient<'_>, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let document = ServiceList::new(client, None)?;
    print(&document, context, || services_table(&document, context))?;
    Ok(ExitStatus::DONE)
}

pub(super) fn status(
    client: &ServiceClient<'_>,
    name: Option<&str>,
    context: &CommandContext,
) -> Result<ExitStatus, Failure> {
    let document = ServiceList::new(client, name)?;
    print(&document, context, || {
        let mut lines = vec![services_table(&document, context)];
        for row in &document.services {
            lines.extend((row.state == "pending").then(|| format!("{}: {}", row.name, row.reason)));
            lines.extend(row.last_failure.iter().map(|failure| format!("{} has failed: {failure}", row.name)));
            lines.extend(row.last_incident.iter().map(|incident| format!("{}: {incident}", row.name)));
        }
        let voters: Vec<String> =
            document.voters.iter().map(|voter| format!("{} ({})", voter.node, voter.role)).collect();
        lines.extend(document.failover.map(|failover| format!("\nVoters: {}\n{failover}", voters.join(", "))));
        for row in document.services.iter().filter(|row| row.stop_wait_ms > 0) {
            lines.push(format!(
                "That of {} takes {} longer, in which its node stops it.",
                row.name,
                duration(row.stop_wait_ms.into())
            ));
        }
        lines.join("\n")
    })?;
    let is_well = |row: &ServiceStatus| match row.state.as_str() {
        "running" => health::duplicated(client, &row.name).is_none(),
        "stopped" | "maintenance" => name.is_none() || document.services.iter().any(|copy| copy.state == "running"),
        _ => false,
    };
    Ok(if document.services.iter().all(is_well) { ExitStatus::DONE } else { ExitStatus::FAILED })
}

pub(super) fn explain(client: &ServiceClient<'_>, name: &str, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let mut document = ServiceList::new(client, Some(name))?;
    document.obstacles = client.answers.values().flat_map(|answer| answer.obstacles.clone()).collect();
    print(&document, context, || {
        let lines = document.services.iter().map(|ServiceStatus { name, state, node, reason, .. }| {
            let place = node.as_ref().map(|node| format!(" on {node}")).unwrap_or_default();
            format!("{name} is {}{place}: {reason}", if state == "maintenance" { "in maintenance" } else { state })
        });
        let rows = document.obstacles.iter().map(|(node, obstacle)| {
            let failure = client.answers.get(node).and_then(|answer| answer.failures.get(name));
            let verdict = obstacle.as_ref().map_or("yes".to_owned(), |obstacle| format!("no, it {obstacle}"));
            [node.clone(), verdict, failure.cloned().unwrap_or_default()]
        });
        let nodes = table(&context.printer, &["NODE", "CAN RUN IT", "LAST FAILURE"], rows);
        let nodes = if document.obstacles.is_empty() { String::new() } else { format!("\n\n{nodes}") };
        lines.collect::<Vec<_>>().join("\n") + &nodes
    })?;
    Ok(ExitStatus::DONE)
}

fn print(list: &ServiceList, context: &CommandContext, text: impl FnOnce() -> String) -> Result<(), Failure> {
    if !context.printer.is_text() {
        return context.printer.json(list);
    }
    if list.services.is_empty() {
        context.printer.note("The cluster has no services. Add one to its file, or with `muster service add`.");
    } else {
        context.printer.line(&text());
    }
    for warning in &list.warnings {
        context.printer.note(&format!("warning: {warning}"));
    }
    Ok(())
}

fn services_table(list: &ServiceList, context: &CommandContext) -> String {
    let rows = list.services.iter().map(|row| {
        let (fence, node) = (row.fence.map(|fence| fence.to_string()), row.node.clone());
        let cells =
            [Some(row.name.clone()), Some(row.kind.clone()), Some(row.state.clone()), node, fence, row.address.clone()];
        cells.map(Option::unwrap_or_default)
    });
    table(&context.printer, &["SERVICE", "TYPE", "STATE", "NODE", "FENCE", "ADDRESS"], rows)
}
