//! Looks up users and groups, also those of LDAP, SSSD and NIS.
//!
//! A static program cannot load NSS modules. Entries that are not in `/etc/passwd` and `/etc/group` therefore come from the
//! machine's own `getent` and `id`. These calls block, for at most `LOOKUP_TIMEOUT` each.

use std::collections::{HashMap, HashSet};
use std::io::{self, Read as _};
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// A group of a directory may list very many members.
const ANSWER_BYTES_MAX: u64 = 16 << 20;
/// The exit code of `getent` for an unknown name.
const NOT_FOUND: i32 = 2;
/// The kernel's limit for supplementary groups.
const GROUPS_MAX: usize = 65536;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct User {
    pub name: String,
    pub uid: u32,
    pub gid: u32,
    /// May be empty, like `shell`.
    pub home: String,
    pub shell: String,
    /// Whether it is in `/etc/passwd`.
    pub is_local: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Group {
    pub name: String,
    pub gid: u32,
    pub members: Vec<String>,
}

/// The entries of `/etc/passwd` or `/etc/group`, for many questions. Of two with the same name or number, the first counts.
#[derive(Debug)]
pub struct LocalEntries<T> {
    entries: Vec<T>,
    names: HashMap<String, usize>,
    numbers: HashMap<u32, usize>,
    /// The ids of the groups that list each user.
    memberships: HashMap<String, Vec<u32>>,
}

/// The users and groups of a machine. An error means that the answer is unknown.
#[derive(Debug, Clone, Copy)]
pub struct Database<'a> {
    root: &'a Path,
}

impl<'a> Database<'a> {
    pub fn system() -> Self {
        Self::below(Path::new("/"))
    }

    /// Uses the files and programs below another folder.
    pub fn below(root: &'a Path) -> Self {
        Self { root }
    }

    /// The user with this name or number. Names take precedence, because they may consist of digits.
    pub fn user(self, user: &str) -> io::Result<Option<User>> {
        match self.local_user(user)? {
            Some(found) => Ok(Some(found)),
            None => self.directory_user(user),
        }
    }

    /// The same for a user who is not in `/etc/passwd`.
    pub fn directory_user(self, user: &str) -> io::Result<Option<User>> {
        Ok(self.getent("passwd", user)?.lines().find_map(|line| User::parse(line, false)))
    }

    /// The same from `/etc/passwd` only; starts no program.
    pub fn local_user(self, user: &str) -> io::Result<Option<User>> {
        Ok(LocalEntries::users(&self.read("passwd")?).find(user).cloned())
    }

    /// The users that the directories list. Many list only some of theirs, or none.
    pub fn listed_users(self) -> io::Result<Vec<User>> {
        let local = self.read("passwd")?;
        let local: HashSet<&str> = local.lines().filter_map(|line| line.split(':').next()).collect();
        let all = self.ask("getent", &["passwd"], NOT_FOUND)?;
        let users = all.lines().filter_map(|line| User::parse(line, false));
        Ok(users.filter(|user| !local.contains(user.name.as_str())).collect())
    }

    /// The sources of users other than this machine, as `nsswitch.conf` names them.
    pub fn user_directories(self) -> Vec<String> {
        let text = self.read("nsswitch.conf").unwrap_or_default();
        let line = text.lines().find_map(|line| line.split('#').next()?.trim().strip_prefix("passwd:"));
        let is_used = |service: &&str| match *service {
            "files" | "altfiles" | "systemd" | "mymachines" => false,
            // Distributions list these also where they are not set up.
            "sss" => self.root.join("etc/sssd/sssd.conf").exists(),
            "compat" => self.read("passwd").is_ok_and(|text| text.lines().any(|line| line.starts_with('+'))),
            _ => !service.contains(['[', '=', ']']),
        };
        line.unwrap_or_default().split_whitespace().filter(is_used).map(str::to_owned).collect()
    }

    /// The group with this name or number.
    pub fn group(self, group: &str) -> io::Result<Option<Group>> {
        match self.local_group(group)? {
            Some(found) => Ok(Some(found)),
            None => self.directory_group(group),
        }
    }

    /// The same for a group that is not in `/etc/group`.
    pub fn directory_group(self, group: &str) -> io::Result<Option<Group>> {
        Ok(self.getent("group", group)?.lines().find_map(Group::parse))
    }

    /// The same from `/etc/group` only.
    pub fn local_group(self, group: &str) -> io::Result<Option<Group>> {
        Ok(LocalEntries::groups(&self.read("group")?).find(group).cloned())
    }

