//! Records the ids of local accounts, and gives them back on a host that has been reinstalled.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use muster_cloudinit::{Step, StepKind, User};
use muster_types::shell::quote;
use muster_types::{DataIdentity, FormerUser, PlaceIdentity};

use super::place::{self, Place};
use crate::apply::steps::account_files::Table;
use crate::apply::steps::accounts::{Accounts, PASSWD_GID, PASSWD_HOME, PASSWD_SHELL, SYSTEM_NUMBERS};
use crate::apply::steps::kinds::users::{ensure_group, ensure_user};
use crate::apply::steps::{Context, Machine, StepError};

/// Distributions fix the ids below these.
const RECORDED: RangeInclusive<u32> = 100..=65_533;
/// The field of the id, in passwd and in group.
const ID: usize = 2;

/// The ids that files of the data belong to.
#[derive(Default)]
pub(super) struct Owners {
    users: BTreeSet<u32>,
    groups: BTreeSet<u32>,
}

/// An account that cannot get its former id.
pub(super) struct Conflict {
    pub(super) text: String,
    pub(super) owns_files: bool,
}

/// What gives accounts their former ids.
#[derive(Default)]
pub(super) struct Restoration {
    groups: BTreeMap<String, Option<u32>>,
    users: Vec<User>,
    pub(super) conflicts: Vec<Conflict>,
}

/// The local accounts, without places.
pub(super) fn current(machine: &Machine) -> Result<DataIdentity, StepError> {
    let Accounts { passwd, group, .. } = Accounts::load(machine)?;
    let named = |table: &Table| -> BTreeMap<String, u32> {
        table.numbers().range(RECORDED).map(|id| (table.name_of(*id), *id)).collect()
    };
    let users = named(&passwd).into_iter().filter_map(|(name, uid)| {
        let user = FormerUser {
            uid,
            group: group.name_of(passwd.field(&name, PASSWD_GID)?.parse().ok()?),
            home: passwd.field(&name, PASSWD_HOME)?.to_owned(),
            shell: passwd.field(&name, PASSWD_SHELL)?.to_owned(),
        };
        Some((name, user))
    });
    Ok(DataIdentity { users: users.collect(), groups: named(&group), ..DataIdentity::default() })
}

impl Owners {
    /// Looks at the upper levels of the places that are not on the system disk. Blocks; `None` if a disk does not answer.
    pub(super) fn find(machine: &Machine, places: &[Place]) -> Option<Self> {
        let mut owners = Self::default();
        for place in places.iter().filter(|place| PlaceIdentity::has_own_mount(&place.examine(machine).identity)) {
            // Level by level, so that one large folder hides no other.
            let commands = format!(
                "for depth in 0 1 2 3 4; do timeout 15 find -H {} -xdev -mindepth $depth -maxdepth $depth \
                 -printf '%U %G\\n' | head -n 100000; done | sort -u",
                quote(&place.path)
            );
            for (user, group) in place::run(machine, &commands)?.lines().filter_map(|line| line.split_once(' ')) {
                owners.users.extend(user.parse::<u32>());
                owners.groups.extend(group.parse::<u32>());
            }
        }
        Some(owners)
    }
}

impl Restoration {
    /// Covers the accounts of the document, and the system accounts and groups that own data, which packages would create
    /// with other ids. Other people are not Muster's to create.
    pub(super) fn plan(
        machine: &Machine,
        former: &DataIdentity,
        owners: &Owners,
        steps: &[Step],
    ) -> Result<Self, StepError> {
        let Accounts { passwd, group, .. } = Accounts::load(machine)?;
        let mut declared = BTreeMap::new();
        let mut groups = BTreeSet::new();
        for step in steps {
            if let StepKind::User(user) = &step.kind {
                declared.insert(&user.name, user);
                groups.extend(user.groups.iter().chain(&user.primary_group));
            } else if let StepKind::Group(group) = &step.kind {
                groups.insert(&group.name);
            }
        }

        let mut plan = Self::default();
        for (name, user) in &former.users {
            let owns_files = owners.users.contains(&user.uid);
            let system = SYSTEM_NUMBERS.contains(&user.uid);
            let is_wanted =
                declared.get(name).map_or(owns_files && system, |it| it.uid.is_none_or(|uid| uid == user.uid));
            if let Some(text) = conflict(&passwd, "uid", name, user.uid) {
                plan.conflicts.extend((is_wanted || owns_files).then_some(Conflict { text, owns_files }));
            } else if is_wanted && passwd.row(name).is_none() {
                groups.insert(&user.group);
                plan.users.push(User {
                    name: name.clone(),
                    uid: Some(user.uid),
                    primary_group: Some(user.group.clone()),
                    home: Some(user.home.clone()),
                    shell: Some(user.shell.clone()),
                    system,
                    ..User::default()
                });
            }
        }
        for (name, gid) in &former.groups {
            let owns_files = owners.groups.contains(gid);
            let is_wanted = groups.contains(name) || owns_files && SYSTEM_NUMBERS.contains(gid);
            let text = conflict(&group, "gid", name, *gid).filter(|_| is_wanted || owns_files);
            plan.groups.extend(is_wanted.then(|| (name.clone(), text.is_none().then_some(*gid))));
            plan.conflicts.extend(text.map(|text| Conflict { text, owns_files }));
        }
        Ok(plan)
    }

    pub(super) async fn apply(&self, context: &mut Context<'_>) -> Result<(), StepError> {
        // A group that gets a new id must not take that of a later one.
        let (former, new): (Vec<_>, Vec<_>) = self.groups.iter().partition(|(_, gid)| gid.is_some());
        for (name, gid) in former.into_iter().chain(new) {
            ensure_group(name, *gid, context).await?;
        }
        for user in &self.users {
            ensure_user(user, context).await?;
        }
        Ok(())
    }
}

fn conflict(table: &Table, kind: &str, name: &str, id: u32) -> Option<String> {
    match table.field(name, ID) {
        Some(now) if now == id.to_string() => None,
        _ if table.numbers().contains(&id) => {
            Some(format!("{name} had the {kind} {id}, which now belongs to {}", table.name_of(id)))
        }
        now => now.map(|now| format!("{name} had the {kind} {id}, and now has {now}")),
    }
}
