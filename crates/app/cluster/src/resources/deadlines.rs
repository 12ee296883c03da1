//! Announces the ends of CAs, of the certificates of operators and of the cluster, and unfinished rotations.

use muster_api::{Condition, HealthState};
use muster_app::error::Failure;
use muster_pki::{Authority, OPERATOR_DAYS};
use muster_server::Operator;
use muster_store::{ClusterRecord, Expiry};
use muster_types::{ResourceKind, SignedDuration, Timestamp};

use crate::context::Context;
use crate::resources::expiry::check;
use crate::store::controller_dir::ControllerDir;

const CA_NOTICE: SignedDuration = SignedDuration::from_hours(366 * 24);
const OPERATOR_NOTICE: SignedDuration = SignedDuration::from_hours(30 * 24);
/// The removal of a cluster is announced when only this fraction of its time is left.
const EXPIRY_NOTICE_DIVISOR: i32 = 10;

pub(crate) fn of_cluster_ca(authority: Option<&Authority>, now: Timestamp) -> Condition {
    match authority {
        Some(authority) if let Some(rotation) = authority.rotation() => {
            let cause = "the rotation of the cluster's keys is not finished, so the old ones may still work";
            let option = if rotation.is_after_theft { " --stolen" } else { "" };
            Condition::new(ResourceKind::Certificate, "ca", HealthState::Warning, cause)
                .with_remedy(format!("run `muster access rotate{option}`"))
        }
        Some(authority) => certificate("ca", authority.not_after(), CA_NOTICE, now),
        None => {
            Condition::new(ResourceKind::Certificate, "ca", HealthState::Failed, "the keys of the cluster are missing")
                .with_remedy("restore them with `muster state restore BACKUP`")
        }
    }
}

/// The certificates of the controller that need attention. They concern each of its clusters.
pub(crate) fn of_controller(context: &Context, now: Timestamp) -> Vec<Condition> {
    let read = || -> Result<Vec<Condition>, Failure> {
        let place = ControllerDir::of(&context.paths);
        let unfinished = place.is_theft_open()?.then(|| {
            let cause = "the procedure after a theft is not finished";
            Condition::new(ResourceKind::Certificate, "theft", HealthState::Warning, cause)
                .with_remedy("run `muster access rotate --stolen`")
        });
        let operators = place.operators().all().map_err(anyhow::Error::from)?;
        let operators = operators.iter().filter_map(|operator| of_operator(operator, now));
        Ok(unfinished.into_iter().chain(operators).filter(Condition::needs_attention).collect())
    };
    read().unwrap_or_else(|failure| {
        vec![Condition::new(ResourceKind::Certificate, "controller-ca", HealthState::Warning, failure.message())]
    })
}

/// `None` for an operator with a token, whose end is the one that the user has chosen.
pub fn of_operator(operator: &Operator, now: Timestamp) -> Option<Condition> {
    let Operator { name, role, created_at, .. } = operator;
    (operator.shows() == "certificate").then(|| {
        let end = *created_at + SignedDuration::from_hours(OPERATOR_DAYS * 24);
        certificate(&format!("operator-{name}"), end, OPERATOR_NOTICE, now).with_remedy(format!(
            "issue a new one: `muster operator rm {name}`, then `muster operator add {name} --role {role} --certificate`"
        ))
    })
}

fn certificate(name: &str, end: Timestamp, notice: SignedDuration, now: Timestamp) -> Condition {
    let state = if end.duration_since(now) > notice { HealthState::Healthy } else { HealthState::Warning };
    let cause = format!("it {} on {}", if end > now { "expires" } else { "expired" }, end.strftime("%Y-%m-%d"));
    Condition::new(ResourceKind::Certificate, name, state, cause).with_deadline(Some(end))
}

/// `used_at`: the last use of the cluster, if it is known.
pub fn of_expiry(cluster: &ClusterRecord, used_at: Option<Timestamp>, context: &Context) -> Option<Condition> {
    let condition = expiry(cluster.name.as_str(), cluster.term?, used_at, Timestamp::now());
    if check::has_stopped(cluster, context) {
        let cause = "the cluster has expired, but stays because it has protected data; the machines that Muster has created are stopped".to_owned();
        let remedy = format!("run `muster start {0}` to use it again, or `muster down {0}` to delete it", cluster.name);
        return Some(Condition { state: HealthState::Warning, cause, remedy, deadline: None, ..condition });
    }
    let Some(problem) = check::problem(cluster, context) else { return Some(condition) };
    let is_over = condition.deadline.is_some_and(|end| end < Timestamp::now());
    let state = if is_over { HealthState::Failed } else { HealthState::Warning };
    let cause = format!("the cluster cannot be removed automatically: {problem}");
    Some(Condition { state, cause, remedy: check::REMEDY.to_owned(), ..condition })
}

fn expiry(cluster: &str, term: Expiry, used_at: Option<Timestamp>, now: Timestamp) -> Condition {
    let idle = used_at.zip(term.idle_ms).and_then(|(used_at, idle_ms)| {
        Some((used_at.checked_add(std::time::Duration::from_millis(idle_ms)).ok()?, used_at))
    });
    let Some((end, start)) = term.ends_at.map(|end| (end, term.wanted_at)).into_iter().chain(idle).min() else {
        return Condition::new(
            ResourceKind::Expiry,
            cluster,
            HealthState::Healthy,
            "the cluster expires when it is idle",
        );
    };
    let is_near = end.duration_since(now) < end.duration_since(start) / EXPIRY_NOTICE_DIVISOR;
    let cause = format!(
        "the cluster expires at {}, which removes it unless it has protected data",
        end.strftime("%Y-%m-%d %H:%M UTC")
    );
    Condition::new(
        ResourceKind::Expiry,
        cluster,
        if is_near { HealthState::Warning } else { HealthState::Healthy },
        cause,
    )
    .with_remedy(format!("to keep it longer, run `muster extend {cluster} 8h`"))
    .with_deadline(Some(end))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_hours(hours: i64) -> Timestamp {
        Timestamp::now() + SignedDuration::from_hours(hours)
    }

    #[test]
    fn the_end_of_a_ca_is_announced_a_year_ahead() {
        let authority =
            Authority::open_or_create(&muster_store::Documents::in_memory(), &"demo".parse().unwrap()).unwrap();
        let after = |days: i64| of_cluster_ca(Some(&authority), in_hours(days * 24)).needs_attention();
        assert_eq!([400, 3650 - 367, 3650 - 365].map(after), [false, false, true]);
    }

    #[test]
    fn the_end_of_an_operators_certificate_is_announced_a_month_ahead() {
        let after = |shows: &str, days: i64| {
            let operator = serde_json::json!({ "name": "laptop", "role": "read", "created_at": in_hours(0), "shows": { shows: "" } });
            of_operator(&serde_json::from_value(operator).unwrap(), in_hours(days * 24))
                .map(|found| found.needs_attention())
        };
        assert_eq!([334, 336, 400].map(|days| after("certificate", days)), [Some(false), Some(true), Some(true)]);
        assert_eq!(after("token", 400), None);
    }

    #[test]
    fn the_earlier_end_of_a_cluster_is_announced() {
        let term = Expiry {
            wanted_at: in_hours(0),
            ends_at: Some(in_hours(100)),
            idle_ms: Some(20 * 3_600_000),
            ..Expiry::default()
        };
        let warns = |used: i64, now: i64| expiry("demo", term, Some(in_hours(used)), in_hours(now)).needs_attention();
        assert_eq!([warns(0, 17), warns(0, 19), warns(89, 89), warns(91, 91)], [false, true, false, true]);
    }
}
