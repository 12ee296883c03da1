//! Finds the users that hosts have in common, and those whose ids conflict. Pure.

use std::collections::{BTreeMap, BTreeSet};

use muster_cluster::hosts::examination::{Account, ExaminedHost};
use muster_types::fold_names;

/// The longest name that `useradd` and the recipes accept.
const NAME_BYTES_MAX: usize = 31;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct User {
    pub(super) name: String,
    pub(super) uid: u32,
    /// The id of the group that has the user's name.
    pub(super) gid: Option<u32>,
    /// Why it cannot be on all nodes with these ids.
    pub(super) obstacle: Option<String>,
}

/// Sorted by id. The accounts that Muster logs in with are left out: the file would manage them, and end their access with them.
pub(super) fn common(hosts: &[ExaminedHost]) -> Vec<User> {
    let logins: BTreeSet<&str> = hosts.iter().map(|host| host.accounts.login.as_str()).collect();
    let mut by_name: BTreeMap<&str, Vec<(&str, &Account)>> = BTreeMap::new();
    for host in hosts {
        for account in &host.accounts.people {
            by_name.entry(&account.name).or_default().push((&host.host, account));
        }
    }

    let mut users = Vec::new();
    for (name, found) in by_name.iter().filter(|(name, _)| !logins.contains(*name)) {
        let first = found[0].1;
        let others = by_name.iter().filter(|(other, _)| *other != name).flat_map(|(_, found)| found);
        let obstacle = unusable_name(name).or_else(|| different_ids(found)).or_else(|| taken_id(first, others));
        users.push(User { name: (*name).to_owned(), uid: first.uid, gid: first.own_gid(), obstacle });
    }
    users.sort_by_key(|user| user.uid);
    users
}

fn unusable_name(name: &str) -> Option<String> {
    let is_usable = name.len() <= NAME_BYTES_MAX
        && name.starts_with(|first: char| first.is_ascii_lowercase() || first == '_')
        && name.chars().all(|letter| letter.is_ascii_lowercase() || letter.is_ascii_digit() || "_.-".contains(letter));
    (!is_usable).then(|| "recipes do not accept this name".to_owned())
}

fn different_ids(found: &[(&str, &Account)]) -> Option<String> {
    let mut hosts: BTreeMap<(u32, u32), Vec<&str>> = BTreeMap::new();
    for (host, account) in found {
        hosts.entry((account.uid, account.gid)).or_default().push(host);
    }
    let is_same = hosts.len() == 1;
    let ids = hosts.into_iter().map(|((uid, gid), hosts)| format!("{uid}:{gid} on {}", fold_names(hosts)));
    (!is_same).then(|| format!("its ids differ: {}", ids.collect::<Vec<_>>().join(", ")))
}

fn taken_id<'a>(account: &Account, mut others: impl Iterator<Item = &'a (&'a str, &'a Account)>) -> Option<String> {
    let (host, other) = others.find(|(_, other)| other.uid == account.uid)?;
    Some(format!("{} has the id {} on {host}", other.name, other.uid))
}

#[cfg(test)]
mod tests {
    use muster_cluster::hosts::examination::Accounts;

    use super::*;

    fn host(name: &str, people: &[(&str, u32)]) -> ExaminedHost {
        let account = |(name, uid): &(&str, u32)| Account {
            name: (*name).to_owned(),
            uid: *uid,
            gid: *uid,
            group: (*name).to_owned(),
        };
        let accounts = Accounts { login: "ops".to_owned(), people: people.iter().map(account).collect() };
        ExaminedHost { accounts, ..ExaminedHost::new(name.to_owned(), Vec::new()) }
    }

    #[test]
    fn users_with_conflicting_ids_are_marked_and_the_login_is_left_out() {
        let hosts = [
            host("n1", &[("ops", 1000), ("ann", 1001), ("bob", 1002), ("Eve", 1005)]),
            host("n2", &[("cleo", 1000), ("ann", 1001), ("bob", 1003), ("ops", 1004)]),
        ];
        let users =
            common(&hosts).into_iter().map(|user| format!("{} {}", user.name, user.obstacle.unwrap_or_default()));
        let expected = [
            "cleo ops has the id 1000 on n1",
            "ann ",
            "bob its ids differ: 1002:1002 on n1, 1003:1003 on n2",
            "Eve recipes do not accept this name",
        ];
        assert_eq!(users.collect::<Vec<_>>(), expected);
    }
}