    /// The name of a user for messages; its number if it is unknown.
    pub fn user_name(self, uid: u32) -> String {
        let number = uid.to_string();
        self.user(&number).ok().flatten().filter(|user| user.uid == uid).map_or(number, |user| user.name)
    }

    /// The ids of all groups of a user, the primary one first. Those of root never depend on a directory, so that root can
    /// work while that is down.
    pub fn groups_of(self, user: &User) -> io::Result<Vec<u32>> {
        self.groups_with(user, &LocalEntries::groups(&self.read("group")?))
    }

    /// The same for a caller that has read `/etc/group`.
    pub fn groups_with(self, user: &User, local: &LocalEntries<Group>) -> io::Result<Vec<u32>> {
        let local = local.memberships.get(&user.name).into_iter().flatten().copied();
        let asks = user.uid != 0 && (!user.is_local || self.has_directory());
        // `id` fails for a group without a name, but prints its number.
        let listed = if asks { self.ask("id", &["-G", "--", &user.name], 1)? } else { String::new() };
        let others = listed.split_whitespace().filter_map(|gid| gid.parse().ok());
        let mut groups = vec![user.gid];
        for gid in local.chain(others).take(GROUPS_MAX - 1) {
            if !groups.contains(&gid) {
                groups.push(gid);
            }
        }
        Ok(groups)
    }

    /// A directory of users that cannot be asked now. `getent` has no exit code for that, so it is told to look for root in the
    /// files only if the directory is unavailable.
    pub fn unavailable_directory(self) -> Option<&'static str> {
        let directories = self.user_directories();
        let finds_root = |sources: &str| {
            self.ask("getent", &["-s", sources, "passwd", "root"], NOT_FOUND).is_ok_and(|answer| !answer.is_empty())
        };
        let is_used = |service: &&str| directories.iter().any(|used| used == service);
        let mut used = ["ldap", "nis", "sss", "winbind"].into_iter().filter(is_used);
        used.find(|service| finds_root(&format!("{service} [NOTFOUND=return] files")) && !finds_root(service))
    }

    /// Whether groups come from other sources than this machine.
    fn has_directory(self) -> bool {
        let text = self.read("nsswitch.conf").unwrap_or_default();
        let lines = text.lines().filter_map(|line| line.split('#').next()?.trim().strip_prefix("group:"));
        lines.flat_map(str::split_whitespace).any(|word| !matches!(word, "files" | "systemd") && !word.contains('='))
    }

    fn read(self, name: &str) -> io::Result<String> {
        match fs_err::read(self.root.join("etc").join(name)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
            content => Ok(String::from_utf8_lossy(&content?).into_owned()),
        }
    }

    fn getent(self, database: &str, key: &str) -> io::Result<String> {
        if key.is_empty() || key.starts_with('-') || key.contains('\0') {
            return Ok(String::new());
        }
        self.ask("getent", &[database, key], NOT_FOUND)
    }

    fn program(self, name: &str) -> Option<PathBuf> {
        let folders = crate::SEARCH_PATH.split(':').map(|folder| self.root.join(folder.trim_start_matches('/')));
        folders.map(|folder| folder.join(name)).find(|path| path.is_file())
    }

    /// The output of a program that exits with 0 or `accepted`. A system without it has no NSS modules either.
    fn ask(self, name: &str, arguments: &[&str], accepted: i32) -> io::Result<String> {
        let Some(program) = self.program(name) else { return Ok(String::new()) };
        let failed = |reason: &str| io::Error::other(format!("`{name} {}` {reason}", arguments.join(" ")));
        // Unlike a pipe, a socket has a timeout.
        let (reader, writer) = UnixStream::pair()?;
        reader.set_read_timeout(Some(LOOKUP_TIMEOUT))?;
        let mut command = Command::new(program);
        command.args(arguments).stdin(Stdio::null()).stdout(OwnedFd::from(writer)).stderr(Stdio::null());
        let mut child = command.spawn()?;
        drop(command);
        let mut answer = Vec::new();
        if reader.take(ANSWER_BYTES_MAX).read_to_end(&mut answer).is_err() {
            child.kill()?;
            child.wait()?;
            return Err(failed(&format!("has not answered within {} s", LOOKUP_TIMEOUT.as_secs())));
        }
        match child.wait()? {
            status if status.success() || status.code() == Some(accepted) => {
                Ok(String::from_utf8_lossy(&answer).into_owned())
            }
            status => Err(failed(&format!("has failed with {status}"))),
        }
    }
}

