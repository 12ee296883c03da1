//! Marks a cluster whose nodes may have a newer configuration than a restored state. It is left alone until the user
//! has applied its current file.

use muster_api::{Condition, HealthState};
use muster_app::code::ErrorCode;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_store::Documents;
use muster_types::ResourceKind;
use serde::{Deserialize, Serialize};

use crate::context::Context;

/// Next to the keys.
const NAME: &str = "outdated";
const CAUSE: &str =
    "the nodes may have been changed after this state was copied, so none is repaired, scaled or replaced";
const REMEDY: &str = "review `muster plan` with the current cluster file, then run `muster up`";

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Outdated {
    /// Not all nodes could be asked.
    Possibly,
    Certainly,
}

pub(crate) fn set(pki: &Documents, outdated: Option<Outdated>) -> Result<(), Failure> {
    match outdated {
        Some(outdated) => {
            pki.put_json(NAME, &outdated)?;
            super::backlog::mark_restored(pki)?;
        }
        None if is_set(pki)? => pki.remove(NAME)?,
        None => {}
    }
    Ok(())
}

pub(crate) fn warn(pki: &Documents, context: &Context) -> Result<(), Failure> {
    if is_set(pki)? {
        context.reporter.warning(CAUSE);
        context.reporter.hint(REMEDY);
    }
    Ok(())
}

/// Called when the user has applied the current file.
pub fn clear(pki: &Documents) -> Result<(), Failure> {
    set(pki, None)
}

/// A mark that cannot be parsed counts as the stricter one.
pub(crate) fn get(pki: &Documents) -> Result<Option<Outdated>, Failure> {
    Ok(pki.get(NAME)?.map(|mark| pki.parse(&mark).unwrap_or(Outdated::Certainly)))
}

pub(crate) fn failure() -> Failure {
    Failure::new(CAUSE, REMEDY, ExitStatus::FAILED).because(ErrorCode::OutdatedState)
}

pub fn is_set(pki: &Documents) -> Result<bool, Failure> {
    Ok(pki.contains(NAME)?)
}

pub(crate) fn refuse(pki: &Documents) -> Result<(), Failure> {
    if is_set(pki)? { Err(failure()) } else { Ok(()) }
}

pub(crate) fn condition(pki: &Documents) -> Result<Option<Condition>, Failure> {
    let warning = || Condition::new(ResourceKind::File, "applied", HealthState::Warning, CAUSE).with_remedy(REMEDY);
    Ok(is_set(pki)?.then(warning))
}
