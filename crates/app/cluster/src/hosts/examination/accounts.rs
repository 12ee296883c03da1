//! Reads the accounts of people on a host.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The ids that Debian's and Red Hat's systems give to people.
const PEOPLE: RangeInclusive<u32> = 1000..=60_000;
/// Prints the expiry date of each account, if root runs it.
pub(super) const EXPIRIES: &str = "cut -d : -f 1,8 /etc/shadow | sed 's/^/expiry:/'";

#[derive(Debug, Default)]
pub struct Accounts {
    /// The account of the log-in; empty if the host has not answered.
    pub login: String,
    /// All accounts with the ids of people.
    pub people: Vec<Account>,
    /// The name of each group, by its id.
    pub groups: BTreeMap<u32, String>,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Account {
    pub name: String,
    pub uid: u32,
    pub gid: u32,
    /// The name of its primary group; empty if the host has none for that id.
    pub group: String,
    /// False for the accounts of programs.
    pub has_shell: bool,
    pub expiry: Expiry,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expiry {
    Never,
    /// It has a date, which may have passed.
    Set,
    /// Only root can read it.
    Unknown,
}

impl Account {
    /// The id of its primary group, if that is for this user alone.
    pub fn own_gid(&self) -> Option<u32> {
        (self.group == self.name).then_some(self.gid)
    }
}

impl Accounts {
    /// Reads the output of `accounts.sh` and of `EXPIRIES`.
    pub(super) fn parse(output: &str) -> Self {
        let lines: Vec<Vec<&str>> = output.lines().map(|line| line.split(':').collect()).collect();
        let (mut accounts, mut expiries) = (Self::default(), BTreeMap::new());
        for line in &lines {
            match line[..] {
                ["login", name] => name.clone_into(&mut accounts.login),
                ["group", name, gid] if let Ok(gid) = gid.parse() => {
                    accounts.groups.entry(gid).or_insert_with(|| name.to_owned());
                }
                ["expiry", name, "" | "-1"] => _ = expiries.insert(name, Expiry::Never),
                ["expiry", name, _] => _ = expiries.insert(name, Expiry::Set),
                _ => {}
            }
        }

        for line in &lines {
            let ["user", name, uid, gid, shell] = line[..] else { continue };
            let Some((uid, gid)) = uid.parse().ok().filter(|uid| PEOPLE.contains(uid)).zip(gid.parse().ok()) else {
                continue;
            };
            accounts.people.push(Account {
                name: name.to_owned(),
                uid,
                gid,
                group: accounts.groups.get(&gid).cloned().unwrap_or_default(),
                has_shell: !shell.ends_with("/nologin") && !shell.ends_with("/false"),
                expiry: expiries.get(name).copied().unwrap_or(Expiry::Unknown),
            });
        }
        accounts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_ids_of_people_are_listed() {
        let output = "Welcome\nuser:root:0:0:/bin/sh\nuser:ann:1001:1001:/bin/bash\nuser:bob:1002:100:\n\
                      user:app:1003:1003:/usr/sbin/nologin\nuser:nobody:65534:65534:/bin/sh\nuser:+:::\n\
                      group:users:100\ngroup:ann:1001\nlogin:root\nexpiry:ann:\nexpiry:bob:1\n";
        let accounts = Accounts::parse(output);
        let people: Vec<_> = accounts
            .people
            .iter()
            .map(|user| (user.name.as_str(), user.own_gid(), user.has_shell, user.expiry))
            .collect();
        let expected = [
            ("ann", Some(1001), true, Expiry::Never),
            ("bob", None, true, Expiry::Set),
            ("app", None, false, Expiry::Unknown),
        ];
        assert_eq!(people, expected);
        assert_eq!(accounts.login, "root");
    }
}
