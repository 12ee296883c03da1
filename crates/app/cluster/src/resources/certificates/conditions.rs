//! Derives the conditions of named CAs, and of their certificates on nodes.

use std::collections::BTreeSet;

use futures_util::{StreamExt as _, stream};
use muster_api::{Condition, HealthState, StatusDocument};
use muster_app::error::Failure;
use muster_engine::AgentLinks as _;
use muster_engine::certificates::{CertificateError, Need, Observed};
use muster_pki::named::NamedCa;
use muster_stdx::chain;
use muster_types::{NodeName, Phase, ResourceKind, SignedDuration, Timestamp};

use super::renewal::AT_ONCE;
use crate::open::Opened;

/// The end of a CA is announced this long before, or after two thirds of a short life.
const CA_NOTICE: SignedDuration = SignedDuration::from_hours(366 * 24);
/// For the end of a certificate or list of a CA above.
const CHAIN_NOTICE: SignedDuration = SignedDuration::from_hours(7 * 24);
/// How long a rotation may stay open after the new key has begun to sign.
const ROTATION_MAX: SignedDuration = SignedDuration::from_hours(30 * 24);
const REMEDY: &str = "run `muster up`; `muster serve` keeps certificates current by itself";

/// The conditions are named `NAME@NODE`, and `authority-NAME`.
pub(super) async fn conditions(status: &StatusDocument, opened: &Opened) -> Vec<Condition> {
    Box::pin(ask(status, opened)).await.unwrap_or_else(|failure| {
        vec![Condition::new(ResourceKind::Certificate, "*", HealthState::Unknown, failure.message())]
    })
}

async fn ask(status: &StatusDocument, opened: &Opened) -> Result<Vec<Condition>, Failure> {
    let declared = opened.certificates.all()?;
    if declared.is_empty() {
        return Ok(Vec::new());
    }
    let (links, now, mut asking) = (opened.links()?, Timestamp::now(), Vec::new());
    for node in &status.nodes {
        let Some(declared) = declared.get(&node.name) else { continue };
        let address = node.addresses.first().and_then(|address| address.parse().ok()).filter(|_| node.agent.is_some());
        let link = address.map(|address| links.node(&node.name, address));
        asking.push(async move {
            let (state, cause) = match (node.phase, link) {
                (Phase::Stopped, _) => (HealthState::Inactive, "its node is stopped".to_owned()),
                (Phase::Ready | Phase::Failed | Phase::Draining, None) => {
                    (HealthState::Unknown, "its node does not answer".to_owned())
                }
                (Phase::Ready | Phase::Failed | Phase::Draining, Some(link)) => {
                    match opened.certificates.observe(&*link, &declared.definitions).await {
                        Ok(all) => return all.iter().map(|found| of_certificate(&node.name, found, now)).collect(),
                        // This is no outage: the node answers, and `up` upgrades its agent.
                        Err(CertificateError::Link(error)) if error.is_other_protocol() => {
                            (HealthState::Warning, format!("it cannot be checked: {error}"))
                        }
                        Err(error) => (HealthState::Unknown, chain(&error)),
                    }
                }
                (phase, _) => (HealthState::Changing, format!("its node is {phase}")),
            };
            let condition =
                |name| Condition::new(ResourceKind::Certificate, format!("{name}@{}", node.name), state, &cause);
            declared.definitions.iter().map(|definition| condition(&definition.name)).collect::<Vec<_>>()
        });
    }
    let mut conditions: Vec<Condition> = stream::iter(asking).buffered(AT_ONCE).concat().await;
    let names: BTreeSet<&String> = declared.values().flat_map(|it| &it.definitions).map(|it| &it.ca).collect();
    for name in names {
        conditions.push(of_ca(&opened.certificates.ca(name)?, now));
    }
    Ok(conditions)
}

fn of_certificate(node: &NodeName, Observed { definition, record, need }: &Observed, now: Timestamp) -> Condition {
    let end = record.as_ref().map(|record| record.not_after);
    let state = match need {
        _ if end.is_some_and(|end| end <= now) => HealthState::Failed,
        None => HealthState::Healthy,
        Some(Need::Missing) => HealthState::Failed,
        Some(_) => HealthState::Warning,
    };
    let cause = match (need, end) {
        (Some(need), _) => need.describe().to_owned(),
        (None, Some(end)) => ending(end, now),
        (None, None) => format!("the node trusts the CA {}", definition.ca),
    };
    Condition::new(ResourceKind::Certificate, format!("{}@{node}", definition.name), state, cause)
        .with_remedy(REMEDY)
        .with_deadline(end)
}

pub fn of_ca(ca: &NamedCa, now: Timestamp) -> Condition {
    let key = ca.newest();
    let name = format!("authority-{}", ca.name());
    if let Err(error) = ca.require_newest() {
        return Condition::new(ResourceKind::Certificate, name, HealthState::Failed, error.to_string())
            .with_remedy(error.hint());
    }
    let is_unfinished = ca.trusted().count() > 1 && now.duration_since(key.signs_from) > ROTATION_MAX;
    let unfinished = is_unfinished.then(|| {
        (
            "its old key is still trusted".to_owned(),
            format!("finish the rotation: `muster ca rotate {} --finish`", ca.name()),
        )
    });
    if let Some((cause, remedy)) = chain_problem(ca, now + CHAIN_NOTICE).or(unfinished).filter(|_| key.not_after > now)
    {
        return Condition::new(ResourceKind::Certificate, name, HealthState::Warning, cause)
            .with_remedy(remedy)
            .with_deadline(Some(key.not_after));
    }

    let state = match key.not_after.duration_since(now) {
        left if left <= SignedDuration::ZERO => HealthState::Failed,
        left if left < CA_NOTICE.min(key.not_after.duration_since(key.signs_from) / 3) => HealthState::Warning,
        _ => HealthState::Healthy,
    };
    Condition::new(ResourceKind::Certificate, name, state, ending(key.not_after, now))
        .with_remedy(format!("give it a new key: `muster ca rotate {}`", ca.name()))
        .with_deadline(Some(key.not_after))
}

/// Why clients refuse the certificates of an intermediate CA at this time, and the remedy.
pub fn chain_problem(ca: &NamedCa, time: Timestamp) -> Option<(String, String)> {
    let problem = ca.trusted().find_map(|key| key.chain_problem(time))?;
    let who = if problem.is_about_lists { "servers that check all lists, such as nginx," } else { "clients" };
    let cause = format!("{}; {who} then refuse all certificates of {}", problem.cause, ca.name());
    Some((cause, format!("add the current file: `muster ca import {} {} FILE`", ca.name(), problem.option)))
}

fn ending(end: Timestamp, now: Timestamp) -> String {
    format!("it {} on {}", if end > now { "expires" } else { "expired" }, end.strftime("%Y-%m-%d"))
}

#[cfg(test)]
mod tests {
    use muster_pki::named::NewCa;

    use super::*;

    #[test]
    fn the_end_of_a_named_ca_is_announced_a_year_ahead() {
        let days = |days: i64| SignedDuration::from_hours(24 * days);
        let ca = muster_pki::named::Authorities::new(&muster_store::Documents::in_memory())
            .create("lab", &NewCa::default())
            .unwrap();
        let states = [3650 - 367, 3650 - 365, 3651].map(|after| of_ca(&ca, Timestamp::now() + days(after)).state);
        assert_eq!(states, [HealthState::Healthy, HealthState::Warning, HealthState::Failed]);
    }
}
