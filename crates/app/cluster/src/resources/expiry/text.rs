//! Describes when a cluster expires.

use std::time::Duration;

use muster_app::units::duration;
use muster_spec::Lifetime;
use muster_store::Expiry;
use muster_types::Timestamp;

const MINUTE_MS: u128 = 60_000;
const HOUR_MS: u128 = 60 * MINUTE_MS;

/// `in 3 h`, `idle for 1 h`; empty if the cluster does not expire.
pub fn short(term: Option<&Expiry>) -> String {
    let Some(term) = term else { return String::new() };
    let ends = term.ends_at.map(|ends| format!("in {}", left(ends)));
    let idle = term.idle_ms.map(|idle| format!("idle for {}", exact(idle.into())));
    [ends, idle].into_iter().flatten().collect::<Vec<_>>().join(", or ")
}

/// A complete sentence, with the command to extend the cluster.
pub fn sentence(cluster: &str, ends_at: Option<Timestamp>, idle_ms: Option<u64>) -> String {
    if let Some(end) = ends_at.filter(|end| *end <= Timestamp::now()) {
        return format!("{cluster} has expired at {}", end.strftime("%Y-%m-%d %H:%M UTC"));
    }
    let ends = ends_at.map(|ends| format!("at {} (in {})", ends.strftime("%Y-%m-%d %H:%M UTC"), left(ends)));
    let idle = idle_ms.map(|idle| format!("when idle for {}", exact(idle.into())));
    let when = [ends, idle].into_iter().flatten().collect::<Vec<_>>().join(", or ");
    format!(
        "{cluster} will be removed with its data {when}, or stopped if it has protected data. To keep it longer: muster extend {cluster} 8h"
    )
}

/// Describes the expiry in a cluster file before the cluster is created.
pub fn planned(lifetime: Lifetime) -> Option<String> {
    let words = |time: Duration| exact(time.as_millis());
    let expires = lifetime.expires.map(|time| format!("{} after the last `muster up`", words(time)));
    let idle = lifetime.idle.map(|time| format!("when idle for {}", words(time)));
    let when: Vec<String> = [expires, idle].into_iter().flatten().collect();
    (!when.is_empty()).then(|| {
        format!(
            "The cluster will be removed automatically {}. With protected data, it is only stopped.",
            when.join(", or ")
        )
    })
}

/// Rounded to the nearest hour, so that `8h` is shown as 8 h, and in the last three hours to the nearest minute.
fn left(ends: Timestamp) -> String {
    let ms = u128::try_from(ends.duration_since(Timestamp::now()).as_millis()).unwrap_or_default();
    let unit = if ms >= 3 * HOUR_MS { HOUR_MS } else { MINUTE_MS };
    exact(if ms < MINUTE_MS { ms } else { (ms + unit / 2) / unit * unit })
}

/// A time with all of its hours, minutes and seconds, as in the entries of a plan: `36 h`, `1 h 30 min`.
fn exact(ms: u128) -> String {
    if ms < MINUTE_MS {
        return duration(ms);
    }

    let parts = [(ms / HOUR_MS, "h"), (ms % HOUR_MS / MINUTE_MS, "min"), (ms % MINUTE_MS / 1000, "s")];
    let parts = parts.iter().filter(|(count, _)| *count > 0).map(|(count, unit)| format!("{count} {unit}"));
    parts.collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expiries_are_described() {
        let hour = Duration::from_hours(1);
        let term = Expiry { idle_ms: Some(3_600_000), ..Expiry::default() };
        assert_eq!((short(Some(&term)).as_str(), short(None).as_str()), ("idle for 1 h", ""));
        assert!(sentence("demo", term.ends_at, term.idle_ms).contains("when idle for 1 h"));
        assert_eq!(planned(Lifetime::default()), None);
        let planned = planned(Lifetime { expires: Some(8 * hour), idle: Some(hour) }).unwrap();
        assert!(planned.contains("8 h after") && planned.contains("or when idle"), "{planned}");
    }
}
