//! `muster task stats`, `forecast` and `workers`: queue statistics, completion forecast and workers.

use muster_app::document::{VERSION, Version};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::units::duration;
use muster_console::context::CommandContext;
use muster_console::output::table::table;
use muster_remote::tasks::Client;
use muster_task::{ForecastView, QueueName, QueueStats, WorkerView};
use schemars::JsonSchema;
use serde::Serialize;

/// Show the numbers of waiting, running and finished tasks by queue, since the controller started
#[derive(Debug, clap::Args)]
pub(super) struct StatsArgs {}

/// Estimate when all queued tasks will be finished
///
/// Based on the duration of earlier tasks of the same kind. Includes tasks that wait for a date or for other tasks.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster task forecast\n  muster task forecast --cpus 64 --queue render")]
pub(super) struct ForecastArgs {
    /// Assume that workers have this many CPUs
    #[arg(long)]
    cpus: Option<f64>,
    /// Only consider this queue
    #[arg(long)]
    queue: Option<QueueName>,
}

/// List the connected workers, with the limits that they enforce
#[derive(Debug, clap::Args)]
pub(super) struct WorkersArgs {}

/// The estimated time until all queued tasks are finished.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct ForecastResult {
    version: Version,
    forecast: ForecastView,
}

/// Numbers of waiting, running and finished tasks.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct QueueStatsList {
    version: Version,
    queues: Vec<QueueStats>,
}

/// The connected workers.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct WorkerList {
    version: Version,
    workers: Vec<WorkerView>,
}

pub(super) async fn stats(_: StatsArgs, client: &Client, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let queues: Vec<QueueStats> = client.get("/api/v1/queues").await?;
    if !context.printer.is_text() {
        context.printer.json(&QueueStatsList { version: VERSION, queues })?;
        return Ok(ExitStatus::DONE);
    }
    if queues.is_empty() {
        context.printer.note("No tasks are waiting or running.");
        return Ok(ExitStatus::DONE);
    }
    let rows = queues.into_iter().map(|queue| {
        let numbers = [queue.waiting, queue.running, queue.succeeded, queue.failed, queue.retried];
        let numbers = numbers.map(|number| number.to_string());
        let oldest = duration(u128::from(queue.oldest_waiting_ms));
        std::iter::once(queue.queue).chain(numbers).chain([oldest]).collect::<Vec<_>>()
    });
    let header = ["QUEUE", "WAITING", "RUNNING", "SUCCEEDED", "FAILED", "RETRIED", "OLDEST"];
    context.printer.line(&table(&context.printer, &header, rows));
    Ok(ExitStatus::DONE)
}

pub(super) async fn forecast(
    args: ForecastArgs,
    client: &Client,
    context: &CommandContext,
) -> Result<ExitStatus, Failure> {
    let mut path = "/api/v1/forecast?".to_owned();
    if let Some(queue) = args.queue {
        path.extend(["queue=", queue.as_str(), "&"]);
    }
    if let Some(cpus) = args.cpus {
        path.extend(["cpus=", &cpus.to_string()]);
    }
    let forecast: ForecastView = client.get(&path).await?;
    if !context.printer.is_text() {
        context.printer.json(&ForecastResult { version: VERSION, forecast })?;
        return Ok(ExitStatus::DONE);
    }
    let ForecastView { items, unknown, without_worker, cpus, seconds, .. } = forecast;
    context.printer.line(&match seconds {
        _ if items == 0 && without_worker > 0 => "No tasks that a worker can run are waiting or running.".to_owned(),
        _ if items == 0 => "No tasks are waiting or running.".to_owned(),
        Some(seconds) => {
            let left = duration(std::time::Duration::from_secs_f64(seconds.clamp(0.0, 1e9)).as_millis());
            let guess = if unknown > 0 {
                format!("; {unknown} are of a new kind, and assumed to be like the others")
            } else {
                String::new()
            };
            format!("All {items} queued tasks will be finished in about {left} with {cpus} CPUs{guess}.")
        }
        None if cpus > 0.0 => format!("Queued: {items}. An estimate is possible after the first one has finished."),
        None => format!("Queued: {items}, but there are no workers: start one with `muster worker`, or use --cpus."),
    });
    if without_worker > 0 {
        context
            .printer
            .line(&format!("Not counted: {without_worker} that no worker can run; `muster task explain` says why."));
    }
    Ok(ExitStatus::DONE)
}

pub(super) async fn workers(_: WorkersArgs, client: &Client, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let workers: Vec<WorkerView> = client.get("/api/v1/workers").await?;
    if !context.printer.is_text() {
        context.printer.json(&WorkerList { version: VERSION, workers })?;
        return Ok(ExitStatus::DONE);
    }
    if workers.is_empty() {
        context.printer.note("There are no workers. Start one with: muster worker");
        return Ok(ExitStatus::DONE);
    }
    let rows = workers.into_iter().map(|worker| {
        let (attach, total) = (&worker.attach, &worker.attach.total);
        let labels: Vec<String> = attach.labels.iter().map(|(name, value)| format!("{name}={value}")).collect();
        let queues: Vec<&str> = attach.queues.iter().map(QueueName::as_str).collect();
        let queues = if queues.is_empty() { "all".to_owned() } else { queues.join(",") };
        let memory = muster_types::ByteSize(total.memory_bytes).to_string();
        let cpus = total.cpus().to_string();
        let enforces = if attach.enforces_memory { "time,memory" } else { "time" }.to_owned();
        vec![
            worker.id.to_string(),
            attach.name.clone(),
            cpus,
            memory,
            total.gpus.to_string(),
            enforces,
            queues,
            labels.join(" "),
        ]
    });
    context.printer.line(&table(
        &context.printer,
        &["WORKER", "NAME", "CPUS", "MEMORY", "GPUS", "ENFORCES", "QUEUES", "LABELS"],
        rows,
    ));
    Ok(ExitStatus::DONE)
}
