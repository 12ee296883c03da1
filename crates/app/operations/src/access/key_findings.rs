//! Chooses the SSH keys that end with a person, and reports what becomes of every key.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::access::{AccountState, Credentials, FoundKey};
use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::controller::own_key;
use muster_pki::named::ssh_fingerprint;
use muster_types::{NodeName, OneLine};

use super::key_owners::{Doubt, KeyOwners, Owner};
use super::of_cluster::ClusterAccess;
use super::person::PersonRequest;
use super::report::{AccessItem, AccessReport, ListedKey, OwnerKind};

/// Collects what the nodes and the state know. The clusters have listed their keys.
pub(super) fn owners(clusters: &[ClusterAccess], context: &Context) -> Result<KeyOwners, Failure> {
    let mut owners = KeyOwners::default();
    if let Some(line) = own_key::public_line(context)? {
        owners.add_own(&line, OwnerKind::Controller);
    }
    for cluster in clusters {
        for provider in cluster.opened.providers.each() {
            if let Some(key) = provider.capabilities().login_key
                && let Some(line) = key.public_line()?
            {
                owners.add_own(&line, OwnerKind::Cluster);
            }
        }
        for (name, state) in cluster.listed.values().flat_map(|listed| &listed.accounts) {
            let names = if *state == AccountState::System { &mut owners.not_people } else { &mut owners.people };
            names.insert(name.to_lowercase());
        }
        let holders = cluster.holders.iter().filter_map(|holder| holder.name.split('@').next());
        owners.people.extend(holders.map(str::to_lowercase));
        owners.people.extend(cluster.others_named().map(str::to_lowercase));
        for person in cluster.endings.in_force() {
            owners.add_ended(person);
        }
        for (_, key) in cluster.keys() {
            owners.add_found(key);
        }
        owners.is_incomplete |= !cluster.has_listed_all();
    }
    owners.not_people.insert("root".to_owned());
    Ok(owners)
}

/// Adds the keys that end to `person`, which has those of earlier endings.
pub(super) fn choose(request: &PersonRequest, owners: &KeyOwners, person: &mut Credentials) -> Result<(), Failure> {
    for fingerprint in &request.keys {
        let mut known = owners.all().map(|(key, _)| key).chain(&person.keys).chain(&person.keys_of_account);
        let Some(key) = known.find(|key| ssh_fingerprint(key).as_ref() == Some(fingerprint)).cloned() else {
            let message = format!("no node that answers has the key {fingerprint}");
            return Err(Failure::usage(message, "`muster access keys` lists the fingerprints"));
        };
        if matches!(owners.owner(&key), Owner::Muster(_)) {
            let message = format!("{fingerprint} is a key with which Muster logs in, and no person's");
            return Err(Failure::usage(message, "leave it out"));
        }
        person.keys.insert(key);
    }

    for (key, _) in owners.all() {
        match owners.owner(key) {
            Owner::Person(name) if name == person.person => drop(person.keys.insert(key.clone())),
            Owner::Unknown if owners.is_in_account(key, person) => drop(person.keys_of_account.insert(key.clone())),
            _ => {}
        }
    }

    let ends = |key: &String| {
        !matches!(owners.owner(key), Owner::Muster(_)) && !ssh_fingerprint(key).is_some_and(|it| request.excepts(&it))
    };
    person.keys.retain(ends);
    person.keys_of_account.retain(ends);
    Ok(())
}

/// The keys of one cluster, as they concern a person.
pub(super) struct KeyFindings<'a> {
    pub(super) cluster: &'a ClusterAccess,
    pub(super) owners: &'a KeyOwners,
    pub(super) request: &'a PersonRequest,
    pub(super) person: &'a Credentials,
}

