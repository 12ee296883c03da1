//! Removes arguments, values of environment variables and output from tasks that are shown to read-only operators: they may
//! contain secrets.

use std::sync::Arc;

use axum::http::StatusCode;
use muster_api::Permission;
use muster_task::{ItemView, Items, Outcome, Output, RunDetails, RunView, TaskSpec, TaskView};
use muster_types::Redacted;

use crate::{Caller, Problem};

/// Replaces removed parts, as everywhere else where secrets are hidden.
const HIDDEN: &str = "[redacted]";

/// What the caller may see.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Visible {
    All,
    /// Names, states, times and numbers.
    Outline,
}

/// For all routes that show tasks: callers who may submit tasks see all of them.
pub(super) fn visible_to(caller: &Caller) -> Visible {
    if caller.role.may(Permission::Operate) { Visible::All } else { Visible::Outline }
}

impl Visible {
    pub(super) fn task(self, view: TaskView) -> TaskView {
        if self == Self::All {
            return view;
        }
        TaskView { spec: Arc::new(self.spec(&view.spec)), outcome: view.outcome.map(outline), error: None, ..view }
    }

    pub(super) fn spec(self, spec: &TaskSpec) -> TaskSpec {
        if self == Self::All {
            return spec.clone();
        }
        let mut spec = spec.clone();
        if spec.command.len() > 1 {
            spec.command.truncate(1);
            spec.command.push(HIDDEN.to_owned());
        }
        // Signed URLs are credentials.
        spec.inputs.iter_mut().chain(&mut spec.outputs).for_each(|file| HIDDEN.clone_into(&mut file.url));
        if let Some(Items::Values(values)) = &mut spec.items {
            values.fill(HIDDEN.to_owned());
        }
        spec.files.iter_mut().for_each(|file| file.content = None);
        spec.env.values_mut().for_each(|value| *value = Redacted::new(HIDDEN.to_owned()));
        spec
    }

    pub(super) fn run(self, run: RunView) -> RunView {
        if self == Self::All {
            return run;
        }
        let (stdout_truncated, stderr_truncated) = (run.stdout_bytes > 0, run.stderr_bytes > 0);
        let (stdout, stderr, failed_items) = (Output::default(), Output::default(), Vec::new());
        let outcome = run.outcome.map(outline);
        let details = RunDetails { notes: run.details.notes, ..RunDetails::default() };
        RunView { outcome, stdout, stderr, stdout_truncated, stderr_truncated, failed_items, details, ..run }
    }

    /// The value of an item is an argument.
    pub(super) fn item(self, item: ItemView) -> ItemView {
        if self == Self::All {
            return item;
        }
        let value = item.value.map(|_| HIDDEN.to_owned());
        ItemView { value, outcome: item.outcome.map(outline), error: None, folder: None, ..item }
    }

    /// Output is either shown completely or not at all.
    pub(super) fn check_output(self) -> Result<(), Problem> {
        if self == Self::All {
            return Ok(());
        }
        let message = "the output of tasks may contain secrets: it requires the role operate or admin";
        let hint = "an admin can grant a role: `muster operator set NAME --role ROLE`";
        Err(Problem::new(StatusCode::FORBIDDEN, "role", message, hint))
    }
}

/// Error messages may repeat arguments of the command.
fn outline(outcome: Outcome) -> Outcome {
    match outcome {
        Outcome::NotStarted { .. } => Outcome::NotStarted { message: HIDDEN.to_owned() },
        outcome => outcome,
    }
}
