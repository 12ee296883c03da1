//! `muster logs --journal`: searches the journals of nodes.

use std::time::Duration;

use muster_api::Permission;
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::state::audit::AuditedCommand;
use muster_console::context::CommandContext;
use muster_console::output::printer::{Tone, one_line, with_head};
use muster_console::output::{Format, Printer};
use muster_console::values::parse_duration;
use muster_operations::logs::journal::{self, Found, JournalEntry, Search, Unanswered};
use muster_types::Timestamp;
use schemars::JsonSchema;
use serde::Serialize;

use crate::declaration::{Execution, Route};

#[derive(Debug, clap::Args)]
pub(super) struct Filter {
    /// Only this unit of systemd; may be a pattern, and repeated
    #[arg(long, requires = "journal", value_name = "UNIT")]
    unit: Vec<String>,
    /// Only from this time on: 30m, 2d, or a date such as '2030-01-31 14:00', in UTC unless it has an offset
    #[arg(long, requires = "journal", value_name = "TIME", value_parser = since)]
    since: Option<Timestamp>,
    /// Only messages with this text; without capitals, it matches in any case
    #[arg(long, requires = "journal", value_name = "TEXT", allow_hyphen_values = true)]
    grep: Option<String>,
    /// Only since the last boot of each node
    #[arg(long, requires = "journal")]
    boot: bool,
    /// Give up on a node after this time; default: 1m
    #[arg(long, requires = "journal", value_name = "TIME", value_parser = parse_duration)]
    timeout: Option<Duration>,
}

/// The entries that a search has found, the oldest first.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct Journal {
    version: Version,
    entries: Vec<JournalEntry>,
    unanswered: Vec<Unanswered>,
}

/// An entry of a journal, or a node whose journal could not be searched.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(tag = "type", rename_all = "lowercase")]
pub(crate) enum JournalLine {
    Entry(JournalEntry),
    Unanswered(Unanswered),
}

documents! {
    pub(super) const DOCUMENTS:
    "logs-journal" => Journal,
    "logs-journal-line" => JournalLine,
}

/// Journals contain what programs and people have logged, which the role `read` may not see.
pub(super) fn execution(nodes: &str) -> Execution {
    let order =
        AuditedCommand { nodes: Some(nodes.to_owned()), action: format!("journal {nodes}"), arguments: String::new() };
    Execution { ends_with_reader: true, order: Some(order), ..Execution::new(Route::Look(Permission::Operate)) }
}

fn since(text: &str) -> Result<Timestamp, String> {
    let text = text.trim();
    let written = ["", "Z", "T00:00Z"].into_iter().find_map(|end| format!("{text}{end}").parse().ok());
    let ago = || Timestamp::now().checked_sub(parse_duration(text.trim_end_matches(" ago")).ok()?).ok();
    written
        .or_else(ago)
        .ok_or_else(|| "write a duration such as 30m or 2d, or a date such as '2030-01-31 14:00'".to_owned())
}

pub(super) async fn run(nodes: String, args: super::Args, context: &CommandContext) -> Result<ExitStatus, Failure> {
    let (Filter { unit: units, since, grep: text, boot, timeout }, printer) = (args.filter, &context.printer);
    let (lines, timeout) = (args.lines as usize, timeout.unwrap_or(Duration::from_mins(1)));
    let search = Search { nodes, units, since, text, boot, follow: args.follow, lines, timeout };
    let is_document = printer.format == Format::Json && !search.follow;
    let (mut all, mut shown) = (Journal { version: VERSION, entries: Vec::new(), unanswered: Vec::new() }, 0);
    let mut show = |found| {
        match found {
            Found::Entry(entry) if is_document => all.entries.push(entry),
            Found::Entry(entry) => {
                shown += 1;
                print_entry(entry, printer);
            }
            Found::Unanswered(silent) => {
                if !is_document {
                    print_unanswered(silent.clone(), printer);
                }
                all.unanswered.push(silent);
            }
            Found::Dropped(count) => context.reporter.warning(&format!("{count} entries came too fast to be shown")),
        }
        printer.is_read()
    };
    let asked = journal::search(&search, &mut show, context).await?;
    if is_document {
        printer.json(&all)?;
    } else if printer.is_text() && !search.follow && shown == 0 {
        printer.note("No entries found.");
    } else if printer.is_text() && !search.follow && shown == lines {
        printer.note(&format!("These are the last {lines} entries; `--lines` shows more."));
    }
    Ok(match all.unanswered.iter().filter(|silent| silent.copy_on.is_none()).count() {
        _ if all.unanswered.is_empty() => ExitStatus::DONE,
        missing if missing >= asked && shown + all.entries.len() == 0 => ExitStatus::FAILED,
        _ => ExitStatus::PARTLY,
    })
}

fn print_entry(entry: JournalEntry, printer: &Printer) {
    if !printer.is_text() {
        // Texts and numbers can always be serialised.
        printer.json_line(&JournalLine::Entry(entry)).ok();
        return;
    }
    let program = entry.program.or(entry.unit).unwrap_or_default();
    let pid = entry.pid.map(|pid| format!("[{pid}]")).unwrap_or_default();
    let at = printer.data_tone(&entry.at.strftime("%Y-%m-%d %H:%M:%S%.3f").to_string(), Tone::Quiet);
    let tone = if entry.priority.is_some_and(|priority| priority <= 3) { Tone::Bad } else { Tone::Busy };
    let head = format!("{at} {} {}{pid}: ", printer.data_tone(entry.node.as_str(), tone), one_line(&program));
    printer.line(&with_head(&head, &entry.message));
}

fn print_unanswered(silent: Unanswered, printer: &Printer) {
    if !printer.is_text() {
        printer.json_line(&JournalLine::Unanswered(silent)).ok();
        return;
    }
    let copy = silent.copy_on.map(|server| format!("; the copy on {server} was searched")).unwrap_or_default();
    printer.note(&format!("{} {}{copy}", printer.tone("not searched:", Tone::Bad), one_line(&silent.reason)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_durations_or_dates() {
        for text in ["2030-01-31", "2030-01-31 00:00", "2030-01-31T00:00:00Z", "2030-01-31 01:00+01:00"] {
            assert_eq!(since(text).unwrap().to_string(), "2030-01-31T00:00:00Z", "{text}");
        }
        let earlier = since("2h ago").unwrap();
        assert_eq!(Timestamp::now().duration_since(earlier).as_hours(), 2);
        assert!(since("soon").is_err());
    }
}
