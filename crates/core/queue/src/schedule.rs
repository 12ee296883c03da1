//! Schedules for recurring tasks, in the format of cron.

use std::str::FromStr;

use cronexpr::jiff::civil::DateTime;
use cronexpr::jiff::tz::{AmbiguousOffset, TimeZone};
use cronexpr::jiff::{self, Timestamp};
use cronexpr::{Crontab, MakeTimestamp};
use muster_task::TaskId;

/// Short names from crontab(5).
const NAMES: [(&str, &str); 7] = [
    ("@yearly", "0 0 1 1 *"),
    ("@annually", "0 0 1 1 *"),
    ("@monthly", "0 0 1 * *"),
    ("@weekly", "0 0 * * 0"),
    ("@daily", "0 0 * * *"),
    ("@midnight", "0 0 * * *"),
    ("@hourly", "0 * * * *"),
];
const AT_BOOT: &str = "@reboot";

/// What happens if the previous task has not ended when the next one is due.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Overlap {
    /// The next one is skipped.
    #[default]
    Skip,
    /// Both run.
    Allow,
    /// The previous one is cancelled.
    Replace,
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ScheduleError {
    #[error(
        "`{text}` is not a valid schedule: write minute, hour, day of the month, month, day of the week, and optionally a time zone, as in `30 2 * * 1-5 Europe/Budapest`; or @hourly, @daily, @weekly, @monthly, @yearly or @reboot"
    )]
    Times { text: String },
    #[error("`{zone}` is not a known time zone: write a region and a city, as in `America/Los_Angeles`, or `UTC`")]
    Zone { zone: String },
}

impl ScheduleError {
    /// The zone is the mistake if the text is valid with another last word.
    fn about(text: &str) -> Self {
        match text.trim_end().rsplit_once(char::is_whitespace) {
            Some((times, zone))
                if zone.starts_with(char::is_alphabetic) && Times::read(&format!("{times} UTC")).is_some() =>
            {
                Self::Zone { zone: zone.to_owned() }
            }
            _ => Self::Times { text: text.to_owned() },
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{text}` is not skip, allow or replace")]
pub struct OverlapError {
    text: String,
}

#[derive(Debug, Clone)]
pub struct Schedule {
    times: Times,
    overlap: Overlap,
}

/// When a task is due. Changes to and from summer time are handled like in Debian's cron(8).
#[derive(Debug, Clone)]
enum Times {
    /// Minute or hour is `*`: whenever the local time matches.
    Often(Crontab),
    /// At fixed times of the day, once each: times skipped in spring run right after the change, and times repeated in autumn
    /// run only the first time. The crontab uses local time without a zone.
    Daily {
        clock: Crontab,
        zone: TimeZone,
    },
    Boot,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Due {
    Skip,
    Submit,
    /// After this task was cancelled.
    Replace(TaskId),
}

impl Schedule {
    /// `text`: five fields or a name such as `@daily`, then a time zone; the default is UTC.
    pub fn new(text: &str, overlap: Overlap) -> Result<Self, ScheduleError> {
        let times = Times::read(text).ok_or_else(|| ScheduleError::about(text))?;
        Ok(Self { times, overlap })
    }

    /// The first time after this one. Missed times are made up for once, since only one next time is stored.
    pub fn next_ms(&self, after_ms: i64) -> Option<i64> {
        let after = Timestamp::from_millisecond(after_ms).ok()?;
        let next = match &self.times {
            Times::Often(cron) => cron.find_next(MakeTimestamp(after)).ok()?.timestamp(),
            Times::Daily { clock, zone } => next_of_clock(clock, zone, after)?,
            Times::Boot => return None,
        };
        Some(next.as_millisecond())
    }

    /// Whether it names a day that does not exist, such as February 31.
    pub fn is_never_due(&self) -> bool {
        // A search covers four years, and the days of the week repeat after 28.
        const YEAR_MS: i64 = 365 * 86_400_000;
        !self.is_at_boot() && (0..30).step_by(3).all(|year| self.next_ms(year * YEAR_MS).is_none())
    }

    /// Whether it is due when the machine has booted, and at no other time.
    pub fn is_at_boot(&self) -> bool {
        matches!(self.times, Times::Boot)
    }

    /// `last`: the previous task, if it has not ended.
    pub fn due(&self, last: Option<TaskId>) -> Due {
        match (last, self.overlap) {
            (Some(_), Overlap::Skip) => Due::Skip,
            (Some(task), Overlap::Replace) => Due::Replace(task),
            (None, _) | (_, Overlap::Allow) => Due::Submit,
        }
    }
}

impl Times {
    fn read(text: &str) -> Option<Self> {
        let words: Vec<&str> = text.split_whitespace().collect();
        let count = if text.trim_start().starts_with('@') { 1 } else { 5 };
        let (fields, zone) = match words.split_at_checked(count)? {
            (fields, []) => (fields.join(" "), "UTC"),
            (fields, [zone]) => (fields.join(" "), *zone),
            _ => return None,
        };
        if fields == AT_BOOT {
            return Some(Self::Boot);
        }
        let fields = NAMES.iter().find(|(name, _)| *name == fields).map_or(fields.as_str(), |(_, fields)| *fields);
        let parse = |zone: &str| cronexpr::parse_crontab(&format!("{fields} {zone}")).ok();
        let local = parse(zone)?;
        if fields.split(' ').take(2).any(|field| field.starts_with('*')) {
            return Some(Self::Often(local));
        }
        Some(Self::Daily { clock: parse("UTC")?, zone: TimeZone::get(zone).ok()? })
    }
}

fn next_of_clock(cron: &Crontab, zone: &TimeZone, after: Timestamp) -> Option<Timestamp> {
    let mut clock = zone.to_datetime(after);
    // Repeats only if the local time repeats.
    loop {
        let shown = TimeZone::UTC.to_timestamp(clock).ok()?;
        clock = cron.find_next(MakeTimestamp(shown)).ok()?.datetime();
        let next = first_moment(clock, zone).ok()?;
        if next > after {
            return Some(next);
        }
    }
}

/// When the local time in this zone first reaches this time, or skips it.
fn first_moment(clock: DateTime, zone: &TimeZone) -> Result<Timestamp, jiff::Error> {
    match zone.to_ambiguous_timestamp(clock).offset() {
        AmbiguousOffset::Unambiguous { offset } | AmbiguousOffset::Fold { before: offset, .. } => {
            offset.to_timestamp(clock)
        }
        AmbiguousOffset::Gap { after, .. } => {
            let before_change = after.to_timestamp(clock)?;
            Ok(zone.following(before_change).next().map_or(before_change, |change| change.timestamp()))
        }
    }
}

impl FromStr for Overlap {
    type Err = OverlapError;

    fn from_str(text: &str) -> Result<Self, OverlapError> {
        match text {
            "skip" => Ok(Self::Skip),
            "allow" => Ok(Self::Allow),
            "replace" => Ok(Self::Replace),
            _ => Err(OverlapError { text: text.to_owned() }),
        }
    }
}
