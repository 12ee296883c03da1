//! Replaces the keys of a restored state whose hosts have got later ones.

use muster_app::error::Failure;
use muster_pki::{Authority, is_trusted};

use super::survey::Survey;
use super::takeover::trusted_by;
use crate::context::Context;
use crate::open::Opened;
use crate::rotation::forget_guests;
use crate::state::unrecovered::Unrecovered;

/// Whether a host with this tag trusts no key that the state has ever had. One that has only missed a rotation trusts a former
/// key, and counts only while a takeover is unfinished.
pub(super) fn are_refused(survey: &Survey, opened: &Opened, tag: Option<&String>) -> Result<bool, Failure> {
    let (Some(authority), Some(tag)) = (&opened.authority, tag) else { return Ok(false) };
    let mut keys = authority.with_each_key()?;
    if Unrecovered::read(&opened.pki)?.is_under_way {
        keys.truncate(1);
    }
    let own = survey.claimed.iter().filter(|host| host.owner_tag() == Some(tag));
    Ok(own.filter_map(trusted_by).any(|trusted| !keys.iter().any(|key| is_trusted(key.ca_der(), &trusted))))
}

/// The hosts never get the keys of the backup again: these were retired, perhaps because they were stolen.
pub(super) fn replace(opened: &Opened, context: &Context) -> Result<(), Failure> {
    let authority = Authority::open_or_create(&context.pki(&opened.name), &opened.name)?;
    let missed_by = std::collections::BTreeMap::new();
    // That also holds for the new key of a rotation that was open.
    authority.finish_rotation(&missed_by)?;
    authority.begin_rotation(true)?;
    authority.switch_keys()?;
    authority.store_gossip_keys(&[Authority::new_gossip_key()?])?;
    authority.finish_rotation(&missed_by)?;
    forget_guests(opened)
}
