//! `muster task ls`, `show`, `explain` and `status`: show tasks and their state.

use muster_app::document::{VERSION, Version};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::units::{age, duration};
use muster_console::context::CommandContext;
use muster_console::output::printer::{Tone, one_line};
use muster_console::output::table::table;
use muster_console::values::parse_duration;
use muster_remote::tasks::state::{describe_run, items, sentence, why};
use muster_remote::tasks::{Client, Target, parse_item, parse_selector};
use muster_task::{ItemView, QueueName, RunView, TaskId, TaskPage, TaskState, TaskView};
use muster_types::Timestamp;
use schemars::JsonSchema;
use serde::Serialize;

const COMMAND_CHARS: usize = 60;

/// List tasks, newest first
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  muster task ls\n  muster task ls --state failed --queue render --since 12h\n  muster task ls 5-20 --json"
)]
pub(super) struct ListArgs {
    /// Only these tasks
    #[arg(value_name = "TASKS", value_parser = parse_selector)]
    ids: Option<String>,
    /// Only tasks in this state: waiting, running, succeeded, failed, cancelled or expired
    #[arg(long, value_parser = parse_state)]
    state: Option<TaskState>,
    /// Only tasks of this queue
    #[arg(long)]
    queue: Option<QueueName>,
    /// Only tasks with this text in their name
    #[arg(long, value_name = "TEXT")]
    name: Option<String>,
    /// Only tasks that had not ended by then: 12h for twelve hours ago, or 2026-03-01T18:00Z
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    since: Option<Timestamp>,
    /// Only tasks that were submitted before then
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    until: Option<Timestamp>,
    /// Maximum number of tasks
    #[arg(short = 'n', long, default_value_t = 30, value_parser = clap::value_parser!(u16).range(1..=1000))]
    limit: u16,
}

/// Show the details of a task
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster task show 5\n  muster task show 5.17\n  muster task show last --json")]
pub(super) struct ShowArgs {
    /// The task, or an item of an array
    #[arg(value_name = "TASK", value_parser = parse_item)]
    task: Target,
}

/// Explain why a task is waiting, or how it ended
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster task explain 5\n  muster task explain last.17")]
pub(super) struct ExplainArgs {
    /// The task, or an item of an array
    #[arg(value_name = "TASK", value_parser = parse_item)]
    task: Target,
}

/// Print `running`, `success` or `failed`, as workflow engines such as Snakemake expect
///
/// A task that waits counts as running. One that was cancelled, has expired or does not exist counts as failed.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  muster task status 5")]
pub(super) struct StatusArgs {
    /// The task
    #[arg(value_name = "TASK")]
    task: TaskId,
}

/// A list of tasks, newest first.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct TaskList<'a> {
    version: Version,
    tasks: &'a [TaskView],
    /// If there may be more: list the tasks before this one.
    next: Option<TaskId>,
}

/// A task and its last run.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct TaskDetails<'a> {
    pub(super) version: Version,
    pub(super) task: &'a TaskView,
    /// The requested item of an array.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) item: Option<&'a ItemView>,
    /// Null if there is none; for an array, the run of the requested item.
    pub(super) run: Option<&'a RunView>,
}

/// Why a task is waiting, or how it ended.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct TaskExplanation {
    version: Version,
    id: TaskId,
    /// The requested item of an array.
    #[serde(skip_serializing_if = "Option::is_none")]
    item: Option<i64>,
    /// The state of the whole task.
    state: TaskState,
    /// A description for people.
    why: String,
}

fn parse_moment(text: &str) -> Result<Timestamp, String> {
    let ago = || Timestamp::now().checked_sub(parse_duration(text).ok()?).ok();
    let hint = "use a duration such as 12h, or a time with its offset such as 2026-03-01T18:00+01:00";
    text.parse().ok().or_else(ago).ok_or_else(|| hint.to_owned())
}

