//! Client for the controller's task API.

pub mod change;
mod file;
mod local_options;
pub mod output;
pub mod sent_files;
pub mod state;
pub mod submit;
pub mod wait;

use std::time::{Duration, Instant};

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_stdx::Backoff;
use muster_task::{ItemPage, Items, RunView, TaskId, TaskSet, TaskView};
use muster_transport::{ControllerClient, TransportError};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::contexts::Contexts;

/// How long to wait for a controller that restarts.
const RESTART: Duration = Duration::from_mins(2);
const RETRY_FIRST: Duration = Duration::from_millis(200);
const RETRY_LONGEST: Duration = Duration::from_secs(2);

pub struct Client {
    inner: ControllerClient,
}

impl Client {
    /// `named`: the context given on the command line.
    pub fn open(named: Option<&str>, context: &Context) -> Result<Self, Failure> {
        Ok(Self { inner: Contexts::read()?.client(named, &context.paths)? })
    }

    pub async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        self.inner.get("the tasks", path).await.map_err(failed)
    }

    pub async fn post<B, T>(&self, path: &str, body: &B) -> Result<T, Failure>
    where
        B: Serialize + ?Sized + Sync,
        T: DeserializeOwned,
    {
        self.inner.post("the tasks", path, body).await.map_err(failed)
    }

    /// Returns the removed object.
    pub async fn remove<T: DeserializeOwned>(&self, path: &str) -> Result<T, Failure> {
        self.inner.delete("the tasks", path).await.map_err(failed)
    }

    /// Repeats a request until the controller answers, for commands that keep waiting while the controller restarts.
    pub async fn retry_until_answered<T>(
        &self,
        context: &Context,
        ask: impl AsyncFn(&ControllerClient) -> Result<T, TransportError>,
    ) -> Result<T, Failure> {
        let (mut pauses, mut away_since) = (Backoff::new(RETRY_FIRST, RETRY_LONGEST), None);
        loop {
            let error = match ask(&self.inner).await {
                Err(error) if is_away(&error) => error,
                result => return result.map_err(failed),
            };
            if away_since.is_none() {
                context.reporter.notice("The controller does not answer. Waiting for it; tasks keep running");
            }
            if away_since.get_or_insert_with(Instant::now).elapsed() > RESTART {
                return Err(failed(error));
            }
            pauses.wait().await;
        }
    }

    /// The last run of an item; `None` if it has not started.
    pub async fn run(&self, task: &TaskView, item: u64) -> Result<Option<RunView>, Failure> {
        let runs: Vec<RunView> = self.get(&format!("/api/v1/tasks/{}/runs?from={item}&limit=1", task.id)).await?;
        Ok(runs.into_iter().find(|run| run.run.item == item))
    }

    /// `query` selects the page, as in `from=0&limit=10`.
    pub async fn items(&self, task: TaskId, query: &str) -> Result<ItemPage, Failure> {
        self.get(&format!("/api/v1/tasks/{task}/items?{query}")).await
    }
}

fn is_away(error: &TransportError) -> bool {
    match error {
        TransportError::NoController { .. } | TransportError::Closed { .. } | TransportError::Timeout { .. } => true,
        TransportError::Tunnel { is_temporary, .. } => *is_temporary,
        TransportError::Refused { status, .. } => *status == 503,
        _ => false,
    }
}

fn failed(error: TransportError) -> Failure {
    match error {
        TransportError::NoController { .. } => {
            let hint = "start a controller with `muster serve`, and workers with `muster worker`";
            Failure::new("the controller, which manages the tasks, does not answer", hint, ExitStatus::UNREACHABLE)
        }
        TransportError::Refused { status, error, .. } => {
            let code = match status {
                400 | 404 | 422 => ExitStatus::USAGE,
                403 => ExitStatus::NO_PERMISSION,
                _ => ExitStatus::FAILED,
            };
            Failure::new(error.message, error.hint, code)
        }
        error => {
            let is_silent = matches!(error, TransportError::Closed { .. } | TransportError::Timeout { .. });
            let hint =
                if is_silent { "check that `muster serve` is running, and try again" } else { error.hint() }.to_owned();
            Failure::of(error, hint, ExitStatus::UNREACHABLE)
        }
    }
}

/// Parses `5`, `1,3,5-8` or `last` into the form for URL paths.
pub fn parse_selector(text: &str) -> Result<String, String> {
    if text == "last" {
        return Ok(text.to_owned());
    }
    text.parse::<TaskSet>().map(|set| set.to_string()).map_err(|error| error.to_string())
}

/// A task, or one item of it: `5`, `5.17`, `last`, `last.17`.
#[derive(Debug, Clone)]
pub struct Target {
    pub task: String,
    /// The number of the item if the items are numbers, else its position in the list, starting at 1.
    pub item: Option<i64>,
}

impl Target {
    /// Returns the task, and the index of the item, starting at 0.
    pub async fn find(&self, client: &Client) -> Result<(TaskView, Option<u64>), Failure> {
        let task: TaskView = client.get(&format!("/api/v1/tasks/{}", self.task)).await?;
        let index = self.item.map(|item| index_of(&task, item)).transpose()?;
        Ok((task, index))
    }
}

fn index_of(task: &TaskView, item: i64) -> Result<u64, Failure> {
    let Some(counts) = task.items else {
        return Err(Failure::usage(format!("task {} is not an array", task.id), "give only the task number"));
    };
    // A view has no values of a list, whose items are numbered from 1.
    let positions = || Items::range(1, i64::try_from(counts.total).unwrap_or(i64::MAX), 1);
    let items = task.spec.items.clone().unwrap_or_else(positions);
    items.index_of(item).ok_or_else(|| {
        let (first, last) = (items.number(0), items.number(counts.total - 1));
        let step = items.number(1).saturating_sub(first);
        let every = if step > 1 { format!(", every {step}th") } else { String::new() };
        Failure::usage(
            format!("task {} has no item {item}", task.id),
            format!("its items are {first} to {last}{every}"),
        )
    })
}

pub fn parse_item(text: &str) -> Result<Target, String> {
    let error = || format!("`{text}` is not a single task; use 5, last, or 5.17 for an item of an array");
    let (task, item) = match text.split_once('.') {
        Some((task, item)) => (task, Some(item.parse().map_err(|_| error())?)),
        None => (text, None),
    };
    if task != "last" && task.parse::<TaskId>().is_err() {
        return Err(error());
    }
    Ok(Target { task: task.to_owned(), item })
}

/// Replaces `last` by its number, because a newer task may be submitted meanwhile.
pub async fn resolve(text: &str, client: &Client) -> Result<TaskSet, Failure> {
    if text == "last" {
        let task: TaskView = client.get("/api/v1/tasks/last").await?;
        return Ok([task.id].into_iter().collect());
    }
    text.parse().map_err(|error| Failure::usage(error, ""))
}