impl KeyFindings<'_> {
    /// The accounts whose names the nodes need in order to remove all keys that the report lists.
    pub(super) fn shared_accounts(&self) -> BTreeSet<String> {
        let is_needed = |(node, key): &(&NodeName, &FoundKey)| {
            let is_of_directory = self.cluster.account_on(node, &key.account) == Some(AccountState::Directory);
            self.person.account.as_ref() != Some(&key.account)
                && (self.person.keys.contains(&key.key) || is_of_directory && self.ended_with(key).is_some())
        };
        self.cluster.keys().filter(is_needed).map(|(_, key)| key.account.clone()).collect()
    }

    pub(super) fn add_to(&self, report: &mut AccessReport) -> Result<(), Failure> {
        let Self { cluster, owners, request, person } = *self;
        let mut staying = Vec::new();
        for (node, key) in cluster.keys() {
            let FoundKey { account, fingerprint, comment, .. } = key;
            let item = |detail: &str| AccessItem::new("key", fingerprint, detail.trim()).of(&cluster.opened.name);
            let is_own_account = person.account.as_ref() == Some(account);
            let leaves_account = is_own_account && person.keys_of_account.contains(&key.key);

            if person.keys.contains(&key.key) {
                item(&format!("{comment} logs in as {account}")).add_to(&mut report.items, node);
            } else if let Some(earlier) = self.ended_with(key) {
                let remedy = |key: &str| format!("`muster access end {earlier} --except {key}` keeps it");
                if request.excepts(fingerprint) {
                    return Err(Failure::usage(
                        format!("the key {fingerprint} has ended with {earlier}"),
                        remedy(fingerprint),
                    ));
                }
                let remedy = remedy("FINGERPRINT");
                let detail = format!("{comment} logs in as {account}, although it has ended with {earlier}; {remedy}");
                item(&detail).add_to(&mut report.items, node);
            } else if leaves_account {
                item(&format!("{comment} logs in as {account}; it leaves only this account"))
                    .add_to(&mut report.items, node);
            } else {
                staying.push((node, key));
            }

            if self.ended_with(key).is_none()
                && (!is_own_account || owners.is_incomplete)
                && let Some(detail) = self.doubt(key)
            {
                item(&detail).add_to(&mut report.remaining, node);
            }
        }
        list(cluster, staying, owners, report);
        Ok(())
    }

    /// The other person with whom this key has ended. Nodes carry out all endings again with each new one.
    fn ended_with(&self, key: &FoundKey) -> Option<&str> {
        let mut others = self.cluster.endings.in_force().filter(|other| other.person != self.person.person);
        let other = others.find(|other| {
            other.keys.contains(&key.key)
                || other.account.as_ref() == Some(&key.account) && other.keys_of_account.contains(&key.key)
        });
        other.map(|other| other.person.as_str())
    }

    fn doubt(&self, key: &FoundKey) -> Option<String> {
        let FoundKey { account, fingerprint, comment, .. } = key;
        let doubt = self.owners.doubt(&key.key, self.person).filter(|_| !self.request.excepts(fingerprint))?;
        let name = &self.person.person;
        let reason = match (doubt, self.owners.owner(&key.key)) {
            (Doubt::InAccount, Owner::Person(_)) => format!("names somebody else, but was in the account {name}"),
            (Doubt::InAccount, _) => format!("has no known owner, and was in the account {name}"),
            (Doubt::Comment, _) => "has no known owner".to_owned(),
        };
        let stays = if self.person.account.as_ref() == Some(account) {
            "may be in others"
        } else {
            &format!("logs in as {account}")
        };
        Some(format!("{comment} {reason}; it {stays}. If it is a key of {name}, give its fingerprint to `--key`"))
    }
}

/// Adds keys with their owners to the list of the report, and names the places that were not searched.
pub(super) fn list(
    cluster: &ClusterAccess,
    keys: Vec<(&NodeName, &FoundKey)>,
    owners: &KeyOwners,
    report: &mut AccessReport,
) {
    let mut rows = BTreeMap::new();
    for (node, key) in keys {
        let (owner_kind, owner) = match owners.owner(&key.key) {
            Owner::Person(name) => (OwnerKind::Person, Some(OneLine(name).to_string())),
            Owner::Muster(kind) => (kind, None),
            Owner::Unknown => (OwnerKind::Unknown, None),
        };
        let order = (owner_kind, owner.clone(), &key.comment, &key.fingerprint, &key.account);
        let row = rows.entry(order).or_insert_with(|| ListedKey {
            fingerprint: OneLine(&key.fingerprint).to_string(),
            comment: OneLine(&key.comment).to_string(),
            is_authority: key.is_authority,
            owner_kind,
            owner,
            account: OneLine(&key.account).to_string(),
            cluster: cluster.opened.name.clone(),
            nodes: Vec::new(),
        });
        if row.nodes.last() != Some(node) {
            row.nodes.push(node.clone());
        }
    }
    report.keys.extend(rows.into_values());
    cluster.add_gaps(report);
}
