//! Reads the snapshots of a repository as backups, judges a new one, and chooses one for a restore.
//!
//! A backup is two snapshots: the data, and then a small record whose tags say what is known about it. Tags cannot be changed
//! in a repository that only accepts additions, and restic also leaves a snapshot when it could not read everything.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use jiff::{SignedDuration, Timestamp};
use muster_types::ByteSize;
use serde::{Deserialize, Serialize};

use crate::{Fault, ListedBackup, short_digest, shown_time};

/// A loss of more than half is sharp if it is at least this large.
const LOSS_MIN: Size = Size { bytes: 10 << 20, files: 100 };
/// With some time for the backup itself.
const DAY: SignedDuration = SignedDuration::from_hours(30);

/// An entry of `restic snapshots --json`.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Snapshot {
    pub id: String,
    pub time: Timestamp,
    #[serde(default)]
    pub hostname: String,
    #[serde(default)]
    pub tags: Option<Vec<String>>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Record {
    /// That of its own snapshot.
    pub id: String,
    pub time: Timestamp,
    pub key: String,
    pub node: String,
    pub is_replicated: bool,
    pub kind: RecordKind,
    /// The id of the snapshot with the data.
    pub snapshot: String,
    pub size: Size,
    pub identity: Identity,
    /// It changes with each restore, and when new or smaller data is accepted.
    pub generation: String,
    pub doubt: Option<Doubt>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RecordKind {
    Scheduled,
    /// By a command, or before a change.
    Requested,
    /// It is no backup, and says with what the next one is compared.
    Restored,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Size {
    pub bytes: u64,
    pub files: u64,
}

/// Digests of places, each with a digest that changes when the data there is created anew.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity(BTreeMap<String, String>);

/// Why a backup does not count: it displaces no other, and is restored only if its time is named.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Doubt {
    Incomplete,
    New,
    Smaller,
}

/// The backups in one repository.
#[derive(Debug, Clone, Default)]
pub struct Catalog {
    /// The oldest first.
    pub(crate) records: Vec<Record>,
    /// Muster's snapshots of data.
    pub(crate) data: Vec<Snapshot>,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Choice<'a> {
    pub record: &'a Record,
    /// The latest of the later backups that do not count.
    pub skipped: Option<&'a Record>,
}

impl Snapshot {
    pub const DATA_TAG: &str = "muster-data";
    const RECORD_TAG: &str = "muster-record";

    pub(crate) fn has_tag(&self, wanted: &str) -> bool {
        self.tags.iter().flatten().any(|tag| tag == wanted)
    }

    fn value(&self, name: &str) -> Option<&str> {
        self.tags.iter().flatten().find_map(|tag| tag.strip_prefix(name)?.strip_prefix('='))
    }
}

impl Record {
    pub fn tags(&self) -> Vec<String> {
        let kind = match self.kind {
            RecordKind::Scheduled => "scheduled",
            RecordKind::Requested => "requested",
            RecordKind::Restored => "restored",
        };
        let mut tags = vec![
            Snapshot::RECORD_TAG.to_owned(),
            format!("data={}", self.key),
            format!("kind={kind}"),
            format!("snapshot={}", self.snapshot),
            format!("bytes={}", self.size.bytes),
            format!("files={}", self.size.files),
            format!("generation={}", self.generation),
        ];
        tags.extend(self.identity.0.iter().map(|(place, digest)| format!("identity={place}-{digest}")));
        tags.extend(self.is_replicated.then(|| "replicated".to_owned()));
        tags.extend(self.doubt.map(|doubt| format!("doubt={}", doubt.as_str())));
        tags
    }

    /// `None` also for a record of a later version, which is then left alone.
    fn of(snapshot: &Snapshot) -> Option<Self> {
        let kind = match snapshot.value("kind").filter(|_| snapshot.has_tag(Snapshot::RECORD_TAG))? {
            "scheduled" => RecordKind::Scheduled,
            "requested" => RecordKind::Requested,
            "restored" => RecordKind::Restored,
            _ => return None,
        };
        let doubt = snapshot.value("doubt").map(|word| {
            [Doubt::New, Doubt::Smaller].into_iter().find(|doubt| doubt.as_str() == word).unwrap_or(Doubt::Incomplete)
        });
        let places = snapshot.tags.iter().flatten().filter_map(|tag| tag.strip_prefix("identity=")?.split_once('-'));
        Some(Self {
            id: snapshot.id.clone(),
            time: snapshot.time,
            key: snapshot.value("data")?.to_owned(),
            node: snapshot.hostname.clone(),
            is_replicated: snapshot.has_tag("replicated"),
            kind,
            snapshot: snapshot.value("snapshot").filter(|id| id.len() >= 8)?.to_owned(),
            size: Size { bytes: snapshot.value("bytes")?.parse().ok()?, files: snapshot.value("files")?.parse().ok()? },
            identity: Identity(places.map(|(place, digest)| (place.to_owned(), digest.to_owned())).collect()),
            generation: snapshot.value("generation")?.to_owned(),
            doubt,
        })
    }

    pub fn is_backup(&self) -> bool {
        self.kind != RecordKind::Restored
    }

    pub fn listed(&self) -> ListedBackup {
        let Self { key, node, time, snapshot, size, doubt, .. } = self.clone();
        ListedBackup { key, node, time, snapshot, size, doubt }
    }

    /// Compares new data with this record.
    pub fn doubt_of(&self, identity: &Identity, size: Size, may_shrink: bool) -> Option<Doubt> {
        let has_halved = |before: u64, now: u64, least: u64| now < before / 2 && before - now >= least;
        let is_smaller = size.files == 0 && self.size.files > 0
            || has_halved(self.size.bytes, size.bytes, LOSS_MIN.bytes)
            || has_halved(self.size.files, size.files, LOSS_MIN.files);
        if self.identity.differs_from(identity) {
            Some(Doubt::New)
        } else {
            (is_smaller && !may_shrink).then_some(Doubt::Smaller)
        }
    }
}

impl Identity {
    pub fn add(&mut self, place: &str, value: &str) {
        self.0.insert(short_digest(place), short_digest(value));
    }

    /// Whether it is known to be the same data.
    pub fn is_same(&self, other: &Self) -> bool {
        self == other && !self.0.is_empty()
    }

    /// Places may have been added or removed.
    fn differs_from(&self, other: &Self) -> bool {
        self.0.iter().any(|(place, digest)| other.0.get(place).is_some_and(|theirs| theirs != digest))
    }
}

impl Doubt {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Incomplete => "incomplete",
            Self::New => "new",
            Self::Smaller => "smaller",
        }
    }
}