pub(super) async fn list(args: ListArgs, client: &Client, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let mut path = format!("/api/v1/tasks?limit={}", args.limit);
    let state = args.state.map(TaskState::as_str);
    let (queue, name) = (args.queue.map(String::from), args.name);
    let [since, until] = [args.since, args.until].map(|at| at.map(|at| at.to_string()));
    for (key, value) in [
        ("ids", args.ids),
        ("state", state.map(str::to_owned)),
        ("queue", queue),
        ("name", name),
        ("since", since),
        ("until", until),
    ] {
        if let Some(value) = value {
            path.extend(["&", key, "=", &muster_stdx::percent_encode(&value)]);
        }
    }
    let page: TaskPage = client.get(&path).await?;
    if !context.printer.is_text() {
        context.printer.json(&TaskList { version: VERSION, tasks: &page.tasks, next: page.next })?;
        return Ok(ExitStatus::DONE);
    }
    if page.tasks.is_empty() {
        context.printer.note("There are no tasks. Submit one with: muster task submit -- COMMAND");
        return Ok(ExitStatus::DONE);
    }
    let rows = page.tasks.iter().map(|task| {
        let state = context.printer.data_tone(task.state.as_str(), tone(task.state));
        vec![task.id.to_string(), state, items(task), age(task.submitted_at), describe_worker(task), title(task)]
    });
    context.printer.line(&table(&context.printer, &["TASK", "STATE", "ITEMS", "AGE", "WORKER", "COMMAND"], rows));
    if page.next.is_some() {
        context.printer.note("There are more tasks: use `-n 1000`, or filter with --state, --queue or --name");
    }
    Ok(ExitStatus::DONE)
}

pub(super) async fn show(args: ShowArgs, client: &Client, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let (task, item) = args.task.find(client).await?;
    let run = client.run(&task, item.unwrap_or(0)).await?;
    let shown = item_of(&task, item, client).await?;
    let printer = &context.printer;
    if !printer.is_text() {
        printer.json(&TaskDetails { version: VERSION, task: &task, item: shown.as_ref(), run: run.as_ref() })?;
        return Ok(ExitStatus::DONE);
    }
    let line = |name: &str, value: String| printer.line(&format!("{name:<11}{}", one_line(&value)));
    line("task", task.id.to_string());
    if let Some(name) = &task.spec.name {
        line("name", name.clone());
    }
    line("command", command(&task));
    line("state", printer.data_tone(task.state.as_str(), tone(task.state)));
    line("why", why(&task));
    line("queue", format!("{}, priority {}", task.spec.queue, task.spec.priority));
    line("submitted", format!("{:.0}", task.submitted_at));
    if task.items.is_some() {
        line("items", items(&task));
    }
    if let Some(number) = args.task.item {
        let how = run.as_ref().map_or_else(|| "it has not started".to_owned(), describe_run);
        line("item", format!("{number}: {how}"));
        line("value", shown.and_then(|item| item.value).unwrap_or_default());
    }
    if let Some(run) = run.filter(|_| task.items.is_none() || item.is_some()) {
        line("started", format!("{:.0} on {}, attempt {}", run.started_at, run.worker, run.attempt));
        if run.outcome.is_some() {
            let cpu = duration(u128::from(run.cpu_us / 1000));
            let memory = muster_types::ByteSize(run.memory_bytes_max);
            line(
                "duration",
                format!("{}, {cpu} of CPU, {memory} of memory", duration(u128::from(run.duration_us / 1000))),
            );
            line("output", format!("{} bytes, {} bytes of errors", run.stdout_bytes, run.stderr_bytes));
        }
        run.details.folder.into_iter().for_each(|folder| line("folder", folder));
        run.details.notes.into_iter().for_each(|note| line("note", note));
        let path =
            format!("/api/v1/tasks/{}/attempts?item={}&from={}", task.id, run.run.item, run.attempt.saturating_sub(19));
        for earlier in client.get::<Vec<RunView>>(&path).await? {
            line("earlier", format!("attempt {}: {}", earlier.attempt, describe_run(&earlier)));
        }
    } else {
        task.notes.iter().for_each(|note| line("note", note.clone()));
    }
    Ok(ExitStatus::DONE)
}

