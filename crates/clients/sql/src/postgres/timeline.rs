//! Remembers the newest timeline of the database. Each promotion raises it, so a server with an older one is a former primary.

use std::collections::BTreeMap;
use std::path::PathBuf;

use parking_lot::Mutex;
use tokio_postgres::{Client, Error};

use super::pooler::value;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Timeline {
    /// The same for a server and all its physical copies.
    system: Option<i64>,
    pub(super) number: u32,
}

#[derive(Default)]
pub(super) struct NewestTimeline {
    seen: Mutex<Option<Timeline>>,
    /// Shared with the other processes of this machine. Its lines are `SYSTEM NUMBER HOST`: a copy of the database that is
    /// tried under another URL says nothing about these hosts.
    file: Option<PathBuf>,
    hosts: Vec<String>,
}

impl Timeline {
    /// `None` on a replica, and on servers that refuse the functions of the WAL.
    pub(super) async fn read(client: &Client) -> Result<Option<Self>, Error> {
        let optional = |result: Result<Option<String>, Error>| {
            result.or_else(|error| if is_refusal(&error) { Ok(None) } else { Err(error) })
        };
        let (number, system) = tokio::join!(
            value(client, "SELECT substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8)"),
            value(client, "SELECT system_identifier FROM pg_control_system()")
        );
        let system = optional(system)?.and_then(|text| text.parse().ok());
        Ok(optional(number)?.and_then(|text| u32::from_str_radix(&text, 16).ok()).map(|number| Self { system, number }))
    }

    pub(super) fn precedes(self, other: Self) -> bool {
        self.system.is_some() && self.system == other.system && self.number < other.number
    }
}

/// Other errors pass: those of the connection, of resources, and of a shutdown or a cancelled statement.
fn is_refusal(error: &Error) -> bool {
    error.code().is_some_and(|code| !["08", "53", "57"].iter().any(|class| code.code().starts_with(class)))
}

impl NewestTimeline {
    pub(super) fn in_file(file: PathBuf, hosts: Vec<String>) -> Self {
        Self { seen: Mutex::default(), file: Some(file), hosts }
    }

    pub(super) fn is_after(&self, timeline: Option<Timeline>) -> bool {
        timeline.zip(*self.seen.lock()).is_some_and(|(timeline, newest)| timeline.precedes(newest))
    }

    /// Fails for a former primary.
    pub(super) fn check(&self, timeline: Option<Timeline>) -> Result<(), String> {
        let Some(timeline) = timeline else { return Ok(()) };
        let mut noted = self.noted();
        let mut known = self.hosts.iter().filter_map(|host| noted.remove(host)).chain(*self.seen.lock());
        let Some(newest) = known.find(|newest| timeline.precedes(*newest)) else { return Ok(()) };
        let file = self.file.as_ref().map(|file| format!("delete {} and ", file.display())).unwrap_or_default();
        Err(format!(
            "it is a former primary: it has timeline {}, and a replica was promoted to {} (to return to it on purpose, {file}restart Muster)",
            timeline.number, newest.number
        ))
    }

    pub(super) fn note(&self, timeline: Option<Timeline>) {
        let Some(timeline) = timeline.filter(|it| it.system.is_some() && self.check(timeline).is_ok()) else { return };
        *self.seen.lock() = Some(timeline);

        let mut noted = self.noted();
        if let Some(file) = &self.file
            && self.hosts.iter().any(|host| noted.get(host) != Some(&timeline))
        {
            noted.extend(self.hosts.iter().map(|host| (host.clone(), timeline)));
            let lines: Vec<String> =
                noted.iter().filter_map(|(host, it)| Some(format!("{} {} {host}", it.system?, it.number))).collect();
            // Without the file, this process still knows it.
            muster_stdx::write_atomic(file, lines.join("\n").as_bytes(), 0o600).ok();
        }
    }

    fn noted(&self) -> BTreeMap<String, Timeline> {
        let text = self.file.as_ref().and_then(|file| fs_err::read_to_string(file).ok()).unwrap_or_default();
        let entry = |line: &str| {
            let [system, number, host] = line.splitn(3, ' ').collect::<Vec<_>>()[..] else { return None };
            Some((host.to_owned(), Timeline { system: system.parse().ok(), number: number.parse().ok()? }))
        };
        text.lines().filter_map(entry).collect()
    }
}

/// Takes two results of `Server::timeline`, and returns at least 1. Numbers that are skipped after a loss grow with it,
/// because the next promotion may lose the skip itself.
pub fn promotions_between(earlier: &str, later: &str) -> u32 {
    let number = |text: &str| u32::from_str_radix(text.get(..8)?, 16).ok();
    number(later).zip(number(earlier)).map_or(1, |(later, earlier)| later.saturating_sub(earlier).max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promotion_counts_for_the_hosts_of_its_url_and_for_its_system() {
        let folder = tempfile::tempdir().unwrap();
        let of = |hosts: &str| {
            NewestTimeline::in_file(folder.path().join("timeline"), hosts.split(',').map(str::to_owned).collect())
        };
        let timeline = |system, number| Some(Timeline { system: Some(system), number });

        of("a,b").note(timeline(7, 2));
        of("copy").note(timeline(7, 3));
        assert_eq!(of("a,b").check(timeline(7, 2)), Ok(()));
        assert!(of("a").check(timeline(7, 1)).unwrap_err().contains("former primary"));
        assert_eq!(of("a").check(timeline(8, 1)), Ok(()));
    }
}
