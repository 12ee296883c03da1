//! Turns the local accounts of a node, with their groups and SSH keys, into entries of its snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use crate::snapshot::{Aspect, Entry, Kind, Snapshot, Value, digest};

/// Packages take these ids in the order of their installation.
const SYSTEM_IDS: RangeInclusive<u32> = 1..=999;
/// The fields of `/etc/shadow` for the minimum and maximum age of a password, the warning and the grace period.
const AGEING_FIELDS: RangeInclusive<usize> = 3..=6;
const EXPIRY_FIELD: usize = 7;
const SECONDS_PER_DAY: i64 = 86_400;
const COMMENT_LETTERS_MAX: usize = 80;

/// The texts of the files in `/etc`.
#[derive(Debug, Default)]
pub struct AccountFiles {
    pub passwd: String,
    pub shadow: String,
    pub group: String,
}

/// The names of local users and groups, by their ids.
#[derive(Debug, Default)]
pub struct Names {
    users: BTreeMap<u32, String>,
    groups: BTreeMap<u32, String>,
}

/// A line of `/etc/passwd`, `/etc/shadow` or `/etc/group`.
struct Row<'a>(Vec<&'a str>);

pub fn membership_name(user: &str, group: &str) -> String {
    format!("{user} in {group}")
}

pub fn key_name(account: &str, fingerprint: &str) -> String {
    format!("{account} {fingerprint}")
}

/// The key in a line of `authorized_keys`, in base64.
pub fn key_of(line: &str) -> Option<&str> {
    line.split_whitespace().find(|word| word.starts_with("AAAA")).filter(|_| !line.trim_start().starts_with('#'))
}

/// Adds the keys of a file `authorized_keys`. Their options may contain commands with secrets, and become a digest.
pub fn add_keys(snapshot: &mut Snapshot, account: &str, text: &str, fingerprint: fn(&str) -> Option<String>) {
    let mut options: BTreeMap<String, BTreeSet<&str>> = BTreeMap::new();
    for line in text.lines() {
        let Some(key) = key_of(line) else { continue };
        let (Some((start, comment)), Some(fingerprint)) = (line.split_once(key), fingerprint(key)) else { continue };
        let name = key_name(account, &fingerprint);

        let comment: String = comment.trim().chars().take(COMMENT_LETTERS_MAX).collect();
        snapshot.entries.get_or_default(Kind::Key, &name).note = Some(comment).filter(|comment| !comment.is_empty());
        let before_type = start.trim().rsplit_once([' ', '\t']).map_or("", |(options, _)| options.trim());
        options.entry(name).or_default().insert(before_type);
    }

    // Muster's own line may repeat one that the host had.
    for (name, options) in options {
        let joined = Vec::from_iter(options).join("\n");
        if !joined.is_empty() {
            snapshot.entries.get_or_default(Kind::Key, &name).aspects =
                vec![(Aspect::Options, Value::new(digest(joined.as_bytes())))];
        }
    }
}

impl AccountFiles {
    pub fn names(&self) -> Names {
        let by_id = |text: &str| {
            let mut names = BTreeMap::new();
            for row in rows(text) {
                if let Ok(id) = row.field(2).parse() {
                    names.entry(id).or_insert_with(|| row.field(0).to_owned());
                }
            }
            names
        };
        Names { users: by_id(&self.passwd), groups: by_id(&self.group) }
    }

    pub fn add_to(&self, snapshot: &mut Snapshot) {
        let names = self.names();
        let shadow: BTreeMap<&str, Row<'_>> = rows(&self.shadow).map(|row| (row.field(0), row)).collect();
        let mut private_groups = BTreeSet::new();
        for row in rows(&self.passwd) {
            let name = row.field(0);
            let group = row.field(3).parse().map_or_else(|_| row.field(3).to_owned(), |id| names.group(id));
            private_groups.extend((group == name).then_some(name));
            snapshot.entries.insert(Kind::Account, name, account(&row, group, shadow.get(name)));
        }

        for row in rows(&self.group) {
            let name = row.field(0);
            // The group of a single account comes and goes with that account.
            let is_container = private_groups.contains(name);
            let entry = Entry { aspects: vec![(Aspect::Id, id(row.field(2)))], is_container, ..Entry::default() };
            snapshot.entries.insert(Kind::Group, name, entry);
            for member in row.field(3).split(',').map(str::trim).filter(|member| !member.is_empty()) {
                snapshot.entries.insert(Kind::Membership, membership_name(member, name), Entry::default());
            }
        }
    }
}

impl Names {
    /// As `USER:GROUP`, with numbers for the ids that have no local name.
    pub fn owner(&self, user: u32, group: u32) -> String {
        let user = self.users.get(&user).cloned().unwrap_or_else(|| user.to_string());
        format!("{user}:{}", self.group(group))
    }

    fn group(&self, id: u32) -> String {
        self.groups.get(&id).cloned().unwrap_or_else(|| id.to_string())
    }
}

impl<'a> Row<'a> {
    fn field(&self, index: usize) -> &'a str {
        self.0.get(index).copied().unwrap_or_default()
    }
}

fn rows(text: &str) -> impl Iterator<Item = Row<'_>> {
    text.lines().filter(|line| line.contains(':') && !line.starts_with('#')).map(|line| Row(line.split(':').collect()))
}

fn id(text: &str) -> Value {
    let is_of_system = text.parse().is_ok_and(|id| SYSTEM_IDS.contains(&id));
    Value { portable: is_of_system.then(|| "system".to_owned()), ..Value::new(text) }
}

fn account(passwd: &Row<'_>, group: String, shadow: Option<&Row<'_>>) -> Entry {
    let mut entry = Entry { aspects: vec![(Aspect::Id, id(passwd.field(2)))], ..Entry::default() }
        .with(Aspect::PrimaryGroup, group)
        .with(Aspect::Home, passwd.field(5))
        .with(Aspect::Shell, passwd.field(6));
    let comment = passwd.field(4).trim_end_matches(',');
    if !comment.is_empty() {
        entry = entry.with(Aspect::Comment, comment);
    }

    let stored = shadow.filter(|_| passwd.field(1) == "x").unwrap_or(passwd).field(1);
    let hash = stored.trim_start_matches(['!', '*']);
    let state = match stored {
        "" => "empty",
        _ if stored == hash && stored != "x" => "set",
        _ => "locked",
    };
    entry = entry.with(Aspect::Password, state);
    if !["", "x"].contains(&hash) {
        // The same password has another salt wherever it was set.
        entry
            .aspects
            .push((Aspect::PasswordHash, Value { is_individual: true, ..Value::new(digest(hash.as_bytes())) }));
    }

    let Some(shadow) = shadow else { return entry };
    let ageing = AGEING_FIELDS.map(|index| shadow.field(index)).collect::<Vec<_>>().join(":");
    if ![":::", "0:99999:7:"].contains(&ageing.as_str()) {
        entry = entry.with(Aspect::Ageing, ageing);
    }
    match shadow.field(EXPIRY_FIELD) {
        "" => entry,
        day => entry.with(Aspect::Expiry, date(day).unwrap_or_else(|| day.to_owned())),
    }
}

/// From the days since 1970.
fn date(day: &str) -> Option<String> {
    let seconds = day.parse::<i64>().ok()?.checked_mul(SECONDS_PER_DAY)?;
    Some(muster_types::Timestamp::from_second(seconds).ok()?.strftime("%F").to_string())
}
