//! Formats the measurements as a table: ours and Serf's side by side, with the targets.

use std::fmt::Write as _;
use std::time::Duration;

use anyhow::{Context as _, Result};

use super::super::measure::{mebibytes, median, milliseconds, percentile};
use super::idle_usage::Rest;
use super::{Both, Figures};

const METHOD: &str = "Method: `muster serf agent` and Debian's `serf agent`, each kind in a separate network with only a loopback \
    device, with one address per agent and Serf's default settings. All values are measured from outside, with the \
    same code over the same RPC interface: member changes from the agents' logs and events from their streams, \
    both when they reach the measuring program. The kinds alternate, so that other load on the machine affects \
    both. *join*: all others join the first agent at once, until every agent knows all others; each time from \
    scratch. *event*: from the request to send an event of 32 bytes until the last of the other agents has \
    reported it. *at rest*: medians of the agents after they have been idle for a while, with no client connected; \
    packets and bytes are those of the network device, including streams. *killed* (SIGKILL): until the first of \
    the others reports the agent as failed, and until the last does. *query* requests an acknowledgement from all \
    agents; the value is the time from the last response until the command can continue.";

type Row = (&'static str, fn(&Figures) -> Option<String>, &'static str);

fn times(values: Vec<Duration>, pick: fn(Vec<Duration>) -> Option<Duration>) -> Option<String> {
    pick(values).map(milliseconds)
}

fn slowest(values: Vec<Duration>) -> Option<Duration> {
    values.into_iter().max()
}

fn late(values: Vec<Duration>) -> Option<Duration> {
    percentile(values, 99)
}

/// Formats an integer number of thousandths with the given number of decimal places.
fn thousandths(value: u64, digits: usize) -> String {
    let text = format!("{}.{:03}", value / 1000, value % 1000);
    text[..text.len() - (3 - digits)].to_owned()
}

fn rest(figures: &Figures, show: fn(&Rest) -> String) -> Option<String> {
    figures.rest.as_ref().map(show)
}

const ROWS: [Row; 17] = [
    ("memory at rest, resident", |f| rest(f, |rest| mebibytes(rest.resident)), "6 MiB"),
    ("memory at rest, shared pages divided", |f| rest(f, |rest| mebibytes(rest.proportional)), ""),
    ("processor at rest", |f| rest(f, |rest| format!("{} %", thousandths(rest.processor, 2))), "0.1 %"),
    ("packets a second at rest", |f| rest(f, |rest| thousandths(rest.packets, 1)), ""),
    ("bytes a second at rest", |f| rest(f, |rest| rest.bytes.to_string()), ""),
    ("join, median", |f| times(f.joins.clone(), median), ""),
    ("join, slowest", |f| times(f.joins.clone(), slowest), "1 s"),
    ("event to all, median", |f| times(f.events.clone(), median), "50 ms"),
    ("event to all, 99th of a hundred", |f| times(f.events.clone(), late), "200 ms"),
    ("500 events to all, median", |f| times(f.bursts.clone(), median), "2 s"),
    ("500 events to all, slowest", |f| times(f.bursts.clone(), slowest), ""),
    (
        "killed: first to notice, median",
        |f| times(f.kills.iter().map(|kill| kill.first).collect(), median),
        "the peer's",
    ),
    ("killed: first to notice, slowest", |f| times(f.kills.iter().map(|kill| kill.first).collect(), slowest), ""),
    ("killed: last to notice, median", |f| times(f.kills.iter().map(|kill| kill.last).collect(), median), ""),
    ("query, last answer, median", |f| times(f.queries.iter().map(|query| query.answered).collect(), median), ""),
    ("query, from the last answer to its end, median", |f| times(ends(f), median), "100 ms"),
    ("query, from the last answer to its end, slowest", |f| times(ends(f), slowest), ""),
];

fn ends(figures: &Figures) -> Vec<Duration> {
    figures.queries.iter().map(|query| query.over.saturating_sub(query.answered)).collect()
}

pub(super) fn write(columns: &[(usize, Both)]) -> Result<String> {
    let mut text = String::from("| |");
    for (size, _) in columns {
        write!(text, " muster, {size} | serf, {size} |")?;
    }
    write!(text, " aim |\n|---|{}---|\n", "--:|--:|".repeat(columns.len()))?;
    for (name, show, aim) in ROWS {
        let cells = columns.iter().flat_map(|(_, both)| both).map(|figures| show(figures).context("all was measured"));
        writeln!(text, "| {name} | {} | {aim} |", cells.collect::<Result<Vec<_>>>()?.join(" | "))?;
    }
    let counts = columns.first().map(|(_, [ours, theirs])| {
        let Figures { events, bursts, queries, kills, .. } = ours;
        format!(
            "{} joins of ours and {} of theirs; of both {} events, {} bursts, {} queries, {} kills.",
            ours.joins.len(),
            theirs.joins.len(),
            events.len(),
            bursts.len(),
            queries.len(),
            kills.len(),
        )
    });
    write!(text, "\n{}\n\n{METHOD}", counts.unwrap_or_default())?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::super::fleet::{Asked, Spread};
    use super::*;

    #[test]
    fn ours_and_theirs_stand_side_by_side() {
        let figures = |ms: u64| {
            let time = Duration::from_millis(ms);
            let rest = Rest { resident: 5 << 20, proportional: 1 << 20, processor: 87, packets: 2040, bytes: 300 };
            Figures {
                joins: vec![time, time * 3],
                rest: Some(rest),
                events: vec![time],
                queries: vec![Asked { answered: time, over: time * 2 }],
                bursts: vec![time],
                kills: vec![Spread { first: time, last: time * 2 }],
            }
        };
        let text = write(&[(10, [figures(10), figures(100)])]).unwrap();
        assert!(text.starts_with("| | muster, 10 | serf, 10 | aim |\n|---|--:|--:|---|\n"), "{text}");
        assert!(text.contains("| processor at rest | 0.08 % | 0.08 % | 0.1 % |\n"), "{text}");
        assert!(text.contains("| join, slowest | 30 ms | 300 ms | 1 s |\n"), "{text}");
        assert!(text.contains("| packets a second at rest | 2.0 | 2.0 |  |\n"), "{text}");
    }
}
