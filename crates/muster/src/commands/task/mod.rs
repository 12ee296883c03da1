//! `muster task`: submits tasks to the queue and manages them.

mod cancel_rerun;
pub(crate) mod forecast;
mod items;
mod logs;
pub(crate) mod schedule;
pub(crate) mod show;
mod submit;
pub(crate) mod wait;

use muster_app::document::{DocumentType, VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::context::CommandContext;
use muster_remote::tasks::Client;
use muster_task::{TaskPage, TaskSet};
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Declaration, Execution, Route, Run, Section};

/// Queue programs and run them on workers: each runs once, and its result is kept
///
/// Tasks are selected by their numbers: 5, or 1,3,5-8, or last for the newest. For `show`, `explain`, `logs`, `result` and
/// `rerun`, 5.17 is one item of the array 5: the one with the number 17, or the 17th value of a file or list.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster task submit -- convert scan.tif scan.png\n  muster task submit --array 1-100 -- ./step {{.}}\n  \
                  muster task logs -f last\n  muster task explain 5"
)]
pub(crate) struct Args {
    #[command(subcommand)]
    command: Command,
}

/// Tasks that were submitted, cancelled or queued again. `submit --wait` prints the documents of `wait` or `result`.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct ChangedTasks<'a> {
    version: Version,
    ids: &'a TaskSet,
    count: u64,
    /// Why a rerun has left out other tasks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    refused: Vec<String>,
}

impl<'a> ChangedTasks<'a> {
    fn new(ids: &'a TaskSet) -> Self {
        Self { version: VERSION, ids, count: ids.count(), refused: Vec::new() }
    }
}

#[derive(Debug, clap::Subcommand)]
enum Command {
    Submit(Box<submit::Args>),
    Ls(show::ListArgs),
    Show(show::ShowArgs),
    Items(items::Args),
    Logs(logs::LogsArgs),
    Result(logs::ResultArgs),
    Wait(wait::Args),
    Cancel(cancel_rerun::CancelArgs),
    Rerun(cancel_rerun::RerunArgs),
    Explain(show::ExplainArgs),
    Status(show::StatusArgs),
    Stats(forecast::StatsArgs),
    Forecast(forecast::ForecastArgs),
    Workers(forecast::WorkersArgs),
    Schedule(schedule::Args),
}

/// The numbers of the newest tasks, for shell completion.
pub(crate) async fn newest(context: &CommandContext) -> Result<Vec<String>, Failure> {
    let page: TaskPage = Client::open(None, context)?.get("/api/v1/tasks?limit=100").await?;
    Ok(page.tasks.iter().map(|task| task.id.to_string()).collect())
}

documents! {
    const DOCUMENTS:
    "task-explain" | "task-status" => show::TaskExplanation,
    "task-forecast" => forecast::ForecastResult,
    "task-items" => items::ItemList,
    "task-ls" => show::TaskList<'_>,
    "task-schedule-ls" => schedule::ScheduleList,
    "task-show" | "task-result" => show::TaskDetails<'_>,
    "task-stats" => forecast::QueueStatsList,
    "task-submit" | "task-cancel" | "task-rerun" => ChangedTasks<'_>,
    "task-wait" => wait::WaitResult,
    "task-workers" => forecast::WorkerList,
}

pub(crate) const COMMAND: Declaration<Args> = Declaration {
    section: Some(Section::UseNodes(6)),
    documents: &[DOCUMENTS, &[DocumentType::of::<muster_task::LogEvent>("task-logs")]],
    execution: |_| Execution::new(Route::Here),
    run: Run::Command(|args, context| Box::pin(run(args, context))),
};

async fn run(args: Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let client = Client::open(context.controller.as_deref(), context)?;
    match args.command {
        Command::Submit(args) => submit::run(*args, &client, context).await,
        Command::Ls(args) => show::list(args, &client, context).await,
        Command::Show(args) => show::show(args, &client, context).await,
        Command::Items(args) => items::run(args, &client, context).await,
        Command::Logs(args) => logs::logs(args, &client, context).await,
        Command::Result(args) => logs::result(args, &client, context).await,
        Command::Wait(args) => wait::run(args, &client, context).await,
        Command::Cancel(args) => cancel_rerun::cancel(args, &client, context).await,
        Command::Rerun(args) => cancel_rerun::rerun(args, &client, context).await,
        Command::Explain(args) => show::explain(args, &client, context).await,
        Command::Status(args) => show::status(args, &client, context).await,
        Command::Stats(args) => forecast::stats(args, &client, context).await,
        Command::Forecast(args) => forecast::forecast(args, &client, context).await,
        Command::Workers(args) => forecast::workers(args, &client, context).await,
        Command::Schedule(args) => schedule::run(args, &client, context).await,
    }
}