impl fmt::Display for Doubt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Incomplete => "some files could not be read",
            Self::New => "the data was created anew since the earlier backups",
            Self::Smaller => "more than half of the data is gone",
        })
    }
}

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let files = if self.files == 1 { "file" } else { "files" };
        let unit = if self.bytes < 1024 { " bytes" } else { "" };
        write!(f, "{} {files}, {}{unit}", self.files, ByteSize(self.bytes))
    }
}

impl Catalog {
    /// Records whose data somebody has deleted are left out.
    pub fn new(snapshots: Vec<Snapshot>) -> Self {
        let (mut data, others): (Vec<_>, Vec<_>) = snapshots.into_iter().partition(|it| it.has_tag(Snapshot::DATA_TAG));
        data.sort_by(|a, b| a.id.cmp(&b.id));
        let mut records = Vec::new();
        for snapshot in &others {
            let Some(mut record) = Record::of(snapshot) else {
                data.retain(|data| snapshot.value("snapshot").is_none_or(|id| !data.id.starts_with(id)));
                continue;
            };
            // restic 0.14 reports only the beginning of a new id.
            let found = data.get(data.partition_point(|data| data.id < record.snapshot));
            match found.filter(|data| data.id.starts_with(&record.snapshot)) {
                _ if !record.is_backup() => {}
                Some(data) => (record.time, record.snapshot) = (data.time, data.id.clone()),
                None => continue,
            }
            records.push(record);
        }
        records.sort_by_key(|record| record.time);
        Self { records, data }
    }

