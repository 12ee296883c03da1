//! Writes and reads the facts that travel within a sentence. These words are a format: they stay as they are when messages are reworded.

use std::fmt::Display;

use crate::Frame;

const CHANGED_BY_COMMAND: &str = ": a command has changed ";
const CONTINUED: &str = "; the configuration continued";

/// The warning of an agent about a command that has failed under `keep_going`.
pub fn continued_after(step: impl Display, failure: &str, last_line: Option<String>) -> String {
    format!("{step} {failure}{CONTINUED}{}", last_line.map(|line| format!(": {line}")).unwrap_or_default())
}

/// Returns what has failed if a warning is [`continued_after`] a command.
pub fn failure_before_continuing(warning: &str) -> Option<&str> {
    Some(warning.split_once(CONTINUED)?.0)
}

/// The warning of an agent about a step whose result a later command has changed.
pub fn changed_by_command(step: impl Display) -> String {
    format!("{step}{CHANGED_BY_COMMAND}the result of this step; the change is kept")
}

/// Returns the path if a warning is [`changed_by_command`] for a file.
pub fn file_changed_by_command(warning: &str) -> Option<&str> {
    let (step, _) = warning.split_once(CHANGED_BY_COMMAND)?;
    step.strip_prefix("write_files[")?.strip_suffix(']')
}

/// Reads the path of what remains on a host, if the host's stored removal script prints no line with the path alone.
pub fn remaining_path(text: &str) -> Option<&str> {
    Some(text.split_once(": ")?.0)
}

/// The input that a command waits for. The controller passes on only the output of a command, so a mark in that output tells the client.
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
