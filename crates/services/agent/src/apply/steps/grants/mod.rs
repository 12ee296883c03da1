//! Stores the access that documents have given to users, and revokes what the current one no longer mentions.
//!
//! The list has a line for each grant, which is written before the access is given and removed after it has ended. Plans read it.
//! A damaged list is rebuilt from the node's document.

mod other_sources;
pub(super) mod revocation;
pub(super) mod sudo;
pub(super) mod terms;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use muster_api::Notice;
use muster_cloudinit::{Grant, GrantKind, Item, Step, StepKind, grants, keys_of, managed_grants};

use self::revocation::{ADMINISTRATORS, Revocation, revoke_keys, revoke_password};
use super::accounts::{Accounts, NUMBERS, PASSWD_UID};
use super::context::Machine;
use super::directory::look_up;
use super::kinds::users;
use super::undo::takeover::spared;
use super::undo::{Ledger, takeover};
use super::{StepError, grant_list};
use crate::node::records::{self, DamagedRecords, Loss};

/// The list of a node.
pub(crate) struct Grants<'a> {
    pub(crate) machine: &'a Machine,
    pub(crate) path: &'a Path,
    pub(crate) document: &'a dyn StoredDocument,
}

/// The document that a node has, from which a lost list is rebuilt.
pub(crate) trait StoredDocument: Sync {
    fn given_access(&self) -> BTreeSet<Grant>;

    /// Whether it has succeeded, so that the access of all earlier documents has ended.
    fn has_succeeded(&self) -> bool;
}

