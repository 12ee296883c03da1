//! Decides whose each SSH key is; see `docs/decisions/0126-owners-of-keys.md`. Pure.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::access::{Credentials, FoundKey};

use super::report::OwnerKind;

/// What all nodes and the state say about the keys. Names of people are in lower case, and keys in base64.
#[derive(Default)]
pub(super) struct KeyOwners {
    /// The names that a comment can mean.
    pub(super) people: BTreeSet<String>,
    /// Accounts of the system, such as root, which every machine has.
    pub(super) not_people: BTreeSet<String>,
    /// Muster's own keys.
    own: BTreeMap<String, OwnerKind>,
    /// The keys that have ended with a person.
    ended: BTreeMap<String, String>,
    keys: BTreeMap<String, Key>,
    /// Some nodes have not listed their keys.
    pub(super) is_incomplete: bool,
}

#[derive(Default)]
struct Key {
    fingerprint: String,
    comments: BTreeSet<String>,
    /// The users in its comments.
    names: BTreeSet<String>,
    accounts: BTreeSet<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Owner<'a> {
    Person(&'a str),
    Muster(OwnerKind),
    Unknown,
}

/// Why a key that is not known to be a person's may be theirs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Doubt {
    InAccount,
    Comment,
}

impl KeyOwners {
    pub(super) fn add_found(&mut self, found: &FoundKey) {
        let key = self.keys.entry(found.key.clone()).or_default();
        key.fingerprint.clone_from(&found.fingerprint);
        key.accounts.insert(found.account.clone());
        key.comments.insert(found.comment.to_lowercase());
        // Others log in with the certificates of a CA, whoever has made it.
        key.names.extend((!found.is_authority).then(|| found.named_user().to_lowercase()));
    }

    /// `line` is one of `authorized_keys`.
    pub(super) fn add_own(&mut self, line: &str, kind: OwnerKind) {
        let key = line.split_whitespace().find(|word| word.starts_with("AAAA"));
        self.own.extend(key.map(|key| (key.to_owned(), kind)));
    }

    pub(super) fn add_ended(&mut self, person: &Credentials) {
        self.people.insert(person.person.clone());
        self.ended.extend(person.keys.iter().map(|key| (key.clone(), person.person.clone())));
    }

    /// Each key that a node has, with its fingerprint.
    pub(super) fn all(&self) -> impl Iterator<Item = (&String, &String)> {
        self.keys.iter().map(|(key, found)| (key, &found.fingerprint))
    }

    /// A key is a person's if its comments name exactly that person. The account that it is in proves nothing.
    pub(super) fn owner(&self, key: &str) -> Owner<'_> {
        if let Some(kind) = self.own.get(key) {
            return Owner::Muster(*kind);
        }
        if let Some(person) = self.ended.get(key) {
            return Owner::Person(person);
        }
        let names = self.keys.get(key).into_iter().flat_map(|key| &key.names);
        let mut people = names.filter(|name| self.people.contains(*name) && !self.not_people.contains(*name));
        match (people.next(), people.next()) {
            (Some(person), None) => Owner::Person(person),
            _ => Owner::Unknown,
        }
    }

    pub(super) fn is_in_account(&self, key: &str, person: &Credentials) -> bool {
        self.keys.get(key).zip(person.account.as_ref()).is_some_and(|(key, account)| key.accounts.contains(account))
    }

    /// Set for a key that stays in other accounts, or may do so, although something ties it to the person.
    pub(super) fn doubt(&self, key: &str, person: &Credentials) -> Option<Doubt> {
        let found = self.keys.get(key)?;
        let is_elsewhere = found.accounts.iter().any(|account| person.account.as_ref() != Some(account));
        if person.keys.contains(key) || !is_elsewhere && !self.is_incomplete {
            return None;
        }
        let is_in_account = person.keys_of_account.contains(key) || self.is_in_account(key, person);
        match self.owner(key) {
            Owner::Person(_) | Owner::Unknown if is_in_account => Some(Doubt::InAccount),
            Owner::Unknown if found.comments.iter().any(|comment| mentions(comment, &person.person)) => {
                Some(Doubt::Comment)
            }
            Owner::Person(_) | Owner::Muster(_) | Owner::Unknown => None,
        }
    }
}

/// Whether the name is in the comment, and not just as a part of a longer word.
fn mentions(comment: &str, name: &str) -> bool {
    comment.match_indices(name).any(|(at, _)| {
        !comment[..at].ends_with(char::is_alphabetic) && !comment[at + name.len()..].starts_with(char::is_alphabetic)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn owners(lines: &[(&str, &str, &str)]) -> KeyOwners {
        let mut owners = KeyOwners::default();
        owners.people.extend(["alice", "bob", "root"].map(str::to_owned));
        owners.not_people.insert("root".to_owned());
        for &(key, account, comment) in lines {
            let [key, account, comment] = [key, account, comment].map(str::to_owned);
            let is_authority = key == "ca";
            owners.add_found(&FoundKey { account, fingerprint: key.clone(), key, comment, is_authority });
        }
        owners
    }

    #[test]
    fn only_comments_that_name_one_person_exactly_decide() {
        let mut owners = owners(&[
            ("own", "alice", "Alice@desk"),
            ("own", "root", ""),
            ("device", "root", "alice-laptop"),
            ("longer", "root", "alicent@desk"),
            ("nas", "alice", "root@nas"),
            ("nas", "root", "root@nas"),
            ("colleague", "alice", "bob@desk"),
            ("colleague", "root", "bob@desk"),
            ("both", "root", "bob@desk"),
            ("both", "git", "alice@desk"),
            ("ca", "root", "alice@desk"),
            ("private", "alice", ""),
            ("AAAAcontroller", "alice", "alice@desk"),
            ("AAAAcontroller", "root", "alice@desk"),
        ]);
        owners.add_own("ssh-ed25519 AAAAcontroller muster-controller@admin", OwnerKind::Controller);
        let name = "alice".to_owned();
        let keys = ["own".to_owned()].into();
        let alice = Credentials { person: name.clone(), account: Some(name), keys, ..Credentials::default() };
        for (key, owner, doubt) in [
            ("own", Owner::Person("alice"), None),
            ("device", Owner::Unknown, Some(Doubt::Comment)),
            ("longer", Owner::Unknown, None),
            ("nas", Owner::Unknown, Some(Doubt::InAccount)),
            ("colleague", Owner::Person("bob"), Some(Doubt::InAccount)),
            ("both", Owner::Unknown, Some(Doubt::Comment)),
            ("ca", Owner::Unknown, Some(Doubt::Comment)),
            ("private", Owner::Unknown, None),
            ("AAAAcontroller", Owner::Muster(OwnerKind::Controller), None),
        ] {
            assert_eq!((owners.owner(key), owners.doubt(key, &alice)), (owner, doubt), "{key}");
        }

        owners.is_incomplete = true;
        assert_eq!(owners.doubt("private", &alice), Some(Doubt::InAccount));
    }
}
