//! Stores the access that documents have given to users, and revokes what the current one no longer mentions.
//!
//! The list has a line for each grant, which is written before the access is given and removed after it has ended. Plans read it.
//! A damaged list is rebuilt from the node's document.

pub(super) mod sudo;

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use muster_api::OwnerLogin;
use muster_cloudinit::{Grant, GrantKind, Step, StepKind, grants, keys_of, managed_grants};

use self::sudo::may_use_sudo;
use super::account_files::is_usable;
use super::accounts::{
    Accounts, NO_PASSWORD, NUMBERS, PASSWD_UID, REMOVED_DAY, SHADOW_EXPIRES, SHADOW_HASH, lock, today,
};
use super::context::Machine;
use super::directory::{look_up, unavailable_directory};
use super::kinds::users;
use super::undo::Ledger;
use super::{StepError, files, grant_list};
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
    /// Before these steps run. A membership that somebody else has given is not the cluster's.
    pub(crate) fn add(&self, steps: &[Step]) -> Result<(), StepError> {
        let (mut known, given) = (self.read()?, given_by(self.machine, steps));
        if given.is_subset(&known) {
            return Ok(());
        }
        let (accounts, ledger) = (Accounts::load(self.machine)?, Ledger::of(self.machine));
        known.extend(given.into_iter().filter(|Grant { user, kind }| match kind {
            GrantKind::Group(group) if accounts.group.has_member(group, user) => {
                ledger.as_ref().is_some_and(|ledger| ledger.has_added_member(group, user))
            }
            _ => true,
        }));
        self.write(&known)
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
        login: &OwnerLogin,
    ) -> Result<Vec<Grant>, StepError> {
        let (known, given) = (self.read()?, grants(steps));
        let (mut kept, mut ended, mut failure) = (BTreeSet::new(), Vec::new(), None);
        let ending = self.ending(steps)?;
        let revocation = Revocation { machine: self.machine, steps, ending: &ending, login };
        for grant in known.iter().cloned() {
            if spared.contains(&grant.user) {
                kept.insert(grant);
            } else if ending.binary_search(&grant).is_err() {
                // Steps remove keys and sudo rules that they no longer list, but not a password.
                kept.extend((given.contains(&grant) || grant.kind == GrantKind::Password).then_some(grant));
            } else if let Err(error) = revocation.revoke(&grant).await {
                let Grant { user, kind } = grant.clone();
                failure.get_or_insert(StepError::Revoke { user, kind, reason: error.one_line() });
                kept.insert(grant);
            } else {
                ended.push(grant);
            }
        }
        if kept != known {
            self.write(&kept)?;
        }
        failure.map_or(Ok(ended), Err)
    }

    /// Whether the owner of a host might log in as this user: it can become root, or is not the cluster's.
    pub(in crate::apply) fn may_administer(&self, user: &str, steps: &[Step]) -> Result<bool, StepError> {
        let is_privileged = |group: &str| ["admin", "sudo", "wheel"].contains(&group);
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
            return revoke_keys(self.machine, user).await;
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
    pub(in crate::apply) fn leaving_accounts(&self, login: &OwnerLogin) -> Result<Vec<String>, StepError> {
        let revocation = Revocation { machine: self.machine, steps: &[], ending: &[], login };
        let accounts = self.ending(&[])?.into_iter().filter(|grant| grant.kind == GrantKind::Account);
        Ok(accounts.map(|grant| grant.user).filter(|user| revocation.exemption(user).is_none()).collect())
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
        list.extend(possibly_given(self.machine, self.document.given_access()).map_err(io::Error::other)?);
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

/// Leaves out the memberships that an existing host had before, from the grants of a document that has been applied.
pub(crate) fn possibly_given(machine: &Machine, mut grants: BTreeSet<Grant>) -> Result<BTreeSet<Grant>, StepError> {
    let Some(ledger) = Ledger::of(machine).filter(|_| !grants.is_empty()) else { return Ok(grants) };
    let accounts = Accounts::load(machine)?;
    grants.retain(|Grant { user, kind }| match kind {
        GrantKind::Group(group) if accounts.group.has_member(group, user) => ledger.has_added_member(group, user),
        _ => true,
    });
    Ok(grants)
}

/// What the steps give on this node. An account that the machine had before is the cluster's only if its step says so.
pub(crate) fn given_by(machine: &Machine, steps: &[Step]) -> BTreeSet<Grant> {
    let (ledger, accounts) = (Ledger::on(machine), Accounts::load(machine));
    let is_foreign = |name: &str| {
        !ledger.has_ever_created_user(name)
            && accounts.as_ref().is_ok_and(|accounts| accounts.passwd.row(name).is_some())
    };
    let mut given = grants(steps);
    let claimed: BTreeSet<&String> = claimed_accounts(steps).collect();
    given.retain(|Grant { user, kind }| *kind != GrantKind::Account || !is_foreign(user) || claimed.contains(user));
    given
}

fn claimed_accounts(steps: &[Step]) -> impl Iterator<Item = &String> {
    steps.iter().filter_map(|step| match &step.kind {
        StepKind::User(user) if user.expires_on_removal => Some(&user.name),
        _ => None,
    })
}

/// Neither a system account, nor one of a directory.
fn is_local_person(accounts: &Accounts, name: &str) -> bool {
    let uid = accounts.passwd.field(name, PASSWD_UID).and_then(|uid| uid.parse::<u32>().ok());
    uid.is_some_and(|uid| uid >= *NUMBERS.start())
}

/// The end of the access that these steps no longer give.
struct Revocation<'a> {
    machine: &'a Machine,
    steps: &'a [Step],
    ending: &'a [Grant],
    login: &'a OwnerLogin,
}

impl Revocation<'_> {
    async fn revoke(&self, Grant { user, kind }: &Grant) -> Result<(), StepError> {
        let machine = self.machine;
        match kind {
            GrantKind::Keys => {
                revoke_keys(machine, user).await?;
                let expires =
                    self.ending.binary_search(&Grant { user: user.clone(), kind: GrantKind::Account }).is_ok();
                if expires { Ok(()) } else { users::warn_of_other_keys(machine, user) }
            }
            GrantKind::Sudo if files::read(&users::sudo_file(machine, user))?.is_none() => Ok(()),
            GrantKind::Sudo => users::remove_sudo_file(machine, user),
            GrantKind::Password => revoke_password(machine, user).await,
            GrantKind::Account => match self.exemption(user) {
                Some(exemption) => {
                    machine.warn(format!("{user} can still log in, since {exemption}"));
                    Ok(())
                }
                None => expire(machine, user).await,
            },
            GrantKind::Group(group) => {
                let _lock = lock(machine).await?;
                let mut accounts = Accounts::load(machine)?;
                accounts.remove_member(group, user);
                accounts.save()?;
                Ledger::on(machine).forget_member(group, user)
            }
        }
    }

    /// Why an account that has left does not expire.
    fn exemption(&self, user: &str) -> Option<&'static str> {
        let may_be_owner = match self.login {
            OwnerLogin::None => false,
            OwnerLogin::Account { name, .. } => name == user,
            OwnerLogin::Unknown => may_use_sudo(self.machine, user),
        };
        let is_foreign = Ledger::of(self.machine).is_some_and(|ledger| !ledger.has_ever_created_user(user));
        if may_be_owner {
            Some("the account may use sudo, and Muster may log in with it")
        } else if is_foreign && claimed_accounts(self.steps).next().is_none() {
            Some("the host had the account before, and the cluster has no users there any more")
        } else {
            None
        }
    }
}

