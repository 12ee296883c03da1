//! Gives restored files to the accounts of the same names, also in their ACLs. restic restores only numbers.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::io;
use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::Path;

use crate::files::{ACLS, attribute, set_attribute};
use crate::manifest::Accounts;

/// systemd and the distributions give these ids to nobody.
const UNUSED: std::ops::Range<u32> = 60_600..61_184;
/// The next accounts of people get these.
const OF_PEOPLE: std::ops::Range<u32> = 1000..60_001;
const CAPABILITIES: &str = "security.capability";
/// The tags of the entries of an ACL that have an id, as in `linux/posix_acl.h`.
const ACL_USER: u16 = 0x02;
const ACL_GROUP: u16 = 0x08;

pub(crate) struct IdMap {
    users: Ids,
    groups: Ids,
}

#[derive(Default)]
struct Ids {
    /// The new id for each former one that differs.
    changed: BTreeMap<u32, u32>,
    /// The names of accounts that are gone, and whose ids are or may become somebody else's.
    gone: BTreeMap<u32, String>,
    /// The former ids that were found on files.
    used: BTreeSet<u32>,
}

impl Ids {
    fn new(former: &BTreeMap<String, u32>, now: &BTreeMap<String, u32>) -> Self {
        let taken: BTreeSet<u32> = now.values().copied().collect();
        let unchanged: BTreeSet<u32> =
            former.iter().filter(|(name, id)| now.get(*name) == Some(id)).map(|it| *it.1).collect();
        let mut unused =
            UNUSED.chain(4_000_000_000..).filter(|id| !taken.contains(id) && !former.values().any(|it| it == id));
        let mut ids = Self::default();
        for (name, id) in former.iter().filter(|(_, id)| !unchanged.contains(id)) {
            if let Some(new) = now.get(name) {
                ids.changed.insert(*id, *new);
                ids.gone.remove(id);
            } else if (taken.contains(id) || OF_PEOPLE.contains(id)) && !ids.changed.contains_key(id) {
                ids.changed.extend(unused.next().map(|new| (*id, new)));
                ids.gone.insert(*id, name.clone());
            }
        }
        ids
    }

    fn translate(&mut self, id: u32) -> u32 {
        let Some(new) = self.changed.get(&id) else { return id };
        self.used.insert(id);
        *new
    }
}

impl IdMap {
    pub(crate) fn new(former: &Accounts, now: &Accounts) -> Self {
        Self { users: Ids::new(&former.users, &now.users), groups: Ids::new(&former.groups, &now.groups) }
    }

    fn kinds(&self) -> [(&str, &Ids); 2] {
        [("user", &self.users), ("group", &self.groups)]
    }

    /// The content of `$MUSTER_ID_MAP`.
    pub(super) fn lines(&self) -> String {
        let kinds = self.kinds().into_iter();
        kinds
            .flat_map(|(kind, ids)| ids.changed.iter().map(move |(old, new)| format!("{kind} {old} {new}\n")))
            .collect()
    }

    /// A sentence for each account that is gone, but has files.
    pub(super) fn unknown_owners(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (kind, ids) in self.kinds() {
            for (old, name) in ids.gone.iter().filter(|(old, _)| ids.used.contains(old)) {
                let new = ids.changed[old];
                lines.push(format!(
                    "there is no {kind} {name}; its files got the id {new}, so that no other {kind} gets them with {old}"
                ));
            }
        }
        lines
    }

    /// For files that nobody else can reach yet. It must not be repeated on them.
    pub(crate) fn translate(&mut self, root: &Path) -> io::Result<()> {
        if self.users.changed.is_empty() && self.groups.changed.is_empty() {
            return Ok(());
        }
        let mut linked = HashSet::new();
        let mut waiting = vec![root.to_owned()];
        while let Some(path) = waiting.pop() {
            let found = fs_err::symlink_metadata(&path)?;
            if found.is_dir() {
                for entry in fs_err::read_dir(&path)? {
                    waiting.push(entry?.path());
                }
            } else if found.nlink() > 1 && !linked.insert(found.ino()) {
                continue;
            }
            self.translate_one(&path, &found)?;
        }
        Ok(())
    }

    fn translate_one(&mut self, path: &Path, found: &std::fs::Metadata) -> io::Result<()> {
        let owner = (self.users.translate(found.uid()), self.groups.translate(found.gid()));
        if owner != (found.uid(), found.gid()) {
            // A change of the owner clears capabilities, and the bits setuid and setgid.
            let capabilities = attribute(path, CAPABILITIES.as_ref())?;
            lchown(path, Some(owner.0), Some(owner.1))?;
            if found.mode() & 0o6000 != 0 {
                fs_err::set_permissions(path, found.permissions())?;
            }
            capabilities.map_or(Ok(()), |value| set_attribute(path, CAPABILITIES.as_ref(), &value))?;
        }
        for name in ACLS.into_iter().filter(|_| !found.is_symlink()) {
            let Some(acl) = attribute(path, name.as_ref())? else { continue };
            let translated = self.translate_acl(&acl);
            if translated != acl {
                set_attribute(path, name.as_ref(), &translated)?;
            }
        }
        Ok(())
    }

    /// After a version of four bytes, each entry has a tag, permissions and an id, in little-endian order.
    fn translate_acl(&mut self, acl: &[u8]) -> Vec<u8> {
        let (version, rest) = acl.split_at(4.min(acl.len()));
        let mut entries = Vec::new();
        for [tag_low, tag_high, low, high, id @ ..] in rest.as_chunks::<8>().0.iter().copied() {
            let (tag, id) = (u16::from_le_bytes([tag_low, tag_high]), u32::from_le_bytes(id));
            let id = match tag {
                ACL_USER => self.users.translate(id),
                ACL_GROUP => self.groups.translate(id),
                _ => id,
            };
            entries.push((tag, id, [low, high]));
        }
        entries.sort_unstable();
        let bytes = entries
            .into_iter()
            .flat_map(|(tag, id, rights)| [&tag.to_le_bytes()[..], &rights, &id.to_le_bytes()].concat());
        version.iter().copied().chain(bytes).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn users(ids: &[(&str, u32)]) -> Accounts {
        Accounts { users: ids.iter().map(|(name, id)| ((*name).to_owned(), *id)).collect(), ..Accounts::default() }
    }

    #[test]
    fn ids_follow_names_and_nobody_inherits_the_files_of_an_account_that_is_gone() {
        let former = users(&[("root", 0), ("toor", 0), ("ada", 1001), ("bob", 1002), ("eve", 1003), ("old", 1009)]);
        let mut map = IdMap::new(&former, &users(&[("root", 0), ("bob", 1001), ("eve", 1002)]));
        assert_eq!(
            [0, 1001, 1002, 1003, 1009, 5000].map(|id| map.users.translate(id)),
            [0, 60_600, 1001, 1002, 60_601, 5000]
        );
        assert!(map.unknown_owners()[0].contains("no user ada"));
    }

    #[test]
    fn entries_of_an_acl_stay_in_order() {
        let acl = |entries: [(u8, u8); 3]| {
            let entries = entries.into_iter().flat_map(|(rights, id)| [2, 0, rights, 0, id, 0, 0, 0]);
            [2, 0, 0, 0].into_iter().chain(entries).collect::<Vec<u8>>()
        };
        let mut map = IdMap::new(&users(&[("ada", 10), ("bob", 30)]), &users(&[("ada", 30), ("bob", 10)]));
        assert_eq!(map.translate_acl(&acl([(6, 10), (1, 20), (4, 30)])), acl([(4, 10), (1, 20), (6, 30)]));
    }
}
