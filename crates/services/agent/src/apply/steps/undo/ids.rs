//! Keeps the home of a created account that somebody has deleted from getting another owner.

use std::os::unix::fs::MetadataExt as _;

use muster_cloudinit::User;

use super::change::Change;
use super::ledger::Ledger;
use crate::apply::steps::StepError;
use crate::apply::steps::accounts::{Accounts, NUMBERS, lock};
use crate::apply::steps::context::Machine;

/// For an account that somebody has deleted: returns the id of its home's owner if no other account has it, and creates the
/// account's own group with the id that the home has.
pub(in crate::apply::steps) async fn reclaim_ids(machine: &Machine, user: &User) -> Result<Option<u32>, StepError> {
    let mut homes = user.home.clone().into_iter().chain([format!("/home/{}", user.name)]);
    let home = homes.find_map(|home| fs_err::symlink_metadata(machine.inside(&home)).ok());
    let recorded = Ledger::on(machine).get(&Change::UserIds(user.name.clone(), [0; 2]).key())?;
    let [uid, gid] = match (home, recorded) {
        (Some(home), _) => [home.uid(), home.gid()],
        // An earlier home may still exist, and may become its home again.
        (None, Some(Change::UserIds(_, ids))) => ids,
        (None, _) => return Ok(None),
    };
    let _lock = lock(machine).await?;
    let mut accounts = Accounts::load(machine)?;
    if uid == 0 || accounts.passwd.numbers().contains(&uid) {
        return Ok(None);
    }

    let needs_group = user.user_group && user.primary_group.is_none() && !accounts.has_group(&user.name);
    if needs_group && gid != 0 && !accounts.group.numbers().contains(&gid) {
        accounts.add_group_with(&user.name, gid);
        accounts.save()?;
    }
    Ok(Some(uid))
}

impl Ledger<'_> {
    fn highest_ids(&self) -> Result<Option<[u32; 2]>, StepError> {
        Ok(if let Some(Change::HighestIds(ids)) = self.get(&Change::HighestIds([0; 2]).key())? {
            Some(ids)
        } else {
            None
        })
    }

    /// After a user was created.
    pub(crate) fn record_ids(&self, name: &str) -> Result<(), StepError> {
        let user = self.machine.directory().known_user(name)?;
        self.put(Change::UserIds(name.to_owned(), [user.uid, user.gid]))?;
        let is_highest = NUMBERS.contains(&user.uid) && self.highest_ids()?.is_none_or(|[uid, _]| uid <= user.uid);
        if is_highest { self.put(Change::HighestIds([user.uid, user.gid])) } else { Ok(()) }
    }

    /// The id for a new user or group, if the system's tools would take that of a deleted one: they take the highest plus one.
    pub(crate) fn id_above_deleted(&self) -> Result<Option<u32>, StepError> {
        let Some([uid, gid]) = self.highest_ids()? else { return Ok(None) };
        let accounts = Accounts::load(self.machine)?;
        if accounts.passwd.has_number(uid) {
            return Ok(None);
        }
        let taken = accounts.passwd.numbers().into_iter().chain(accounts.group.numbers()).chain([uid, gid]);
        Ok(taken.filter(|id| NUMBERS.contains(id)).max().map(|highest| highest + 1))
    }
}
