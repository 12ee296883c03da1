//! Chooses the primary groups of users, and ids of groups that are the same on all machines.
//!
//! A group gets the id of the file, or else the one that it has on a machine, or else one that is free everywhere.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

/// systemd and the distributions give these ids to nobody.
const UNUSED: Range<u32> = 60_600..61_184;
/// Lower ids belong to the system, and differ between machines.
const SHARED_MIN: u32 = 1000;
/// Packages create them, also after the user has joined them.
const OF_PACKAGES: [&str; 7] = ["adm", "docker", "render", "sudo", "users", "video", "wheel"];
/// It has this id on all systems, so it is known without a machine.
const USERS: (&str, u32) = ("users", 100);

#[derive(Debug, Default)]
pub(super) struct Request {
    pub(super) users: Vec<User>,
    /// The groups that have an id in the file.
    pub(super) given: Vec<(String, u32)>,
    /// The ids of the groups of all machines.
    pub(super) taken: BTreeSet<u32>,
}

#[derive(Debug, Default)]
pub(super) struct User {
    pub(super) name: String,
    pub(super) uid: u32,
    pub(super) gid: Option<u32>,
    pub(super) groups: Vec<String>,
}

/// A question about the machines.
#[derive(Debug, Clone, Copy)]
pub(super) enum Key<'a> {
    PrimaryGroupOf(&'a str),
    IdOf(&'a str),
    NameWithId(u32),
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Allocation {
    /// The primary group of each user.
    pub(super) primary: BTreeMap<String, String>,
    pub(super) ids: BTreeMap<String, u32>,
}

type Found<'a> = &'a mut dyn FnMut(Key<'_>) -> Option<String>;

/// Fails with the name of a group for which no id is left.
pub(super) fn allocate(request: &Request, found: Found<'_>) -> Result<Allocation, String> {
    let mut allocation = Allocation::default();
    // The groups without an id, each with the one that it prefers. They choose when all other ids are known.
    let mut open: Vec<(String, Option<u32>)> = Vec::new();
    for user in &request.users {
        let group = primary_group(request, user, found);
        match user.gid.or_else(|| request.given_id(&group)).or_else(|| found(Key::IdOf(&group))?.parse().ok()) {
            Some(id) => allocation.ids.extend([(group.clone(), id)]),
            None => open.push((group.clone(), Some(user.uid))),
        }
        allocation.primary.insert(user.name.clone(), group);
    }

    let mut seen: BTreeSet<&String> = allocation.primary.values().collect();
    for group in request.users.iter().flat_map(|user| &user.groups) {
        if OF_PACKAGES.contains(&group.as_str()) || !seen.insert(group) {
            continue;
        }
        match request.given_id(group).or_else(|| found(Key::IdOf(group))?.parse().ok()) {
            Some(id) => allocation.ids.extend((id >= SHARED_MIN).then(|| (group.clone(), id))),
            None => open.push((group.clone(), None)),
        }
    }

    let mut taken = request.taken.clone();
    taken.extend(request.given.iter().map(|(_, id)| id).chain(allocation.ids.values()));
    // The group of another user may want these.
    let uids: BTreeSet<u32> = request.users.iter().map(|user| user.uid).collect();
    let mut unused = UNUSED.filter(|id| !uids.contains(id));
    for (group, preferred) in open {
        if allocation.ids.contains_key(&group) {
            continue;
        }
        let id = preferred.into_iter().chain(&mut unused).find(|id| taken.insert(*id));
        let id = id.ok_or_else(|| group.clone())?;
        allocation.ids.insert(group, id);
    }
    Ok(allocation)
}

/// An account that exists keeps its own.
fn primary_group(request: &Request, user: &User, found: Found<'_>) -> String {
    let existing = found(Key::PrimaryGroupOf(&user.name));
    let with_id = || {
        let gid = user.gid?;
        let given = request.given.iter().find(|(_, id)| *id == gid).map(|(name, _)| name.clone());
        given.or_else(|| found(Key::NameWithId(gid))).or_else(|| (gid == USERS.1).then(|| USERS.0.to_owned()))
    };
    existing.or_else(with_id).unwrap_or_else(|| user.name.clone())
}

impl Request {
    fn given_id(&self, group: &str) -> Option<u32> {
        self.given.iter().find(|(name, _)| name == group).map(|(_, id)| *id)
    }
}

impl fmt::Display for Key<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::PrimaryGroupOf(user) => write!(f, "group.{user}"),
            Self::IdOf(group) => write!(f, "gid.{group}"),
            Self::NameWithId(id) => write!(f, "named.{id}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(name: &str, uid: u32, gid: Option<u32>, groups: &[&str]) -> User {
        User { name: name.to_owned(), uid, gid, groups: groups.iter().map(|&group| group.to_owned()).collect() }
    }

    fn with_machines(request: &Request, facts: &BTreeMap<String, String>) -> Result<Allocation, String> {
        allocate(request, &mut |key| facts.get(&key.to_string()).cloned())
    }

    /// `facts`: words of the form `KEY=VALUE`.
    fn shown(request: &Request, facts: &str) -> String {
        let facts = facts.split_whitespace().filter_map(|word| word.split_once('='));
        let facts = facts.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        let Allocation { primary, ids } = with_machines(request, &facts).unwrap();
        let primary = primary.iter().map(|(user, group)| format!("{user}:{group}"));
        primary.chain(ids.iter().map(|(group, id)| format!("{group}={id}"))).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn a_new_group_gets_the_id_of_its_user_or_an_unused_one() {
        let users =
            vec![user("ann", 2001, None, &["lab"]), user("bob", 2002, None, &["lab"]), user("eve", 60_601, None, &[])];
        let request = Request { users, taken: [2002, 60_600].into(), ..Request::default() };
        assert_eq!(shown(&request, ""), "ann:ann bob:bob eve:eve ann=2001 bob=60602 eve=60601 lab=60603");
    }

    #[test]
    fn the_file_wins_over_the_machines_and_they_over_a_new_id() {
        let users = vec![user("ann", 2001, Some(3000), &["data", "web"]), user("bob", 2002, None, &[])];
        let given = vec![("lab".to_owned(), 3000), ("data".to_owned(), 3001)];
        let facts = "group.bob=staff gid.staff=50 gid.data=4000 gid.web=4001";
        let expected = "ann:lab bob:staff data=3001 lab=3000 staff=50 web=4001";
        assert_eq!(shown(&Request { users, given, ..Request::default() }, facts), expected);
    }

    #[test]
    fn a_primary_group_gets_the_id_of_the_file() {
        let users = vec![user("ann", 2001, None, &[]), user("bob", 2002, None, &[])];
        let given = vec![("ann".to_owned(), 3000), ("lab".to_owned(), 3001)];
        let request = Request { users, given, ..Request::default() };
        assert_eq!(shown(&request, "group.bob=lab gid.lab=4000"), "ann:ann bob:lab ann=3000 lab=3001");
    }

    #[test]
    fn groups_of_the_system_keep_the_ids_of_each_machine() {
        let users = vec![user("ann", 2001, Some(100), &["docker", "audio"]), user("bob", 2002, Some(50), &[])];
        let request = Request { users, ..Request::default() };
        assert_eq!(shown(&request, "gid.audio=29 named.50=staff"), "ann:users bob:staff staff=50 users=100");
    }

    #[test]
    fn the_id_of_a_group_on_a_silent_machine_is_not_given_again() {
        let users = vec![user("new", 2001, None, &["fresh"]), user("old", 2002, None, &["lab"])];
        let request = Request { users, ..Request::default() };
        assert_eq!(
            shown(&request, "gid.old=2001 gid.lab=60600"),
            "new:new old:old fresh=60602 lab=60600 new=60601 old=2001"
        );
    }

    #[test]
    fn the_same_ids_result_once_the_machines_have_them() {
        let users = (0..40).map(|n| user(&format!("u{n}"), 2000 + n, None, &[&format!("g{}", n % 7)])).collect();
        let mut request = Request { users, taken: (2000..2040).step_by(3).collect(), ..Request::default() };
        let first = with_machines(&request, &BTreeMap::new()).unwrap();
        assert_eq!(first.ids.values().collect::<BTreeSet<_>>().len(), 47);
        assert!(first.ids.values().all(|id| !request.taken.contains(id)));

        request.taken.extend(first.ids.values());
        request.users.reverse();
        let facts = first.ids.iter().map(|(group, id)| (format!("gid.{group}"), id.to_string())).collect();
        assert_eq!(with_machines(&request, &facts).unwrap(), first);
    }

    #[test]
    fn a_group_for_which_no_id_is_left_is_named() {
        let request =
            Request { users: vec![user("ann", 2001, None, &["lab"])], taken: UNUSED.collect(), given: Vec::new() };
        assert_eq!(with_machines(&request, &BTreeMap::new()), Err("lab".to_owned()));
    }
}
