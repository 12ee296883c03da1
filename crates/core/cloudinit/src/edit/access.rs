//! Finds the access that an edit gives and ends.

use std::collections::BTreeSet;

use crate::{CloudConfig, Grant, Step, StepKind, Withheld, ended_passwords, grants, losing_access, revoked};

#[derive(Debug)]
pub struct AccessChange {
    pub gained: BTreeSet<Grant>,
    /// The users whose own entries have a further group, key or sudo rule.
    pub gaining: BTreeSet<String>,
    /// What no step mentions any more, sorted by user.
    pub revoked: Vec<Grant>,
    /// The users who lose a grant, a key, a sudo rule, a primary group or their password.
    pub losing: BTreeSet<String>,
    /// What a revert must not give back. It includes the lines of files that give access.
    pub ended: Withheld,
}

impl AccessChange {
    pub fn between(old: &[Step], next: &CloudConfig) -> Self {
        let new = &next.steps;
        Self {
            gained: &grants(new) - &grants(old),
            gaining: rights(new).difference(&rights(old)).map(|(user, _)| (*user).clone()).collect(),
            revoked: revoked(old, new),
            losing: &losing_access(old, new) | &ended_passwords(old, new, next.prunes),
            ended: Withheld::between(old, new, next.prunes),
        }
    }
}

/// Each group, sudo rule and key with its user.
fn rights(steps: &[Step]) -> BTreeSet<(&String, &String)> {
    let mut rights = BTreeSet::new();
    for step in steps {
        if let StepKind::User(user) = &step.kind {
            let own = user.groups.iter().chain(&user.sudo).chain(&user.ssh_authorized_keys);
            rights.extend(own.map(|right| (&user.name, right)));
        }
    }
    rights
}
