//! Reads the accounts of people on a host.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The ids that Debian's and Red Hat's systems give to people.
const PEOPLE: RangeInclusive<u32> = 1000..=60_000;

#[derive(Debug, Default)]
pub struct Accounts {
    /// The account of the log-in; empty if the host has not answered.
    pub login: String,
    pub people: Vec<Account>,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Account {
    pub name: String,
    pub uid: u32,
    pub gid: u32,
    /// The name of its primary group; empty if the host has none for that id.
    pub group: String,
}

impl Account {
    /// The id of its primary group, if that is for this user alone.
    pub fn own_gid(&self) -> Option<u32> {
        (self.group == self.name).then_some(self.gid)
    }
}

impl Accounts {
    /// Reads the output of `accounts.sh`.
    pub(super) fn parse(output: &str) -> Self {
        let lines: Vec<Vec<&str>> = output.lines().map(|line| line.split(':').collect()).collect();
        let mut groups = BTreeMap::new();
        for line in &lines {
            if let ["group", name, gid] = line[..] {
                groups.entry(gid).or_insert(name);
            }
        }

        let mut accounts = Self::default();
        for line in &lines {
            match line[..] {
                ["login", name] => name.clone_into(&mut accounts.login),
                ["user", name, uid, gid, shell] if !shell.ends_with("/nologin") && !shell.ends_with("/false") => {
                    let group = groups.get(gid).copied().unwrap_or_default().to_owned();
                    let ids = uid.parse().ok().filter(|uid| PEOPLE.contains(uid)).zip(gid.parse().ok());
                    accounts.people.extend(ids.map(|(uid, gid)| Account { name: name.to_owned(), uid, gid, group }));
                }
                _ => {}
            }
        }
        accounts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_people_are_listed() {
        let output = "Welcome\nuser:root:0:0:/bin/sh\nuser:ann:1001:1001:/bin/bash\nuser:bob:1002:100:\n\
                      user:app:1003:1003:/usr/sbin/nologin\nuser:nobody:65534:65534:/bin/sh\nuser:+:::\n\
                      group:users:100\ngroup:ann:1001\nlogin:root\n";
        let accounts = Accounts::parse(output);
        let people: Vec<_> =
            accounts.people.iter().map(|user| (user.name.as_str(), user.uid, user.own_gid())).collect();
        assert_eq!(people, [("ann", 1001, Some(1001)), ("bob", 1002, None)]);
        assert_eq!(accounts.login, "root");
    }
}
