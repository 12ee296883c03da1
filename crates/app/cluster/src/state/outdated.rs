//! Marks a cluster whose nodes may have a newer configuration than a restored state. Nothing applies the state's copy of the file
//! unasked until a plan has been approved.

use muster_api::{Condition, HealthState};
use muster_console::error::Failure;
use muster_console::exit::ExitStatus;
use muster_store::Documents;
use muster_types::ResourceKind;

/// Next to the keys.
const NAME: &str = "outdated";
pub(crate) const CAUSE: &str =
    "the nodes may have been changed after this state was copied, so none is started or repaired";
pub(crate) const REMEDY: &str = "review `muster plan` with the current cluster file, then run `muster up`";

pub(crate) fn set(pki: &Documents, is_outdated: bool) -> Result<(), Failure> {
    if is_set(pki)? == is_outdated {
        return Ok(());
    }
    Ok(if is_outdated { pki.put_json(NAME, &true) } else { pki.remove(NAME) }?)
}

pub fn is_set(pki: &Documents) -> Result<bool, Failure> {
    Ok(pki.contains(NAME)?)
}

pub(crate) fn refuse(pki: &Documents) -> Result<(), Failure> {
    if is_set(pki)? { Err(Failure::new(CAUSE, REMEDY, ExitStatus::FAILED)) } else { Ok(()) }
}

pub(crate) fn condition(pki: &Documents) -> Result<Option<Condition>, Failure> {
    let warning = || Condition::new(ResourceKind::File, "applied", HealthState::Warning, CAUSE).with_remedy(REMEDY);
    Ok(is_set(pki)?.then(warning))
}
