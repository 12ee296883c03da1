//! Submits tasks to the queue.

use std::path::Path;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_task::{Dependency, TaskId, TaskSet, TaskSpec, Tasks};

use super::Client;
use super::file::TaskFile;

/// Tasks from a file that are sent in one request; each request is accepted completely or not at all.
const REQUEST_TASKS: usize = 10_000;

pub async fn submit(mut spec: TaskSpec, client: &Client, context: &Context) -> Result<TaskSet, Failure> {
    for file in spec.outputs.iter().filter(|file| spec.count() > 1 && file.is_shared(file.url.ends_with('/'))) {
        context.reporter.warning(&format!(
            "all runs store `{}` at one URL: folders are merged, and a file is refused; write `{{{{.}}}}` in the URL",
            file.path
        ));
    }
    if !spec.files.is_empty() && spec.outputs.is_empty() {
        context
            .reporter
            .notice("Each run gets a new folder, which is removed after its success; `--output` stores its files");
    }
    add_current_folder(&mut spec);
    let accepted: Tasks = client.post("/api/v1/tasks", &spec).await?;
    Ok(accepted.ids)
}

/// Submits the tasks of a file with one JSON document per line; `-` is standard input.
pub async fn submit_file(path: &Path, client: &Client) -> Result<TaskSet, Failure> {
    let mut ids = TaskSet::default();
    let mut file = TaskFile::open(path)?;
    loop {
        let mut part = file.next(REQUEST_TASKS).map_err(|failure| partly(failure, &ids))?;
        if part.is_empty() {
            break;
        }
        part.iter_mut().for_each(add_current_folder);
        let accepted: Result<Tasks, Failure> = client.post("/api/v1/tasks", &part).await;
        ids.extend(accepted.map_err(|failure| partly(failure, &ids))?.ids.iter());
    }
    Ok(ids)
}

/// A task without a folder runs in the current one, if its worker has it.
fn add_current_folder(spec: &mut TaskSpec) {
    if spec.directory.is_none() && spec.submitted_from.is_none() {
        spec.submitted_from = std::env::current_dir().ok().and_then(|folder| folder.to_str().map(str::to_owned));
    }
}

/// Reads a file of the same format that has exactly one task.
pub fn single_task(path: &Path) -> Result<TaskSpec, Failure> {
    let Ok([spec]) = <[TaskSpec; 1]>::try_from(TaskFile::open(path)?.next(2)?) else {
        return Err(Failure::usage(
            format!("{} must contain one task", path.display()),
            "add a schedule for each task",
        ));
    };
    Ok(spec)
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
