//! Decides the expiry that a cluster has after a run. Pure.

use std::time::Duration;

use muster_plan::{ResourceChange, ResourceVerb, Risk};
use muster_spec::Lifetime;
use muster_store::Expiry;
use muster_types::{ResourceKind, SignedDuration, Timestamp};

use crate::planning::extent::Extent;

/// The expiry that a run asks for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct WantedExpiry {
    pub file: Lifetime,
    /// `--expires`.
    pub given: Option<Duration>,
    /// The file may extend or remove the expiry, but neither add nor shorten it.
    pub only_extends: bool,
}

/// `--expires` applies until `expires` in the file changes. Without a new setting, a run can only postpone the end.
pub(crate) fn next(old: Option<Expiry>, wanted: WantedExpiry, extent: Extent, now: Timestamp) -> Option<Expiry> {
    let file_ms = wanted.file.expires.map(milliseconds);
    let old = old.map(|old| if has_unknown_length(old) { Expiry { file_ms, ..old } } else { old });
    let remembered = old.filter(|old| old.file_ms == file_ms).and_then(|old| old.given_ms);
    let edited = Expiry {
        wanted_at: old.map_or(now, |old| old.wanted_at.max(now)),
        ends_at: None,
        idle_ms: wanted.file.idle.map(milliseconds),
        file_ms,
        given_ms: wanted.given.map(milliseconds).or(remembered),
    };
    let before = old.unwrap_or(Expiry { idle_ms: None, file_ms: None, given_ms: None, ..edited });
    let applies = |from: Option<u64>, to: Option<u64>| match extent {
        Extent::Nodes => false,
        Extent::Edits => from.zip(to).is_some_and(|(from, to)| to >= from),
        Extent::Everything => !(wanted.only_extends && is_below(to, from)),
    };
    let sets_length = wanted.given.is_some() || applies(length_ms(before), length_ms(edited));
    let mut new = if sets_length { edited } else { Expiry { wanted_at: edited.wanted_at, ..before } };
    new.idle_ms = if applies(before.idle_ms, edited.idle_ms) { edited.idle_ms } else { before.idle_ms };
    let from_now = length_ms(new).map(|length| later(now, Duration::from_millis(length)));
    let is_cut = sets_length && (wanted.given.is_some() || from_now.is_none() || length_ms(new) < length_ms(before));
    new.ends_at = if is_cut { from_now } else { from_now.max(before.ends_at) };
    (new.ends_at.is_some() || new.idle_ms.is_some()).then_some(new)
}

/// The entry of the plan. Postponing the end by the same length as before is a renewal, and has none.
pub(crate) fn change(old: Option<Expiry>, new: Option<Expiry>) -> Option<ResourceChange> {
    let entry = |verb, reason: String| ResourceChange::new(verb, ResourceKind::Expiry, "", reason);
    match (old, new) {
        (None, None) => None,
        (Some(_), None) => Some(entry(ResourceVerb::Remove, "the cluster stays until `muster down`".to_owned())),
        (None, Some(new)) => Some(entry(ResourceVerb::Add, describe(new)).with_risk(Risk::LOSES_DATA)),
        (Some(old), Some(new)) => {
            let is_sooner = is_below(new.ends_at, old.ends_at) || is_below(new.idle_ms, old.idle_ms);
            let has_same_length =
                if has_unknown_length(old) { new.ends_at.is_some() } else { length_ms(old) == length_ms(new) };
            (is_sooner || !has_same_length || old.idle_ms != new.idle_ms)
                .then(|| entry(ResourceVerb::Update, describe(new)).with_risk(Risk::LOSES_DATA.only_if(is_sooner)))
        }
    }
}

pub(crate) fn lifetime(expiry: Expiry) -> Lifetime {
    Lifetime { expires: length_ms(expiry).map(Duration::from_millis), idle: expiry.idle_ms.map(Duration::from_millis) }
}

