//! Finds the access that an earlier cluster file gives, and a later one has ended.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use muster_api::access::Endings;
use muster_cloudinit::{AccountField, Barred, Item, Step, Withheld, ended_passwords, losing_access};
use muster_types::NodeName;

use crate::compile::OtherAddresses;
use crate::compile::{Compiled, DesiredNode};
use crate::planning::removed_rights::{files_with_removed_rights, lines};
use crate::{Engine, Prepared};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReturningAccess {
    /// A key, password, sudo rule, group, shell or expiry date of this user.
    Account(String),
    /// Lines in this file of keys, sudo rules, exports or logins.
    Rights(String),
    Certificate(String),
    /// Other settings in this file of a firewall, of sshd or of PAM.
    Restriction(String),
}

impl Engine {
    /// `prepared` is the plan for `earlier`. A node that the later file lacks has lost all access.
    pub fn returning_access(
        &self,
        earlier: &Compiled,
        later: &Compiled,
        prepared: &Prepared,
    ) -> Vec<(NodeName, ReturningAccess)> {
        // If the endings cannot be read, the plan asks about that access too.
        let ended = barred(&self.config.links.endings().unwrap_or_default());
        let mut found = Vec::new();
        for node in prepared.desired.iter().filter(|node| self.selects(&node.name)) {
            let [old, new] = [earlier, later].map(|file| {
                let rendered = prepared.edits.guess(file, &node.name);
                restricted(rendered.map(|it| it.document.steps.clone()).unwrap_or_default(), &ended)
            });
            let mut access = of_files(node, &old, &new);
            access.extend((&accounts(&old, &new) - &ended.accounts).into_iter().map(ReturningAccess::Account));

            let [old, new] = [earlier, later]
                .map(|file| file.certificates(&node.name, &[], OtherAddresses::default()).unwrap_or_default());
            let ended = old.into_iter().filter(|old| new.iter().all(|new| new.name != old.name));
            access.extend(ended.map(|certificate| ReturningAccess::Certificate(certificate.name)));
            found.extend(access.into_iter().map(|access| (node.name.clone(), access)));
        }
        found
    }
}

impl fmt::Display for ReturningAccess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Account(user) => write!(f, "{user} gets access back"),
            Self::Rights(path) => write!(f, "removed entries of {path} return"),
            Self::Certificate(name) => write!(f, "the certificate {name} is issued again"),
            Self::Restriction(path) => write!(f, "the restrictions in {path} change"),
        }
    }
}

/// The access of the people who have left, which no configuration gives back.
fn barred(endings: &Endings) -> Barred {
    let mut barred = Barred::default();
    for credentials in endings.in_force() {
        barred.accounts.extend(credentials.account.iter().filter(|account| *account != "root").cloned());
        barred.logins.extend((!credentials.spares_logins).then(|| credentials.person.clone()));
        barred.keys.extend(credentials.keys.iter().cloned());
    }
    barred
}

fn restricted(mut steps: Vec<Step>, barred: &Barred) -> Vec<Step> {
    for step in &mut steps {
        step.kind = barred.restrict(&step.kind).into_owned();
    }
    steps
}

fn accounts(earlier: &[Step], later: &[Step]) -> BTreeSet<String> {
    let mut users = &losing_access(earlier, later) | &ended_passwords(earlier, later, true);
    let effects = earlier.iter().flat_map(Step::effects);
    let before: BTreeMap<Item, _> = effects.map(|effect| (effect.item, effect.value)).collect();
    for effect in later.iter().flat_map(Step::effects) {
        let Item::Setting { user, field } = &effect.item else { continue };
        let value = effect.value.as_ref().map_or("", |value| value.expose().as_str());
        let restricts = match field {
            AccountField::Shell => value.ends_with("/nologin") || value.ends_with("/false"),
            field => *field == AccountField::Expiredate,
        };
        let has_account = before.contains_key(&Item::User(user.clone()));
        if restricts && has_account && before.get(&effect.item) != Some(&effect.value) {
            users.insert(user.clone());
        }
    }
    users
}

fn of_files(node: &DesiredNode, earlier: &[Step], later: &[Step]) -> Vec<ReturningAccess> {
    let removed = files_with_removed_rights(earlier, later);
    let ended = Withheld::between(earlier, later, true);
    let ended = ended.subjects();
    let later = lines(later);
    let mut found = Vec::new();
    for (path, old) in lines(earlier) {
        let item = Item::File(path.clone());
        let new = later.get(path);
        let restricts = item.removal_opens_access() || node.recipes.access.iter().any(|it| it.files.contains(path));
        if removed.contains(path) || ended.contains(path.as_str()) {
            found.push(ReturningAccess::Rights(path.clone()));
        } else if restricts && new.is_some_and(|new| *new != old) {
            found.push(ReturningAccess::Restriction(path.clone()));
        }
    }
    found
}