impl<T> LocalEntries<T> {
    fn new(entries: Vec<T>, identify: fn(&T) -> (&str, u32)) -> Self {
        let (mut names, mut numbers) = (HashMap::new(), HashMap::new());
        for (index, (name, number)) in entries.iter().map(identify).enumerate() {
            names.entry(name.to_owned()).or_insert(index);
            numbers.entry(number).or_insert(index);
        }
        Self { entries, names, numbers, memberships: HashMap::new() }
    }

    /// Adds an entry at the end, or replaces one by another with its name and number. Returns false for any other change.
    fn update(&mut self, former: Option<&T>, new: T, identify: fn(&T) -> (&str, u32)) -> bool {
        let (name, number) = identify(&new);
        let Some(former) = former else {
            self.names.entry(name.to_owned()).or_insert(self.entries.len());
            self.numbers.entry(number).or_insert(self.entries.len());
            self.entries.push(new);
            return true;
        };
        let is_same = identify(former) == (name, number) && self.names.len() == self.entries.len();
        let Some(&index) = self.names.get(name).filter(|_| is_same) else { return false };
        self.entries[index] = new;
        true
    }

    /// The entry with this name or number. Names take precedence.
    pub fn find(&self, key: &str) -> Option<&T> {
        let index = self.names.get(key).or_else(|| self.numbers.get(&key.parse::<u32>().ok()?))?;
        self.entries.get(*index)
    }
}

impl LocalEntries<User> {
    pub fn users(text: &str) -> Self {
        let users = text.lines().filter_map(|line| User::parse(line, true)).collect();
        Self::new(users, |user| (user.name.as_str(), user.uid))
    }

    /// Follows the change of one line. `former` is empty for a new last line. After `false`, the file has to be parsed anew.
    pub fn update_users(&mut self, former: &str, new: &str) -> bool {
        let known = User::parse(former, true);
        let Some(user) = User::parse(new.trim_end_matches('\r'), true) else { return false };
        known.is_some() != former.is_empty() && self.update(known.as_ref(), user, |user| (user.name.as_str(), user.uid))
    }
}

impl LocalEntries<Group> {
    pub fn groups(text: &str) -> Self {
        let groups = text.lines().filter_map(Group::parse).collect();
        let mut local = Self::new(groups, |group| (group.name.as_str(), group.gid));
        for group in &local.entries {
            for member in &group.members {
                local.memberships.entry(member.clone()).or_default().push(group.gid);
            }
        }
        local
    }

    /// Like `update_users`. An existing group may only get one more member at its end.
    pub fn update_groups(&mut self, former: &str, new: &str) -> bool {
        if former.is_empty() {
            let Some(group) = Group::parse(new).filter(|group| group.members.is_empty()) else { return false };
            return self.update(None, group, |group| (group.name.as_str(), group.gid));
        }
        let is_plain = |member: &&str| !member.is_empty() && !member.contains([',', ':', ' ', '\r']);
        let added = new.strip_prefix(former).filter(|_| former.matches(':').count() == 3);
        let member = added.and_then(|added| if former.ends_with(':') { Some(added) } else { added.strip_prefix(',') });
        let index = former.split(':').next().and_then(|name| self.names.get(name));
        let Some((member, &index)) = member.filter(is_plain).zip(index) else { return false };
        if self.names.len() != self.entries.len() {
            return false;
        }
        let group = &mut self.entries[index];
        group.members.push(member.to_owned());
        self.memberships.entry(member.to_owned()).or_default().push(group.gid);
        true
    }
}

impl User {
    /// `name:password:uid:gid:comment:home:shell`. Lines that start with `+` or `-` refer to NIS.
    fn parse(line: &str, is_local: bool) -> Option<Self> {
        let fields: Vec<&str> = line.split(':').collect();
        let [name, _, uid, gid, .., home, shell] = fields[..] else { return None };
        let (uid, gid) = (uid.parse().ok()?, gid.parse().ok()?);
        let [name, home, shell] = [name, home, shell].map(str::to_owned);
        (!name.starts_with(['+', '-', '#'])).then_some(Self { name, uid, gid, home, shell, is_local })
    }
}

impl Group {
    /// `name:password:gid:member,member`. The `getent` of musl omits an empty list.
    fn parse(line: &str) -> Option<Self> {
        let mut fields = line.split(':');
        let name = fields.next().filter(|name| !name.starts_with(['+', '-', '#']))?.to_owned();
        let gid = fields.nth(1)?.parse().ok()?;
        let members = fields.next().unwrap_or_default().split(',').map(str::trim).filter(|name| !name.is_empty());
        Some(Self { name, gid, members: members.map(str::to_owned).collect() })
    }
}