impl Grants<'_> {
    /// Before these steps run.
    pub(crate) fn add(&self, steps: &[Step]) -> Result<(), StepError> {
        let (known, given) = (self.read()?, given_by(self.machine, steps));
        if given.is_subset(&known) {
            return Ok(());
        }
        spared::forget(self.machine, |user| given.difference(&known).any(|grant| grant.user == user))?;
        self.write(&(&known | &given))
    }

    /// What a plan says about the accounts and memberships of these steps that an existing host has already.
    pub(in crate::apply) fn takeovers(&self, steps: &[Step]) -> Result<Vec<Notice>, StepError> {
        let new = &given_by(self.machine, steps) - &self.read()?;
        let Some(ledger) = Ledger::of(self.machine).filter(|_| !new.is_empty()) else { return Ok(Vec::new()) };
        let accounts = Accounts::load(self.machine)?;
        let mut found: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for Grant { user, kind } in new.into_iter().rev() {
            let what = match kind {
                GrantKind::Account if is_local_person(&accounts, &user) && !ledger.has_ever_created_user(&user) => {
                    "the account".to_owned()
                }
                GrantKind::Group(group) if accounts.group.has_member(&group, &user) => {
                    format!("the membership in {group}")
                }
                _ => continue,
            };
            found.entry(user).or_default().push(what);
        }
        Ok(found.into_iter().map(|(user, parts)| takeover::notice(&Item::User(user), &parts.join(", "))).collect())
    }

    /// The access that these steps would end, and what a plan has to say about that and about what stays.
    pub(in crate::apply) fn predict(&self, steps: &[Step]) -> Result<(Vec<Grant>, Vec<Notice>), StepError> {
        let (known, ending) = (self.read()?, self.ending(steps)?);
        let revocation = Revocation::new(self.machine, &known, &ending);
        let (mut ended, mut notices) = (Vec::new(), Vec::new());
        for (user, effect) in revocation.remaining_sudo(&grants(steps)).unwrap_or_default() {
            notices.push(Notice::new(Item::User(user).to_string(), effect).interrupting_if(true));
        }
        for grant in &ending {
            // The run reports what cannot be looked up.
            let (ends, notice) = revocation.predict(grant).unwrap_or((true, None));
            ended.extend(ends.then(|| grant.clone()));
            notices.extend(notice);
        }
        Ok((ended, notices))
    }

    pub(in crate::apply) fn holders(&self) -> Result<BTreeSet<String>, StepError> {
        Ok(self.read()?.into_iter().map(|grant| grant.user).collect())
    }

    pub(in crate::apply) fn holders_of_keys(&self) -> Result<Vec<String>, StepError> {
        Ok(self.read()?.into_iter().filter(|grant| grant.kind == GrantKind::Keys).map(|grant| grant.user).collect())
    }

    /// What `revoke_others` would end, in sorted order.
    pub(in crate::apply) fn ending(&self, steps: &[Step]) -> Result<Vec<Grant>, StepError> {
        let (given, managed) = (grants(steps), managed_grants(steps));
        let mut ending = Vec::from_iter(self.read()?);
        ending.retain(|grant| !given.contains(grant) && !managed.contains(grant));
        if ending.iter().any(|grant| grant.kind == GrantKind::Account) {
            let accounts = Accounts::load(self.machine)?;
            ending.retain(|grant| grant.kind != GrantKind::Account || is_local_person(&accounts, &grant.user));
        }
        Ok(ending)
    }

    /// After these steps have run. Returns what has ended; what cannot be revoked stays in the list, and does not stop the rest.
    pub(in crate::apply) async fn revoke_others(
        &self,
        steps: &[Step],
        spared: &[String],
    ) -> Result<Vec<Grant>, StepError> {
        let (known, given) = (self.read()?, given_by(self.machine, steps));
        let (mut kept, mut ended, mut failure) = (BTreeSet::new(), Vec::new(), None);
        let ending = self.ending(steps)?;
        let revocation = Revocation::new(self.machine, &known, &ending);
        for grant in known.iter().cloned() {
            if spared.contains(&grant.user) {
                kept.insert(grant);
                continue;
            }
            if ending.binary_search(&grant).is_err() {
                // Steps remove keys and sudo rules that they no longer list, but not a password.
                kept.extend((given.contains(&grant) || grant.kind == GrantKind::Password).then_some(grant));
                continue;
            }
            match revocation.revoke(&grant).await {
                Ok(has_ended) => ended.extend(has_ended.then_some(grant)),
                Err(error) => {
                    let Grant { user, kind } = grant.clone();
                    failure.get_or_insert(StepError::Revoke { user, kind, reason: error.one_line() });
                    kept.insert(grant);
                }
            }
        }
        if kept != known {
            let remaining = revocation.remaining_sudo(&given).unwrap_or_default();
            for (_, text) in remaining.into_iter().filter(|_| !self.machine.terms().is_revert()) {
                self.machine.warn(text);
            }
            self.write(&kept)?;
        }
        failure.map_or(Ok(ended), Err)
    }

    /// Whether the owner of a host might log in as this user: it can become root, or is not the cluster's.
    pub(in crate::apply) fn may_administer(&self, user: &str, steps: &[Step]) -> Result<bool, StepError> {
        let is_privileged = |group: &str| ADMINISTRATORS.contains(&group);
        let has_right = self.read()?.iter().filter(|grant| grant.user == user).any(|grant| match &grant.kind {
            GrantKind::Group(group) => is_privileged(group),
            kind => *kind == GrantKind::Sudo,
        });
        let has_group = steps.iter().any(|step| {
            matches!(&step.kind, StepKind::User(it) if it.name == user && it.primary_group.as_deref().is_some_and(is_privileged))
        });
        Ok(has_right || has_group || !Ledger::on(self.machine).has_created_user(user))
    }

    /// Ends the single keys of a user that these steps lack, unless they may be the `needed` one.
    pub(in crate::apply) async fn restrict_keys(
        &self,
        user: &str,
        steps: &[Step],
        needed: Option<&str>,
    ) -> Result<(), StepError> {
        look_up(self.machine, vec![user.to_owned()], Vec::new()).await;
        if self.machine.directory().user(user)?.is_none() {
            return revoke_keys(self.machine, user).await.map(drop);
        }
        let wanted = keys_of(steps, user).cloned();
        users::restrict_keys(self.machine, user, &wanted.collect::<Vec<_>>(), needed)
    }

    /// Ends the single sudo rules of a user that these steps lack.
    pub(in crate::apply) fn restrict_sudo(&self, user: &str, steps: &[Step]) -> Result<(), StepError> {
        steps.iter().try_for_each(|step| match &step.kind {
            StepKind::User(wanted) if wanted.name == user => users::restrict_sudo(self.machine, wanted),
            _ => Ok(()),
        })
    }

    /// The accounts that expire when the host leaves its cluster. It must be asked while they still have their rights.
    pub(in crate::apply) fn leaving_accounts(&self) -> Result<Vec<String>, StepError> {
        let ledger = Ledger::on(self.machine);
        let accounts = self.ending(&[])?.into_iter().filter(|grant| grant.kind == GrantKind::Account);
        let created = accounts.map(|grant| grant.user).filter(|user| ledger.has_ever_created_user(user));
        Ok(created.filter(|user| !sudo::may_be_owner(self.machine, user)).collect())
    }

    pub(in crate::apply) async fn end_password(&self, user: &str) -> Result<(), StepError> {
        revoke_password(self.machine, user).await
    }

    pub(crate) fn read(&self) -> Result<BTreeSet<Grant>, StepError> {
        let read = || match records::read_or_repair(self.path, grant_list::parse, |damaged| self.repair(damaged))? {
            Some(list) => Ok(list),
            // The list is written before the first step that gives access.
            None if self.document.has_succeeded() => self.rebuild(BTreeSet::new()),
            None => Ok(BTreeSet::new()),
        };
        read().map_err(StepError::read(self.path))
    }

    fn repair(&self, damaged: &[u8]) -> io::Result<Option<BTreeSet<Grant>>> {
        tracing::warn!(record = %self.path.display(), "rebuilding a damaged record");
        if !self.document.has_succeeded() {
            DamagedRecords::beside(self.path).keep_copy(self.path, damaged, Loss::Access)?;
        }
        self.rebuild(grant_list::whole_lines(damaged)).map(Some)
    }

    fn rebuild(&self, mut list: BTreeSet<Grant>) -> io::Result<BTreeSet<Grant>> {
        list.extend(self.document.given_access());
        if !list.is_empty() || self.path.exists() {
            self.write(&list).map_err(io::Error::other)?;
        }
        Ok(list)
    }

    fn write(&self, grants: &BTreeSet<Grant>) -> Result<(), StepError> {
        let text = grant_list::text(grants);
        muster_stdx::write_atomic(self.path, text.as_bytes(), 0o600).map_err(StepError::write(self.path))
    }
}

/// What the steps give on this node. An account that the machine had before is the cluster's unless its step says otherwise.
pub(crate) fn given_by(machine: &Machine, steps: &[Step]) -> BTreeSet<Grant> {
    let is_foreign = |name: &str| {
        !Ledger::on(machine).has_ever_created_user(name)
            && Accounts::load(machine).is_ok_and(|accounts| accounts.passwd.row(name).is_some())
    };
    let mut given = grants(steps);
    for step in steps {
        if let StepKind::User(user) = &step.kind
            && !user.expires_on_removal
            && is_foreign(&user.name)
        {
            given.remove(&Grant { user: user.name.clone(), kind: GrantKind::Account });
        }
    }
    given
}

/// Neither a system account, nor one of a directory.
fn is_local_person(accounts: &Accounts, name: &str) -> bool {
    let uid = accounts.passwd.field(name, PASSWD_UID).and_then(|uid| uid.parse::<u32>().ok());
    uid.is_some_and(|uid| uid >= *NUMBERS.start())
}
