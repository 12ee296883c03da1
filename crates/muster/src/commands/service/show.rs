//! `muster service ls`, `status` and `explain`.

use muster_api::ServiceStatus;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::units::duration;
use muster_console::context::CommandContext;
use muster_console::output::table::table;
use muster_operations::services::{self, Placement, ServiceHealth, ServiceList};

pub(super) fn list(list: &ServiceList, context: &CommandContext) -> Result<(), Failure> {
    print(list, context, || services_table(list, context))
}

pub(super) async fn status(name: Option<&str>, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let ServiceHealth { list: document, is_healthy } = services::status(name, context).await?;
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
    Ok(if is_healthy { ExitStatus::DONE } else { ExitStatus::FAILED })
}

pub(super) async fn explain(name: &str, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let Placement { list: document, failures } = services::explain(name, context).await?;
    print(&document, context, || {
        let lines = document.services.iter().map(|ServiceStatus { name, state, node, reason, .. }| {
            let place = node.as_ref().map(|node| format!(" on {node}")).unwrap_or_default();
            format!("{name} is {}{place}: {reason}", if state == "maintenance" { "in maintenance" } else { state })
        });
        let rows = document.obstacles.iter().map(|(node, obstacle)| {
            let failure = failures.get(node);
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
