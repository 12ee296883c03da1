//! Finds the users and groups that steps name, also in LDAP, SSSD and NIS. A directory may be slow, and the agent's only thread
//! must not wait for it, so its answers are fetched on another thread before each step.

mod file_cache;
pub(super) mod rows;
mod sssd;

use std::collections::HashMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use muster_cloudinit::Step;
use muster_sys::accounts::{Database, Group, LocalEntries, User};
use parking_lot::Mutex;

pub(super) use file_cache::FileCache;
use rows::{LineChange, changed_lines};

use super::StepError;
use super::context::Machine;

type Cache<T> = Mutex<HashMap<String, Result<Option<T>, String>>>;

/// The node's files, and the last answers about names that are not in them.
#[derive(Debug, Default)]
pub(super) struct Answers {
    local_users: FileCache<LocalEntries<User>>,
    local_groups: FileCache<LocalEntries<Group>>,
    users: Cache<User>,
    groups: Cache<Group>,
    memberships: Cache<Vec<u32>>,
}

#[derive(Clone, Copy)]
pub(crate) struct Directory<'a> {
    root: &'a Path,
    database: Database<'a>,
    answers: &'a Answers,
}

impl<'a> Directory<'a> {
    pub(super) fn new(root: &'a Path, answers: &'a Answers) -> Self {
        Self { root, database: Database::below(root), answers }
    }

    pub(crate) fn user(self, name: &str) -> Result<Option<User>, StepError> {
        let local = local_entries(
            &self.answers.local_users,
            &self.root.join("etc/passwd"),
            LocalEntries::users,
            LocalEntries::update_users,
        );
        match local.map(|users| users.find(name).cloned()) {
            Ok(Some(user)) => Ok(Some(user)),
            absent => cached(&self.answers.users, name, || absent.and_then(|_| self.database.directory_user(name))),
        }
    }

    /// Asks the directories for their users. Many list only some of theirs, or none.
    pub(super) fn listed_users(self) -> io::Result<Vec<User>> {
        self.database.listed_users()
    }

    /// Their services in `nsswitch.conf`.
    pub(super) fn sources(self) -> Vec<String> {
        self.database.user_directories()
    }

    /// Saves the question for a user that a directory has listed.
    pub(super) fn remember(self, user: User) {
        self.answers.users.lock().insert(user.name.clone(), Ok(Some(user)));
    }

    pub(super) fn known_user(self, name: &str) -> Result<User, StepError> {
        self.user(name)?.ok_or_else(|| StepError::NoUser { user: name.to_owned() })
    }

    /// Leaves out the members, since each member of a large group asks for it. `groups_of` has the memberships.
    pub(super) fn group(self, name: &str) -> Result<Option<Group>, StepError> {
        let bare = |group: &Group| Group { name: group.name.clone(), gid: group.gid, members: Vec::new() };
        let ask = || self.database.directory_group(name).map(|group| group.as_ref().map(bare));
        match self.local_groups().map(|groups| groups.find(name).map(bare)) {
            Ok(Some(group)) => Ok(Some(group)),
            absent => cached(&self.answers.groups, name, || absent.and_then(|_| ask())),
        }
    }

    fn local_groups(self) -> io::Result<Arc<LocalEntries<Group>>> {
        local_entries(
            &self.answers.local_groups,
            &self.root.join("etc/group"),
            LocalEntries::groups,
            LocalEntries::update_groups,
        )
    }

    /// The id for a name, or for a number, which needs no entry. The same holds for `gid`.
    pub(super) fn uid(self, name: &str) -> Result<u32, StepError> {
        self.known_user(name).map(|user| user.uid).or_else(|error| name.parse().map_err(|_| error))
    }

    pub(super) fn gid(self, name: &str) -> Result<u32, StepError> {
        let group =
            self.group(name).and_then(|group| group.ok_or_else(|| StepError::NoGroup { group: name.to_owned() }));
        group.map(|group| group.gid).or_else(|error| name.parse().map_err(|_| error))
    }

    /// The ids of a user's groups. Directories often omit the members of a group.
    pub(super) fn groups_of(self, name: &str) -> Result<Vec<u32>, StepError> {
        let user = self.known_user(name)?;
        let ask = || self.local_groups().and_then(|local| self.database.groups_with(&user, &local)).map(Some);
        Ok(cached(&self.answers.memberships, name, ask)?.unwrap_or_default())
    }

    /// A directory may have been unreachable, as shortly after a boot.
    pub(in crate::apply) fn forget_failures(self) {
        self.answers.users.lock().retain(|_, answer| matches!(answer, Ok(Some(_))));
        self.answers.groups.lock().retain(|_, answer| matches!(answer, Ok(Some(_))));
        self.answers.memberships.lock().retain(|_, answer| answer.is_ok());
    }

    /// Errors are stored, and reported by the step.
    fn refresh(self, users: &[String], groups: &[String]) {
        for name in groups {
            self.answers.groups.lock().remove(name);
            self.group(name).ok();
        }
        for name in users {
            self.answers.users.lock().remove(name);
            self.answers.memberships.lock().remove(name);
            if self.user(name).is_ok() && !groups.is_empty() {
                self.groups_of(name).ok();
            }
        }
    }
}

fn local_entries<T>(
    cache: &FileCache<T>,
    path: &Path,
    parse: fn(&str) -> T,
    update: fn(&mut T, &str, &str) -> bool,
) -> io::Result<Arc<T>> {
    let read = || match fs_err::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        content => content.map(Some),
    };
    let update = |entries: &mut T, former: &[u8], new: &[u8]| {
        let change = |(former, new): &LineChange<'_>| {
            update(entries, &String::from_utf8_lossy(former), &String::from_utf8_lossy(new))
        };
        changed_lines(former, new).is_some_and(|changes| changes.iter().all(change))
    };
    cache.get(path, read, |content| parse(&String::from_utf8_lossy(content.unwrap_or_default())), update)
}

fn cached<T: Clone>(
    cache: &Cache<T>,
    name: &str,
    ask: impl FnOnce() -> io::Result<Option<T>>,
) -> Result<Option<T>, StepError> {
    let known = cache.lock().get(name).cloned();
    let answer = known.unwrap_or_else(|| ask().map_err(|error| error.to_string()));
    cache.lock().insert(name.to_owned(), answer.clone());
    answer.map_err(|reason| StepError::Lookup { name: name.to_owned(), reason })
}

pub(in crate::apply) async fn look_up_accounts(machine: &Machine, step: &Step) {
    let (users, groups) = step.accounts();
    look_up(machine, users, groups).await;
}

pub(super) async fn look_up(machine: &Machine, users: Vec<String>, groups: Vec<String>) {
    if users.is_empty() && groups.is_empty() {
        return;
    }
    let machine = machine.clone();
    // If this fails, the step asks by itself.
    tokio::task::spawn_blocking(move || machine.directory().refresh(&users, &groups)).await.ok();
}

pub(super) async fn unavailable_directory(machine: &Machine) -> Option<&'static str> {
    let root = machine.root().to_owned();
    let unavailable = tokio::task::spawn_blocking(move || Database::below(&root).unavailable_directory()).await;
    match unavailable.ok().flatten() {
        None => sssd::is_offline(machine).await.then_some("sss"),
        service => service,
    }
}
