//! Decides which snapshots are deleted. restic's own policy would let two empty days displace the last good backup.

use std::collections::{BTreeMap, BTreeSet};

use jiff::civil::Date;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{Catalog, Record, RecordKind};

/// For how long requested backups, and snapshots without a record, stay in any case.
const GRACE: SignedDuration = SignedDuration::from_hours(7 * 24);

/// The numbers of backups that are kept: the latest ones, and the last of each of the latest periods that have any.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keep {
    pub last: u32,
    pub daily: u32,
    pub weekly: u32,
    pub monthly: u32,
    pub yearly: u32,
}

impl Default for Keep {
    fn default() -> Self {
        Self { last: 0, daily: 14, weekly: 0, monthly: 6, yearly: 0 }
    }
}

impl Keep {
    /// `backups`: the oldest first. Always keeps the latest.
    fn select<'a>(self, backups: &[&'a Record], zone: &TimeZone) -> Vec<&'a Record> {
        type Period = fn(Date) -> (i16, i16);
        let periods: [(u32, Period); 4] = [
            (self.daily, |day| (day.year(), day.day_of_year())),
            (self.weekly, |day| (day.iso_week_date().year(), day.iso_week_date().week().into())),
            (self.monthly, |day| (day.year(), day.month().into())),
            (self.yearly, |day| (day.year(), 0)),
        ];
        let mut kept: Vec<&Record> = backups.iter().rev().take(self.last.max(1) as usize).copied().collect();
        for (count, period) in periods {
            let of_record = |record: &&'a Record| (period(zone.to_datetime(record.time).date()), *record);
            let last_of_each: BTreeMap<_, _> = backups.iter().map(of_record).collect();
            kept.extend(last_of_each.into_values().rev().take(count as usize));
        }
        kept
    }
}

impl Catalog {
    /// The ids of the snapshots to delete. `is_trusted` says whether a record was written at its time; the others neither
    /// displace a backup nor are deleted.
    pub fn expired(&self, keep: Keep, zone: &TimeZone, is_trusted: impl Fn(&Record) -> bool) -> BTreeSet<String> {
        let mut all_series: BTreeMap<(&str, &str), Vec<&Record>> = BTreeMap::new();
        for record in self.records.iter().filter(|record| is_trusted(record)) {
            let node = if record.is_replicated { "" } else { &record.node };
            all_series.entry((&record.key, node)).or_default().push(record);
        }

        let mut expired = BTreeSet::new();
        let mut settled: Vec<&Record> = Vec::new();
        for series in all_series.values() {
            let (good, doubtful): (Vec<&Record>, Vec<&Record>) =
                series.iter().filter(|record| record.is_backup()).partition(|record| record.doubt.is_none());
            let Some(latest) = good.last() else { continue };
            let is_recent = |record: &&Record| is_within_grace(record.time, latest.time);
            let last_of_generations: BTreeMap<&str, &Record> = good.iter().map(|it| (&*it.generation, *it)).collect();

            let mut kept = [keep.select(&good, zone), keep.select(&doubtful, zone)].concat();
            kept.extend(last_of_generations.into_values());
            kept.extend(series.iter().copied().filter(|it| it.kind != RecordKind::Scheduled).filter(is_recent));
            let kept: BTreeSet<&str> = kept.into_iter().map(|record| record.id.as_str()).collect();
            expired.extend(series.iter().filter(|it| !kept.contains(it.id.as_str())).map(|it| it.id.clone()));
            settled.push(latest);
        }

        let needed = self.backups().filter(|record| !expired.contains(&record.id));
        let needed: BTreeSet<&str> = needed.map(|record| record.snapshot.as_str()).collect();
        let recorded: BTreeSet<&str> = self.backups().map(|record| record.snapshot.as_str()).collect();
        for data in self.data.iter().filter(|data| !needed.contains(data.id.as_str())) {
            let is_superseded = settled.iter().any(|latest| {
                data.has_tag(&latest.key)
                    && (latest.is_replicated || latest.node == data.hostname)
                    && !is_within_grace(data.time, latest.time)
            });
            if recorded.contains(data.id.as_str()) || is_superseded {
                expired.insert(data.id.clone());
            }
        }
        expired
    }
}