pub(super) async fn item_of(task: &TaskView, index: Option<u64>, client: &Client) -> Result<Option<ItemView>, Failure> {
    let Some(index) = index else { return Ok(None) };
    Ok(client.items(task.id, &format!("from={index}&limit=1")).await?.items.pop())
}

/// Waits for a controller that restarts, since a workflow engine gives up after one error.
pub(super) async fn status(args: StatusArgs, client: &Client, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let (id, path) = (args.task, format!("/api/v1/tasks?ids={}", args.task));
    let page: TaskPage =
        client.retry_until_answered(context, async |client| client.get("the tasks", &path).await).await?;
    let (state, why) = match page.tasks.first() {
        Some(task) => (task.state, why(task)),
        None => (TaskState::Failed, "it does not exist; its result may have expired".to_owned()),
    };
    if !context.printer.is_text() {
        context.printer.json(&TaskExplanation { version: VERSION, id, item: None, state, why })?;
        return Ok(ExitStatus::DONE);
    }
    context.printer.line(match state {
        TaskState::Waiting | TaskState::Running => "running",
        TaskState::Succeeded => "success",
        TaskState::Failed | TaskState::Cancelled | TaskState::Expired => {
            context.printer.note(&format!("Task {id}: {}", one_line(&why)));
            "failed"
        }
    });
    Ok(ExitStatus::DONE)
}

pub(super) async fn explain(
    args: ExplainArgs,
    client: &Client,
    context: &CommandContext,
) -> Result<ExitStatus, Failure> {
    let (task, item) = args.task.find(client).await?;
    let run = match item {
        Some(item) => client.run(&task, item).await?,
        None => None,
    };
    if let (Some(number), Some(run)) = (args.task.item, &run) {
        let why = describe_run(run);
        if context.printer.is_text() {
            context.printer.line(&format!("Item {number} of task {}: {}.", task.id, one_line(&why)));
        } else {
            let (id, state, item) = (task.id, task.state, Some(number));
            context.printer.json(&TaskExplanation { version: VERSION, id, item, state, why })?;
        }
    } else if context.printer.is_text() {
        context.printer.line(&sentence(&task));
        for note in &task.notes {
            context.printer.line(&format!("Note: {}.", one_line(note)));
        }
        if task.items.is_some_and(|items| items.failed > 0) {
            context.printer.hint(&format!("`muster task items {} --failed` lists the failed items", task.id));
        }
    } else {
        let (id, state, why) = (task.id, task.state, why(&task));
        context.printer.json(&TaskExplanation { version: VERSION, id, item: None, state, why })?;
    }
    Ok(ExitStatus::DONE)
}

fn describe_worker(task: &TaskView) -> String {
    task.worker.clone().unwrap_or_else(|| "-".to_owned())
}

fn title(task: &TaskView) -> String {
    task.spec.name.as_deref().map_or_else(|| command(task), one_line)
}

fn command(task: &TaskView) -> String {
    let image = task.spec.container.iter().map(|container| format!("[{}]", container.image));
    let words: Vec<String> = image.chain(task.spec.command.iter().cloned()).collect();
    let mut text = one_line(&words.join(" "));
    if let Some((cut, _)) = text.char_indices().nth(COMMAND_CHARS) {
        text.truncate(cut);
        text.push('…');
    }
    text
}

pub(super) fn tone(state: TaskState) -> Tone {
    match state {
        TaskState::Succeeded => Tone::Good,
        TaskState::Failed | TaskState::Expired => Tone::Bad,
        TaskState::Running => Tone::Strong,
        TaskState::Waiting | TaskState::Cancelled => Tone::Quiet,
    }
}

fn parse_state(text: &str) -> Result<TaskState, String> {
    use TaskState::{Cancelled, Expired, Failed, Running, Succeeded, Waiting};
    let all = [Waiting, Running, Succeeded, Failed, Cancelled, Expired];
    let found = all.into_iter().find(|state| state.as_str() == text);
    found.ok_or_else(|| "use waiting, running, succeeded, failed, cancelled or expired".to_owned())
}
