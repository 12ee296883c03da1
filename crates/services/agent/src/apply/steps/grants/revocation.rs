//! Ends one grant, and checks that it has ended.

use std::collections::BTreeSet;
use std::sync::Arc;

use muster_api::Notice;
use muster_cloudinit::{Grant, GrantKind, Item};

use super::other_sources;
use super::sudo::may_be_owner;
use super::terms::Terms;
use crate::apply::steps::account_files::is_usable;
use crate::apply::steps::accounts::{
    Accounts, NO_PASSWORD, REMOVED_DAY, SHADOW_EXPIRES, SHADOW_HASH, former_expiry_key, lock, today,
};
use crate::apply::steps::directory::{look_up, unavailable_directory};
use crate::apply::steps::kinds::users::{self, key_copies::KeyCopies};
use crate::apply::steps::undo::Ledger;
use crate::apply::steps::undo::takeover::spared;
use crate::apply::steps::{Machine, StepError, files};

/// Distributions let the members of these groups use sudo.
pub(super) const ADMINISTRATORS: [&str; 3] = ["admin", "sudo", "wheel"];

/// The end of the access that a document no longer gives.
pub(super) struct Revocation<'a> {
    machine: &'a Machine,
    /// In sorted order.
    ending: &'a [Grant],
    /// All that the node has listed before.
    known: &'a BTreeSet<Grant>,
    terms: Arc<Terms>,
}

/// Why a grant is left as it is.
enum Exemption {
    /// The run that has taken it over is reverted.
    Restored,
    /// With the text for people.
    NeededByOwner(String),
}

impl<'a> Revocation<'a> {
    pub(super) fn new(machine: &'a Machine, known: &'a BTreeSet<Grant>, ending: &'a [Grant]) -> Self {
        Self { machine, ending, known, terms: machine.terms() }
    }

    /// Returns whether the user has lost this access. If not, a warning says why.
    pub(super) async fn revoke(&self, grant: &Grant) -> Result<bool, StepError> {
        let remaining = match self.exemption(grant) {
            Some(Exemption::Restored) => return Ok(false),
            Some(Exemption::NeededByOwner(text)) => spared::add(self.machine, &grant.user).map(|()| Some(text))?,
            None => self.end(grant).await?.filter(|_| !self.expires(&grant.user)),
        };
        let Some(text) = remaining else { return Ok(true) };
        if !self.terms.is_revert() {
            self.machine.warn(text);
        }
        Ok(false)
    }

    /// Returns whether the user would lose this access, and what a plan has to say about it.
    pub(super) fn predict(&self, grant: &Grant) -> Result<(bool, Option<Notice>), StepError> {
        let (machine, user) = (self.machine, &grant.user);
        let notice = |effect: String, asks: bool| {
            Some(Notice::new(Item::User(user.clone()).to_string(), effect).interrupting_if(asks))
        };
        let remaining = match (self.exemption(grant), &grant.kind) {
            (Some(Exemption::Restored), _) => return Ok((false, None)),
            (Some(Exemption::NeededByOwner(text)), _) => return Ok((false, notice(text, false))),
            (None, GrantKind::Account) if self.is_of_host(grant) && Ledger::of(machine).is_some() => {
                return Ok((true, notice("the host had this account before the cluster; it expires".to_owned(), true)));
            }
            (None, GrantKind::Account | GrantKind::Password) => None,
            (None, _) if self.expires(user) => None,
            (None, GrantKind::Keys) => {
                // The run reports keys that cannot be read.
                let copies = KeyCopies::find(machine, user, &[]).unwrap_or_default();
                let Some(text) = copies.remaining() else { return Ok((true, None)) };
                return Ok((false, notice(text, copies.has_unexpected_remainder())));
            }
            (None, GrantKind::Sudo) => {
                return Ok((other_sources::sudo_rules(machine, user, self.known)?.is_none(), None));
            }
            (None, GrantKind::Group(group)) => other_sources::predict_membership(machine, user, group)?,
        };
        Ok((remaining.is_none(), remaining.and_then(|text| notice(text, true))))
    }

    /// The users who lose their last declared right to use sudo and have another one, each with a text for people.
    pub(super) fn remaining_sudo(&self, given: &BTreeSet<Grant>) -> Result<Vec<(String, String)>, StepError> {
        let allows_sudo = |grant: &&Grant| match &grant.kind {
            GrantKind::Group(group) => ADMINISTRATORS.contains(&group.as_str()),
            kind => *kind == GrantKind::Sudo,
        };
        let users = |grants: &BTreeSet<Grant>| -> BTreeSet<String> {
            grants.iter().filter(allows_sudo).map(|grant| grant.user.clone()).collect()
        };
        let mut remaining = Vec::new();
        // The owner needs that right.
        let matters = |user: &String| !self.expires(user) && self.terms.login_account() != Some(user);
        for user in (&users(self.known) - &users(given)).into_iter().filter(matters) {
            let text = other_sources::sudo_rules(self.machine, &user, self.known)?;
            remaining.extend(text.map(|text| (user, text)));
        }
        Ok(remaining)
    }

