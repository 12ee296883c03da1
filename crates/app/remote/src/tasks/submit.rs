//! Submits tasks to the queue.

use std::path::Path;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_task::{Dependency, TaskId, TaskSet, TaskSpec, Tasks};

use super::Client;
use super::file::TaskFile;
use super::local_options::WrittenTask;

/// Tasks from a file that are sent in one request; each request is accepted completely or not at all.
const REQUEST_TASKS: usize = 10_000;
/// A request also ends after this many tasks that send files along.
const REQUEST_TASKS_WITH_FILES: usize = 8;

pub async fn submit(mut spec: TaskSpec, client: &Client, context: &Context) -> Result<TaskSet, Failure> {
    for file in spec.outputs.iter().filter(|file| spec.count() > 1 && file.is_shared(file.url.ends_with('/'))) {
        context.reporter.warning(&format!(
            "all runs store `{}` at one URL: folders are merged, and a file is refused; write `{{{{.}}}}` in the URL",
            file.path
        ));
    }
    if !spec.files.is_empty() && spec.outputs.is_empty() {
        context.reporter.notice("Each run gets a new folder on its worker; `--output` stores its files elsewhere");
    }
    add_current_folder(&mut spec);
    let accepted: Tasks = client.post("/api/v1/tasks", &spec).await?;
    Ok(accepted.ids)
}

/// Submits the tasks of a file with one JSON document per line; `-` is standard input.
pub async fn submit_file(path: &Path, client: &Client) -> Result<TaskSet, Failure> {
    let (mut ids, mut part, mut with_files) = (TaskSet::default(), Vec::new(), 0);
    let mut file = TaskFile::open(path)?;
    while let Some(WrittenTask { mut spec, after_last }) = file.next_one().map_err(|failure| partly(failure, &ids))? {
        // `last` is the task of the line before, which needs its number first.
        if part.len() == REQUEST_TASKS || with_files == REQUEST_TASKS_WITH_FILES || !after_last.is_empty() {
            submit_part(std::mem::take(&mut part), &mut ids, client).await?;
            with_files = 0;
        }
        for text in after_last {
            let own_last = ids.ranges().last().map(|range| text.replace("last", &range.end().to_string()));
            spec.after.push(dependency(&own_last.unwrap_or(text), client).await?);
        }
        add_current_folder(&mut spec);
        with_files += usize::from(!spec.files.is_empty());
        part.push(spec);
    }
    submit_part(part, &mut ids, client).await?;
    Ok(ids)
}

async fn submit_part(part: Vec<TaskSpec>, ids: &mut TaskSet, client: &Client) -> Result<(), Failure> {
    if !part.is_empty() {
        let accepted: Tasks = client.post("/api/v1/tasks", &part).await.map_err(|failure| partly(failure, ids))?;
        ids.extend(accepted.ids.iter());
    }
    Ok(())
}

/// A task without a folder runs in the current one, if its worker has it.
fn add_current_folder(spec: &mut TaskSpec) {
    if spec.directory.is_none() && spec.submitted_from.is_none() {
        spec.submitted_from = std::env::current_dir().ok().and_then(|folder| folder.to_str().map(str::to_owned));
    }
}

/// Reads a file of the same format that has exactly one task.
pub fn single_task(path: &Path) -> Result<TaskSpec, Failure> {
    let mut file = TaskFile::open(path)?;
    let (Some(task), None) = (file.next_one()?, file.next_one()?) else {
        return Err(Failure::usage(
            format!("{} must contain one task", path.display()),
            "add a schedule for each task",
        ));
    };
    if !task.after_last.is_empty() {
        return Err(Failure::usage("the task of a schedule cannot run after `last`", "write the number of that task"));
    }
    Ok(task.spec)
}

/// Replaces `last` by the number of the newest task.
pub async fn dependency(text: &str, client: &Client) -> Result<Dependency, Failure> {
    let text = match text.strip_prefix("last") {
        Some(rest) if rest.is_empty() || rest == ":ended" => {
            let last: muster_task::TaskView = client.get("/api/v1/tasks/last").await?;
            format!("{}{rest}", TaskId::to_string(&last.id))
        }
        _ => text.to_owned(),
    };
    text.parse().map_err(|error| Failure::usage(error, "use `--after 5`, `--after last:ended` or `--after group:NAME`"))
}

/// Adds a hint about the tasks that were already accepted.
fn partly(failure: Failure, ids: &TaskSet) -> Failure {
    if ids.is_empty() {
        return failure;
    }
    let hint = format!("the first {} tasks were accepted as {ids}; submit only the rest again", ids.count());
    Failure::new(failure.message(), hint, ExitStatus::PARTLY)
}
