//! Marks a cluster whose nodes may have a newer configuration than a restored state. It is left alone until the user
//! has applied its current file.

use muster_api::{Condition, HealthState};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_engine::Extent;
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
        Some(outdated) => pki.put_json(NAME, &outdated)?,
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

/// Only `up` may change the cluster. `start` has to work for a stopped one, whose nodes cannot be asked.
pub(crate) fn check_run(extent: Extent, only_starts: bool, pki: &Documents, context: &Context) -> Result<(), Failure> {
    match extent {
        Extent::Everything => Ok(()),
        _ if only_starts && pki.json(NAME)? != Some(Outdated::Certainly) => warn(pki, context),
        _ => refuse(pki),
    }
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
