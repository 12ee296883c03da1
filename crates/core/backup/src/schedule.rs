//! Computes when backups are due, and reads and prints their times.

use std::collections::BTreeSet;
use std::fmt;

use jiff::civil::{Date, DateTime, Time};
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp, Zoned};
use serde::{Deserialize, Serialize};

const DAY: SignedDuration = SignedDuration::from_hours(24);

/// Times of each day in the node's time zone; at least one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule(BTreeSet<Time>);

impl Default for Schedule {
    fn default() -> Self {
        Self([Time::constant(2, 30, 0, 0)].into())
    }
}

impl Schedule {
    pub(crate) fn new(times: BTreeSet<Time>) -> Self {
        if times.is_empty() { Self::default() } else { Self(times) }
    }

    /// Each as `02:30`.
    pub fn times(&self) -> impl Iterator<Item = String> {
        self.0.iter().map(|time| time.strftime("%H:%M").to_string())
    }

    /// The longest time between two runs.
    pub fn interval(&self) -> SignedDuration {
        let pairs = self.0.iter().zip(self.0.iter().cycle().skip(1));
        let gaps = pairs.map(|(time, next)| time.duration_until(*next));
        gaps.map(|gap| if gap.is_positive() { gap } else { gap + DAY }).max().unwrap_or(DAY)
    }

    /// When the latest run was due.
    pub fn last_due(&self, now: &Zoned) -> Timestamp {
        let days = [now.date().yesterday().unwrap_or(now.date()), now.date()];
        let times = days.into_iter().flat_map(|day| self.0.iter().map(move |time| day.to_datetime(*time)));
        let times = times.filter_map(|time| now.time_zone().to_timestamp(time).ok());
        times.filter(|time| *time <= now.timestamp()).max().unwrap_or(now.timestamp())
    }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.times().collect::<Vec<_>>().join(", "))
    }
}

/// Reads the time up to which backups are wanted. It is in UTC unless it has an offset, and includes the whole day, minute or
/// second that it names.
pub fn parse_time(text: &str) -> Result<Timestamp, String> {
    let wrong = || format!("`{text}` is not a time; write it as in 2027-03-01 or 2027-03-01T14:30, in UTC");
    let upper = text.trim().to_uppercase();
    let plain = upper.trim_end_matches("UTC").trim_end();
    let start = match plain.parse::<Timestamp>() {
        Ok(time) => time,
        Err(_) => {
            let time = plain.parse::<DateTime>().or_else(|_| plain.parse::<Date>().map(DateTime::from));
            time.and_then(|time| TimeZone::UTC.to_timestamp(time)).map_err(|_| wrong())?
        }
    };
    let clock = plain.get("2027-03-01".len()..).unwrap_or_default().split(['+', '-']).next().unwrap_or_default();
    let unit = match clock.matches(':').count() {
        _ if clock.is_empty() => DAY,
        0 => SignedDuration::from_hours(1),
        1 => SignedDuration::from_mins(1),
        _ => SignedDuration::from_secs(1),
    };
    start.checked_add(unit - SignedDuration::from_nanos(1)).map_err(|_| wrong())
}

/// A form that `parse_time` reads.
pub fn shown_time(time: Timestamp) -> String {
    time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_includes_the_unit_that_it_names() {
        let read = |text| parse_time(text).map(shown_time);
        assert_eq!(read("2027-03-01").unwrap(), "2027-03-01T23:59:59Z");
        assert_eq!(read("2027-03-01 14:30 UTC").unwrap(), "2027-03-01T14:30:59Z");
        assert_eq!(read("2027-03-01t14:30:05z").unwrap(), "2027-03-01T14:30:05Z");
        assert_eq!(read("2027-03-01T14:30+01:00").unwrap(), "2027-03-01T13:30:59Z");
        assert!(read("yesterday").is_err() && read("01.03.2027").is_err());
    }

    #[test]
    fn the_interval_is_the_longest_gap() {
        let twice = Schedule::new([Time::constant(2, 30, 0, 0), Time::constant(12, 30, 0, 0)].into());
        assert_eq!((twice.interval().as_hours(), Schedule::default().interval().as_hours()), (14, 24));

        let due = |now: &str| shown_time(twice.last_due(&now.parse().unwrap()));
        assert_eq!(due("2027-03-01T01:00+01:00[+01:00]"), "2027-02-28T11:30:00Z");
        assert_eq!(due("2027-03-01T02:30+01:00[+01:00]"), "2027-03-01T01:30:00Z");
    }
}
