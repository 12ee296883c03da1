//! Writes and reads the lines in which health checks are reported: `NAME: REASON`, with an optional `; remedy: TEXT`.

use std::time::Duration;

use crate::CheckKind;

const TEXT_CHARACTERS_MAX: usize = 200;
/// Starts the line of a command's output that says what to do.
const REMEDY_LINE: &str = "remedy:";
const REMEDY: &str = "; remedy: ";
const NO_RESULT: &str = ": it gave no result within ";

/// A description for people, such as `port 8080`.
pub fn describe(kind: &CheckKind) -> String {
    match kind {
        CheckKind::Ping => "ping".to_owned(),
        CheckKind::Agent => "agent".to_owned(),
        CheckKind::Port { port } => format!("port {port}"),
        CheckKind::Url { url } => format!("url {}", one_line(url)),
        CheckKind::Command { command } => format!("command {}", one_line(&command.join(" "))),
        CheckKind::Unit { name } => format!("unit {}", one_line(name)),
        CheckKind::Mysql(login) => one_line(&login.to_string()),
    }
}

/// Makes the output of a program fit into one line of a terminal.
pub fn one_line(text: &str) -> String {
    let clean: String = text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
    let clean = clean.trim();
    match clean.char_indices().nth(TEXT_CHARACTERS_MAX) {
        None => clean.to_owned(),
        Some((end, _)) => format!("{}…", &clean[..end]),
    }
}

/// The last line that a failed command has printed, followed by its remedy.
pub fn reason_in(output: &str) -> Option<String> {
    let lines = || output.lines().rev().map(one_line).filter(|line| !line.is_empty());
    let reason = lines().find(|line| !line.starts_with(REMEDY_LINE));
    let Some(remedy) = lines().find_map(|line| line.strip_prefix(REMEDY_LINE).map(one_line)) else { return reason };
    Some(format!("{}{REMEDY}{remedy}", reason.as_deref().unwrap_or("it fails")))
}

/// Separates the cause from the remedy.
pub fn split_remedy(line: &str) -> (&str, Option<&str>) {
    line.rsplit_once(REMEDY).map_or((line, None), |(cause, remedy)| (cause, Some(remedy)))
}

/// The line for a check that has neither passed nor failed in this time.
pub fn without_result(name: &str, waited: Duration) -> String {
    format!("{name}{NO_RESULT}{} s", waited.as_secs())
}

/// Whether some checks have no result, and none has failed.
pub fn are_unknown(lines: &[String]) -> bool {
    !lines.is_empty() && lines.iter().all(|line| line.contains(NO_RESULT))
}