    pub fn backups(&self) -> impl Iterator<Item = &Record> {
        self.records.iter().filter(|record| record.is_backup())
    }

    /// The records of a node's data, the oldest first.
    pub fn series(&self, key: &str, node: &str) -> impl DoubleEndedIterator<Item = &Record> {
        let (key, node) = (key.to_owned(), node.to_owned());
        self.records.iter().filter(move |record| record.key == key && (record.is_replicated || record.node == node))
    }

    /// What the next backup is compared with.
    pub fn baseline(&self, key: &str, node: &str) -> Option<&Record> {
        self.series(key, node).rfind(|record| record.doubt.is_none())
    }

    /// Of the nodes that share the repository, the one that prunes it.
    pub fn pruner(&self, now: Timestamp) -> Option<&str> {
        let recent =
            self.backups().filter(|record| (SignedDuration::ZERO..DAY).contains(&now.duration_since(record.time)));
        recent.map(|record| record.node.as_str()).min()
    }

    /// As `choose`, but without a time it refuses a backup that is much older than one that the user may mean.
    /// `members`: the nodes of the group, whose names may differ from the former ones after the loss of the state.
    pub fn choose_for_restore(
        &self,
        key: &str,
        (node, members): (&str, &BTreeSet<String>),
        at: Option<Timestamp>,
    ) -> Result<Choice<'_>, Fault> {
        let all: Vec<&Record> =
            self.backups().filter(|it| it.key == key && at.is_none_or(|at| it.time <= at)).collect();
        // The only node of a group may have taken over from others, each of which had stopped before the next began.
        let latest = all.last().map(|record| record.node.as_str());
        let successor = latest.filter(|name| all.iter().skip_while(|it| it.node != *name).all(|it| it.node == *name));
        let choice = self.choose(key, successor.filter(|_| members.len() == 1).unwrap_or(node), at)?;

        let chosen = choice.record;
        let is_foreign = |it: &Record| !it.is_replicated && it.node != chosen.node && !members.contains(&it.node);
        let is_incomplete = |it: &Record| choice.skipped == Some(it) && it.doubt == Some(Doubt::Incomplete);
        let mut later = all.iter().filter(|it| at.is_none() && it.time.duration_since(chosen.time) > DAY);
        let Some(other) = later.rfind(|it| is_foreign(it) || is_incomplete(it)) else { return Ok(choice) };
        let (time, other_time) = (shown_time(chosen.time), shown_time(other.time));
        let why = if is_foreign(other) { format!("is from {}", other.node) } else { "lacks some files".to_owned() };
        let cause = format!("the backup of {key} is from {time}, and a later one from {other_time} {why}");
        Err(Fault::new(cause, format!("name the time of the one that you want, as in `--restore {node}@{time}`")))
    }

    /// The latest backup that counts; with a time, the latest of any kind up to it.
    pub fn choose(&self, key: &str, node: &str, at: Option<Timestamp>) -> Result<Choice<'_>, Fault> {
        let backups: Vec<&Record> = self.series(key, node).filter(|record| record.is_backup()).collect();
        let is_wanted = |record: &&Record| at.map_or(record.doubt.is_none(), |at| record.time <= at);
        if let Some(record) = backups.iter().copied().rfind(is_wanted) {
            let skipped = backups.last().copied().filter(|last| at.is_none() && last.id != record.id);
            return Ok(Choice { record, skipped });
        }

        let cause = match (backups.first(), at) {
            (Some(first), Some(_)) => format!("the first backup of {key} is from {}", shown_time(first.time)),
            (Some(_), None) => format!("no backup of {key} is complete"),
            (None, _) => format!("there is no backup of {key} from {node}"),
        };
        Err(Fault::new(cause, "`muster data backups ls` lists the backups; name the time of one"))
    }
}
