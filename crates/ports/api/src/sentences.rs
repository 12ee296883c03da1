//! Reads the facts that released programs and stored events give only as a sentence. These words are a format: they
//! stay as they are when messages are reworded.

use std::fmt::Display;

use crate::{Condition, ExecExit, Frame, OrderingProcess};

const CHANGED_BY_COMMAND: &str = ": a command has changed ";

/// The warning of an agent about a step whose result a later command has changed.
pub fn changed_by_command(step: impl Display) -> String {
    format!("{step}{CHANGED_BY_COMMAND}the result of this step; the change is kept")
}

/// Returns the path if a warning is [`changed_by_command`] for a file.
pub fn file_changed_by_command(warning: &str) -> Option<&str> {
    let (step, _) = warning.split_once(CHANGED_BY_COMMAND)?;
    step.strip_prefix("write_files[")?.strip_suffix(']')
}

/// Whether an older agent has missed the command that followed the request.
pub fn has_missed_command(exit: &ExecExit) -> bool {
    exit.error.as_deref() == Some("no command was given")
}

/// Fills in `failing_checks` of a condition that a version before 0.4.0 has stored.
pub fn add_failing_checks(condition: &mut Condition) {
    if condition.failing_checks.is_empty() {
        condition.failing_checks.extend(condition.cause.strip_prefix("a health check fails: ").map(str::to_owned));
    }
}

/// Reads `by` of an event `ordered` that a version before 0.4.0 has stored.
pub(crate) fn ordering_process(by: &str) -> Option<OrderingProcess> {
    let (pid, rest) = by.strip_prefix("process ")?.split_once(' ')?;
    let (_, command) = rest.strip_suffix(')')?.split_once('(')?;
    Some(OrderingProcess { pid: pid.parse().ok()?, command: command.to_owned() })
}

/// Reads the action of an entry of the audit log that a version before 0.4.0 has stored.
pub fn audited_action(order: &str) -> &str {
    order.split_once(": ").map_or(order, |(action, _)| action)
}

/// Reads the path of what remains on a host that a version before 0.4.0 has restored.
pub fn remaining_path(text: &str) -> Option<&str> {
    Some(text.split_once(": ")?.0)
}

/// Reads the failure of a command that a controller before 0.4.0 has run.
pub fn printed_error(stderr: &str) -> Option<&str> {
    stderr.lines().find_map(|line| line.strip_prefix("error: "))
}

/// Returns why a controller of another version could not parse a command line, in the words of its clap.
pub fn unknown_command_line(exit: &ExecExit) -> Option<&str> {
    exit.error.as_ref()?.strip_prefix("error: ")?.lines().next()
}

/// The input that a command waits for. Released clients refuse new kinds of frames, so a mark in the output tells them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Prompt {
    YesOrNo,
    Hidden,
}

impl Prompt {
    /// What follows the question, whatever its words are.
    pub fn mark(self) -> &'static str {
        match self {
            Self::YesOrNo => " [y/N] ",
            Self::Hidden => " (input is hidden): ",
        }
    }

    pub fn of(frame: &Frame) -> Option<Self> {
        [Self::YesOrNo, Self::Hidden].into_iter().find(|prompt| frame.payload.ends_with(prompt.mark().as_bytes()))
    }
}