pub(in crate::apply) async fn expire(machine: &Machine, user: &str) -> Result<(), StepError> {
    let _lock = lock(machine).await?;
    let mut accounts = Accounts::load(machine)?;
    let day = accounts.shadow.field(user, SHADOW_EXPIRES).and_then(|day| day.parse::<i64>().ok());
    if day.is_none_or(|day| day < 0 || day > today()) {
        accounts.ensure_shadow(user);
        accounts.shadow.set(user, SHADOW_EXPIRES, REMOVED_DAY);
    }
    accounts.save()
}

async fn revoke_keys(machine: &Machine, user: &str) -> Result<(), StepError> {
    look_up(machine, vec![user.to_owned()], Vec::new()).await;
    if machine.directory().user(user)?.is_some() {
        return users::revoke_keys(machine, user);
    }
    if let Some(service) = unavailable_directory(machine).await {
        let reason = format!("the directory `{service}` does not answer");
        return Err(StepError::Lookup { name: user.to_owned(), reason });
    }
    machine.warn(format!("the user {user} no longer exists; if its home does, the cluster's keys are still there"));
    Ok(())
}

/// An account that an existing host had before gets its earlier password back, unless somebody has set another one since.
async fn revoke_password(machine: &Machine, user: &str) -> Result<(), StepError> {
    let _lock = lock(machine).await?;
    let mut accounts = Accounts::load(machine)?;
    if !accounts.shadow.bytes(user, SHADOW_HASH).is_some_and(is_usable) {
        return Ok(());
    }
    if let Some(ledger) = Ledger::of(machine).filter(|ledger| !ledger.has_created_user(user)) {
        return ledger.undo_password(user);
    }
    accounts.shadow.replace(user, SHADOW_HASH, NO_PASSWORD);
    accounts.end_forced_change(user);
    accounts.save()
}
