//! Checks that units do their work, together with the instances for which they stand.

use std::collections::BTreeSet;
use std::time::Duration;

use muster_api::check_text::one_line;
use muster_api::{Check, CheckKind};
use muster_program::Systemctl;

use crate::apply::steps::systemd::{PROPERTIES, Status};

/// All checks wait for this question.
const ALL_UNITS_LONGEST: Duration = Duration::from_secs(1);
const ONE_UNIT_LONGEST: Duration = Duration::from_secs(30);

/// The units among these checks that work, by one question for all. The others need an attempt of their own.
pub(super) async fn working<'a>(checks: &'a [Check], resting: &BTreeSet<String>) -> Vec<&'a str> {
    let names: Vec<&str> = checks
        .iter()
        .filter_map(|check| if let CheckKind::Unit { name } = &check.kind { Some(name.as_str()) } else { None })
        .collect();
    let faults = faults(&names, resting, ALL_UNITS_LONGEST).await.unwrap_or_default();
    names.into_iter().zip(faults).filter(|(_, fault)| fault.is_none()).map(|(name, _)| name).collect()
}

/// The unit or its first part that does not work, if any. The error says why that is unknown.
pub(super) async fn fault(name: &str, resting: &BTreeSet<String>) -> Result<Option<Status>, String> {
    Ok(faults(&[name], resting, ONE_UNIT_LONGEST).await?.pop().flatten())
}

async fn faults(names: &[&str], resting: &BTreeSet<String>, limit: Duration) -> Result<Vec<Option<Status>>, String> {
    let units = show(names, limit).await?;
    let parts: Vec<&str> = units.iter().flat_map(|unit| &unit.live.parts).map(String::as_str).collect();
    let parts = show(&parts, limit).await?;

    let fault = |unit: &Status| {
        let own_parts = parts.iter().filter(|part| unit.live.parts.contains(&part.id));
        std::iter::once(unit).chain(own_parts).find(|status| !status.works(resting)).cloned()
    };
    Ok(units.iter().map(fault).collect())
}

/// One status for each name, in their order.
async fn show(names: &[&str], limit: Duration) -> Result<Vec<Status>, String> {
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let arguments = [&["show", PROPERTIES, "--"], names].concat();
    let output = Systemctl::default().within(limit).call(&arguments).await;
    let all = Status::parse_all(&output.map_err(|error| one_line(&error.to_string()))?);
    if all.len() == names.len() { Ok(all) } else { Err("systemd does not describe the unit".to_owned()) }
}