pub(crate) fn later(from: Timestamp, by: Duration) -> Timestamp {
    let by = SignedDuration::try_from(by).unwrap_or(SignedDuration::MAX);
    from.checked_add(by).unwrap_or(Timestamp::MAX)
}

/// `None` is no limit.
fn is_below<T: Ord>(new: Option<T>, old: Option<T>) -> bool {
    new.is_some_and(|new| old.is_none_or(|old| new < old))
}

fn length_ms(expiry: Expiry) -> Option<u64> {
    expiry.given_ms.or(expiry.file_ms)
}

/// Whether only its end is recorded.
pub fn has_unknown_length(expiry: Expiry) -> bool {
    expiry.ends_at.is_some() && length_ms(expiry).is_none()
}

fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

fn describe(expiry: Expiry) -> String {
    let time = |ms: u64| SignedDuration::from_millis(i64::try_from(ms).unwrap_or(i64::MAX));
    let ends = length_ms(expiry).map(|length| format!("in {:#}", time(length)));
    let idle = expiry.idle_ms.map(|idle| format!("when idle for {:#}", time(idle)));
    let when: Vec<String> = [ends, idle].into_iter().flatten().collect();
    format!("the cluster is removed {}", when.join(", or "))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hour(number: u64) -> Timestamp {
        later(Timestamp::UNIX_EPOCH, Duration::from_hours(number))
    }

    fn wanted(file: Option<u64>, given: Option<u64>) -> WantedExpiry {
        let file = Lifetime { expires: file.map(Duration::from_hours), idle: None };
        WantedExpiry { file, given: given.map(Duration::from_hours), only_extends: false }
    }

    #[test]
    fn the_option_is_remembered_until_the_file_changes() {
        let first = next(None, wanted(None, Some(2)), Extent::Everything, hour(0));
        for extent in [Extent::Nodes, Extent::Edits, Extent::Everything] {
            let renewed = next(first, wanted(None, None), extent, hour(1));
            assert_eq!((renewed.unwrap().ends_at, change(first, renewed)), (Some(hour(3)), None));
        }
        let edited = next(first, wanted(Some(8), None), Extent::Everything, hour(1));
        assert_eq!(edited.unwrap().ends_at, Some(hour(9)));
        assert_eq!(change(first, edited).unwrap().to_string(), "update expiry: the cluster is removed in 8h");
    }

    #[test]
    fn only_up_shortens_or_drops_an_expiry_and_says_so() {
        let first = next(None, wanted(Some(8), None), Extent::Everything, hour(0)).unwrap();
        let extended = Some(Expiry { ends_at: Some(hour(100)), ..first });
        for file in [None, Some(1), Some(8), Some(20)] {
            for extent in [Extent::Nodes, Extent::Edits] {
                assert_eq!(next(extended, wanted(file, None), extent, hour(1)).unwrap().ends_at, Some(hour(100)));
                assert_eq!(next(None, wanted(file, None), extent, hour(1)), None);
            }
        }
        let by_up = |file| change(extended, next(extended, wanted(file, None), Extent::Everything, hour(1)));
        assert_eq!(by_up(Some(8)), None);
        assert_eq!(by_up(Some(20)).unwrap().risk, Risk::NONE);
        assert_eq!(by_up(Some(1)).unwrap().risk, Risk::LOSES_DATA);
        assert_eq!(by_up(None).unwrap().verb, ResourceVerb::Remove);
    }

    #[test]
    fn an_end_without_a_recorded_length_is_kept_or_renewed_by_the_file() {
        let old = Some(Expiry { ends_at: Some(hour(5)), ..Expiry::default() });
        assert_eq!(next(old, wanted(None, None), Extent::Edits, hour(1)).unwrap().ends_at, Some(hour(5)));
        let renewed = next(old, wanted(Some(8), None), Extent::Everything, hour(1));
        assert_eq!((renewed.unwrap().ends_at, change(old, renewed)), (Some(hour(9)), None));
    }
}
