//! Explains the state of tasks in words.

use muster_app::units::age;
use muster_task::{Outcome, RunView, TaskState, TaskView};
use muster_types::OneLine;

/// The state of a task, with an explanation.
pub fn sentence(task: &TaskView) -> String {
    let is = match task.state {
        TaskState::Waiting | TaskState::Running => "is ",
        TaskState::Cancelled => "was ",
        _ => "",
    };
    format!("Task {} {is}{}: {}.", task.id, task.state.as_str(), OneLine(&why(task)))
}

/// An explanation that can follow a colon.
pub fn why(task: &TaskView) -> String {
    let outcome = task.outcome.as_ref().map(|outcome| with_error(outcome, task.error.as_deref()));
    let ended = || outcome.as_ref().map(|outcome| format!("it {outcome}"));
    match task.state {
        TaskState::Waiting => {
            let failed = ended()
                .filter(|_| task.attempts > 0)
                .map_or_else(String::new, |failed| format!("; previous attempt: {failed}"));
            format!("{}{failed}", task.reason.as_deref().unwrap_or("it is about to start"))
        }
        TaskState::Running => match (&task.reason, &task.worker) {
            (Some(reason), _) => reason.clone(),
            (None, Some(worker)) => format!("on {worker}, for {}", task.started_at.map(age).unwrap_or_default()),
            (None, None) => "it is about to end".to_owned(),
        },
        TaskState::Failed if task.items.is_some() => {
            let stopped = task.reason.as_ref().map_or_else(String::new, |reason| format!("; {reason}"));
            format!("{}{stopped}; the first failed item {}", items(task), outcome.as_deref().unwrap_or_default())
        }
        TaskState::Succeeded => match (&task.worker, task.items) {
            (Some(worker), None) => format!("on {worker}, attempt {}", task.attempts),
            _ => format!("{} items", task.items.map_or(1, |items| items.total)),
        },
        _ => task.reason.clone().or_else(ended).unwrap_or_else(|| "all its items have finished".to_owned()),
    }
}

/// A phrase that follows "it", with the last line of the run's errors.
pub fn with_error(outcome: &Outcome, error: Option<&str>) -> String {
    error.map_or_else(|| outcome.to_string(), |error| format!("{outcome}: {error}"))
}

/// Describes the run of one item.
pub fn describe_run(run: &RunView) -> String {
    let error = run.details.error.as_ref().map_or_else(String::new, |error| format!(": {error}"));
    match &run.outcome {
        Some(outcome) if run.is_over => format!("it {outcome}, on {}{error}", run.worker),
        Some(outcome) => format!("it {outcome}, and will be retried{error}"),
        None => format!("it has been running on {} for {}", run.worker, age(run.started_at)),
    }
}

/// `12 of 100 done, 3 failed`.
pub fn items(task: &TaskView) -> String {
    let Some(items) = task.items else { return "-".to_owned() };
    let failed = if items.failed > 0 { format!(", {} failed", items.failed) } else { String::new() };
    format!("{} of {}{failed}", items.succeeded + items.failed, items.total)
}
