//! Lists the accounts that have kept access which left the document, since Muster may have logged in with them.

use std::collections::BTreeSet;

use muster_api::Kept;

use crate::apply::steps::accounts::{Accounts, SHADOW_EXPIRES, today};
use crate::apply::steps::undo::Ledger;
use crate::apply::steps::{Machine, StepError};

/// The record has the names of the accounts. Later versions must be able to read it.
const KEY: &str = "spared accounts";

pub(in crate::apply) fn add(machine: &Machine, user: &str) -> Result<(), StepError> {
    let mut users = read(machine)?;
    if users.insert(user.to_owned()) { Ledger::on(machine).put_record(KEY, &users) } else { Ok(()) }
}

/// Stops listing the accounts for which this holds.
pub(in crate::apply) fn forget(machine: &Machine, is_chosen: impl Fn(&str) -> bool) -> Result<(), StepError> {
    let (chosen, others): (BTreeSet<String>, _) = read(machine)?.into_iter().partition(|user| is_chosen(user));
    if chosen.is_empty() { Ok(()) } else { Ledger::on(machine).put_record(KEY, &others) }
}

/// Those that can still log in.
pub(in crate::apply) fn kept(machine: &Machine) -> Result<Vec<Kept>, StepError> {
    let mut kept = Vec::new();
    for user in read(machine)? {
        let day = Accounts::load(machine)?.shadow.field(&user, SHADOW_EXPIRES).and_then(|day| day.parse().ok());
        if machine.directory().user(&user)?.is_some() && !day.is_some_and(|day| (1..=today()).contains(&day)) {
            let reason = format!(
                "Muster may have logged in with this account when its access left the file; \
                 `muster access end {user}` from another account ends it"
            );
            kept.push(Kept { item: item(&user), recipe: None, reason, shared_file: None });
        }
    }
    Ok(kept)
}

/// The name by which commands know it.
pub(in crate::apply) fn item(user: &str) -> String {
    format!("access:{user}")
}

fn read(machine: &Machine) -> Result<BTreeSet<String>, StepError> {
    Ok(Ledger::on(machine).record(KEY)?.unwrap_or_default())
}
