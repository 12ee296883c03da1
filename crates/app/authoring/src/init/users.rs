//! Finds the users that hosts have in common, and those whose ids conflict. Pure.

use std::collections::{BTreeMap, BTreeSet};

use muster_cluster::hosts::examination::{Account, ExaminedHost, Expiry};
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
    for (name, found) in &by_name {
        if logins.contains(name) || !found.iter().any(|(_, account)| account.has_shell) {
            continue;
        }
        let first = found[0].1;
        let others = by_name.iter().filter(|(other, _)| *other != name).flat_map(|(_, found)| found);
        let obstacle = unusable_name(name)
            .or_else(|| expiry(found))
            .or_else(|| different_ids(found))
            .or_else(|| taken_id(first, others))
            .or_else(|| taken_group_id(first, hosts));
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

/// Other nodes would get the account without its date, and so admit somebody who has left.
fn expiry(found: &[(&str, &Account)]) -> Option<String> {
    found.iter().find_map(|(host, account)| match account.expiry {
        Expiry::Never => None,
        Expiry::Set => Some(format!("it has an expiry date on {host}")),
        Expiry::Unknown => Some(format!("root could not read on {host} whether it has expired")),
    })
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

fn taken_group_id(account: &Account, hosts: &[ExaminedHost]) -> Option<String> {
    let gid = account.own_gid()?;
    hosts.iter().find_map(|host| {
        let group = host.accounts.groups.get(&gid).filter(|group| **group != account.name)?;
        Some(format!("the group {group} has the id {gid} on {}", host.host))
    })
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
            has_shell: true,
            expiry: Expiry::Never,
        };
        let accounts =
            Accounts { login: "ops".to_owned(), people: people.iter().map(account).collect(), groups: BTreeMap::new() };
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

    #[test]
    fn expiring_accounts_and_ids_of_programs_and_groups_are_obstacles() {
        let mut hosts =
            [host("n1", &[("ann", 1001), ("bob", 1002), ("cleo", 1003), ("dora", 1004)]), host("n2", &[("app", 1003)])];
        hosts[0].accounts.people[0].expiry = Expiry::Set;
        hosts[0].accounts.people[1].expiry = Expiry::Unknown;
        hosts[1].accounts.people[0].has_shell = false;
        hosts[1].accounts.groups.insert(1004, "docker".to_owned());

        let obstacles: Vec<String> = common(&hosts).into_iter().map(|user| user.obstacle.unwrap()).collect();
        let expected = [
            "it has an expiry date on n1",
            "root could not read on n1 whether it has expired",
            "app has the id 1003 on n2",
            "the group docker has the id 1004 on n2",
        ];
        assert_eq!(obstacles, expected);
    }
}