    /// Returns the other means by which the user still has this access, for people.
    async fn end(&self, Grant { user, kind }: &Grant) -> Result<Option<String>, StepError> {
        let machine = self.machine;
        match kind {
            GrantKind::Keys => {
                let remaining = revoke_keys(machine, user).await?;
                if remaining.is_none() && !self.expires(user) && !self.terms.is_revert() {
                    users::warn_of_other_keys(machine, user)?;
                }
                Ok(remaining)
            }
            GrantKind::Sudo => {
                if files::read(&users::sudo_file(machine, user))?.is_some() {
                    users::remove_sudo_file(machine, user)?;
                }
                other_sources::sudo_rules(machine, user, self.known)
            }
            GrantKind::Password => revoke_password(machine, user).await.map(|()| None),
            GrantKind::Account => expire(machine, user).await.map(|()| None),
            GrantKind::Group(group) => {
                {
                    let _lock = lock(machine).await?;
                    let mut accounts = Accounts::load(machine)?;
                    accounts.remove_member(group, user);
                    accounts.save()?;
                }
                Ledger::on(machine).forget_member(group, user)?;
                look_up(machine, vec![user.clone()], vec![group.clone()]).await;
                other_sources::membership(machine, user, group)
            }
        }
    }

    /// Whether the whole account ends, and all other means with it.
    fn expires(&self, user: &str) -> bool {
        let account = Grant { user: user.to_owned(), kind: GrantKind::Account };
        self.ending.binary_search(&account).is_ok() && self.exemption(&account).is_none()
    }

    fn exemption(&self, grant: &Grant) -> Option<Exemption> {
        let user = &grant.user;
        let is_of_host = self.is_of_host(grant);
        if is_of_host && self.terms.restores(grant) {
            return Some(Exemption::Restored);
        }
        let kept = match &grant.kind {
            GrantKind::Account => "can still log in".to_owned(),
            GrantKind::Group(group) if is_of_host => format!("stays in the group {group}"),
            GrantKind::Group(_) | GrantKind::Keys | GrantKind::Sudo | GrantKind::Password => return None,
        };
        let text = format!("{user} {kept}, since Muster may log in with this account");
        may_be_owner(self.machine, user).then_some(Exemption::NeededByOwner(text))
    }

    /// Whether the host had it before the cluster, and the cluster has never ended it.
    fn is_of_host(&self, Grant { user, kind }: &Grant) -> bool {
        let ledger = Ledger::on(self.machine);
        match kind {
            GrantKind::Account => {
                !ledger.has_ever_created_user(user)
                    && !matches!(ledger.record::<String>(&former_expiry_key(user)), Ok(Some(_)))
            }
            // A killed run may have ended the membership, and its record.
            GrantKind::Group(group) => {
                let has_ended =
                    Accounts::load(self.machine).is_ok_and(|accounts| !accounts.group.has_member(group, user));
                !has_ended && !ledger.has_added_member(group, user)
            }
            GrantKind::Keys | GrantKind::Sudo | GrantKind::Password => false,
        }
    }
}

/// The ledger does not get this change, so the account stays expired when the host leaves.
pub(in crate::apply) async fn expire(machine: &Machine, user: &str) -> Result<(), StepError> {
    let _lock = lock(machine).await?;
    let mut accounts = Accounts::load(machine)?;
    let former = accounts.shadow.field(user, SHADOW_EXPIRES).unwrap_or_default().to_owned();
    if former.parse::<i64>().is_ok_and(|day| (0..=today()).contains(&day)) {
        return Ok(());
    }

    let ledger = Ledger::on(machine);
    if !ledger.has_ever_created_user(user)
        && let Err(error) = ledger.put_record(&former_expiry_key(user), &former)
    {
        tracing::warn!(error = error.one_line(), "cannot record the former expiry of an account");
    }
    accounts.ensure_shadow(user);
    accounts.shadow.replace(user, SHADOW_EXPIRES, REMOVED_DAY.as_bytes());
    accounts.save()
}

/// Returns where some of the keys remain, for people.
pub(super) async fn revoke_keys(machine: &Machine, user: &str) -> Result<Option<String>, StepError> {
    look_up(machine, vec![user.to_owned()], Vec::new()).await;
    if machine.directory().user(user)?.is_some() {
        return users::revoke_keys(machine, user);
    }
    if let Some(service) = unavailable_directory(machine).await {
        let reason = format!("the directory `{service}` does not answer");
        return Err(StepError::Lookup { name: user.to_owned(), reason });
    }
    machine.warn(format!("the user {user} no longer exists; if its home does, the cluster's keys are still there"));
    Ok(None)
}

/// An account that an existing host had before gets its earlier password back, unless somebody has set another one since.
pub(super) async fn revoke_password(machine: &Machine, user: &str) -> Result<(), StepError> {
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