fn is_within_grace(time: Timestamp, latest: Timestamp) -> bool {
    latest.duration_since(time) < GRACE
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Doubt, Identity, Size, Snapshot};

    const TWO_DAYS: Keep = Keep { last: 0, daily: 2, weekly: 0, monthly: 0, yearly: 0 };

    fn record(day: i64) -> Record {
        Record {
            id: format!("record-{day:03}"),
            time: "2027-01-01T02:30Z".parse::<Timestamp>().unwrap() + SignedDuration::from_hours(24 * day),
            key: "nfs/share".to_owned(),
            node: "files-1".to_owned(),
            is_replicated: false,
            kind: RecordKind::Scheduled,
            snapshot: format!("data-{day:03}"),
            size: Size { bytes: 100 << 20, files: 500 },
            identity: Identity::default(),
            generation: "first".to_owned(),
            doubt: None,
        }
    }

    fn snapshots(record: &Record) -> [Snapshot; 2] {
        let snapshot = |id: &String, tags| Snapshot {
            id: id.clone(),
            time: record.time,
            hostname: record.node.clone(),
            tags: Some(tags),
        };
        let of_data = vec![Snapshot::DATA_TAG.to_owned(), record.key.clone()];
        [snapshot(&record.snapshot, of_data), snapshot(&record.id, record.tags())]
    }

    fn catalog(records: &[Record]) -> Catalog {
        Catalog::new(records.iter().flat_map(snapshots).collect())
    }

    /// The days whose data is deleted.
    fn expired(catalog: &Catalog, keep: Keep) -> Vec<i64> {
        let ids = catalog.expired(keep, &TimeZone::UTC, |_| true);
        ids.iter().filter_map(|id| id.strip_prefix("data-")?.parse().ok()).collect()
    }

    #[test]
    fn each_period_keeps_its_last_backup() {
        let all = catalog(&(0..70).map(record).collect::<Vec<_>>());
        let gone = expired(&all, Keep { monthly: 3, ..TWO_DAYS });
        assert_eq!((0..70).filter(|day| !gone.contains(day)).collect::<Vec<_>>(), [30, 58, 68, 69]);
        assert_eq!(expired(&all, Keep { daily: 0, ..TWO_DAYS }).len(), 69);
    }

    #[test]
    fn a_restore_takes_no_stale_backup_unasked() {
        let of = |node: &str, day| Record { node: node.to_owned(), ..record(day) };
        let chosen = |records: &[Record], members: &[&str]| {
            let (all, members) = (catalog(records), members.iter().map(|name| (*name).to_owned()).collect());
            let choice = all.choose_for_restore("nfs/share", ("files-1", &members), None);
            choice.map_or_else(|fault| fault.cause, |choice| choice.record.snapshot.clone())
        };
        let (one, two) = (&["files-1"], &["files-1", "files-2"]);
        assert_eq!(chosen(&[record(0), of("files-2", 8), of("files-2", 9)], one), "data-009");
        assert_eq!(chosen(&[of("files-2", 7), record(8), of("files-2", 9)], one), "data-008");
        assert_eq!(chosen(&[record(0), of("files-2", 9)], two), "data-000");
        assert!(chosen(&[record(0), of("files-3", 9)], two).ends_with("is from files-3"));
        let incomplete = Record { doubt: Some(Doubt::Incomplete), ..record(9) };
        assert!(chosen(&[record(0), incomplete], one).ends_with("lacks some files"));
    }

    #[test]
    fn one_of_the_nodes_that_make_backups_prunes() {
        let of = |node: &str, day| Record { node: node.to_owned(), ..record(day) };
        let all = catalog(&[record(0), of("files-3", 8), of("files-2", 9)]);
        assert_eq!([9, 20].map(|day| all.pruner(record(day).time)), [Some("files-2"), None]);
    }

    #[test]
    fn doubtful_backups_displace_no_good_one_and_are_restored_only_by_time() {
        let empty = |day| Record { doubt: Some(Doubt::Smaller), ..record(day) };
        let all = catalog(&[record(0), record(1), empty(2), empty(3), empty(4)]);
        assert_eq!(expired(&all, TWO_DAYS), [2]);

        let choice = all.choose("nfs/share", "files-1", None).unwrap();
        assert_eq!((choice.record, choice.skipped), (&record(1), Some(&empty(4))));
        assert_eq!(all.choose("nfs/share", "files-1", Some(empty(3).time)).unwrap().record, &empty(3));
        assert_eq!(all.baseline("nfs/share", "files-1"), Some(&record(1)));
        assert!(all.choose("nfs/share", "files-2", None).is_err());
    }

    #[test]
    fn earlier_generations_other_nodes_and_recent_requests_stay() {
        let later = |day| Record { generation: "second".to_owned(), ..record(day) };
        let requested = |day| Record { kind: RecordKind::Requested, ..later(day) };
        let other = Record { node: "files-2".to_owned(), ..record(2) };
        let all = catalog(&[record(0), record(1), other, requested(3), requested(15), later(16), later(19), later(20)]);
        assert_eq!(expired(&all, TWO_DAYS), [0, 3, 16]);
    }

    #[test]
    fn a_snapshot_without_a_record_is_no_backup_and_those_of_others_stay() {
        let [killed, _] = snapshots(&record(1));
        let [running, _] = snapshots(&record(21));
        let foreign = Snapshot { id: "data-002".to_owned(), tags: None, ..killed.clone() };
        let all = Catalog::new([vec![killed, running, foreign], snapshots(&record(20)).into()].concat());
        assert_eq!(all.backups().collect::<Vec<_>>(), [&record(20)]);
        assert_eq!(expired(&all, TWO_DAYS), [1]);
    }

    #[test]
    fn records_with_a_false_time_displace_nothing() {
        let all = catalog(&[record(0), record(1), record(300), record(301)]);
        assert_eq!(all.expired(TWO_DAYS, &TimeZone::UTC, |it| it.time < record(100).time), BTreeSet::new());
    }

    #[test]
    fn only_new_data_and_a_sharp_loss_are_doubtful() {
        let identity = |value| {
            let mut identity = Identity::default();
            identity.add("/srv", value);
            identity
        };
        let before = Record { identity: identity("disk"), ..record(0) };
        let doubt = |bytes, files| before.doubt_of(&identity("disk"), Size { bytes, files }, false);
        assert_eq!(doubt(60 << 20, 300), None);
        assert_eq!((doubt(40 << 20, 500), doubt(100 << 20, 200)), (Some(Doubt::Smaller), Some(Doubt::Smaller)));
        assert_eq!(before.doubt_of(&identity("disk"), Size::default(), true), None);
        assert_eq!(before.doubt_of(&identity("other"), before.size, true), Some(Doubt::New));

        let empty = Record { size: Size::default(), ..before.clone() };
        assert_eq!(empty.doubt_of(&identity("disk"), Size::default(), false), None);
    }
}
