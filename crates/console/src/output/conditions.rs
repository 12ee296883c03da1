//! Prints the health of resources.

use muster_api::{Condition, HealthState};
use muster_app::units::age;
use muster_types::{ResourceKind, fold_names};

use super::printer::{Printer, Tone, one_line};
use super::table::table;

/// The name of a state, in its colour.
pub fn state(printer: &Printer, state: HealthState) -> String {
    let tone = match state {
        HealthState::Healthy => Tone::Good,
        HealthState::Inactive => Tone::Quiet,
        HealthState::Changing | HealthState::Warning | HealthState::Unknown => Tone::Busy,
        HealthState::Failed => Tone::Bad,
    };
    printer.data_tone(state.as_str(), tone)
}

/// Prints a table, and the remedies of those that need attention.
pub fn print(printer: &Printer, conditions: &[Condition]) {
    let sets = fold_machines(conditions);
    let rows = sets.iter().map(|(name, condition)| {
        let since = condition.since.map(age).unwrap_or_default();
        [one_line(name), state(printer, condition.state), since, one_line(&condition.cause)]
    });
    printer.line(&table(printer, &["RESOURCE", "HEALTH", "SINCE", "WHY"], rows));
    for (_, condition) in
        sets.iter().filter(|(_, condition)| condition.needs_attention() && !condition.remedy.is_empty())
    {
        printer.hint(&format!("{}: {}", one_line(&condition.resource()), condition.remedy));
    }
}

/// Lists a fault that several machines have once, as `disk/root@web-[1-3]`, with the condition of the first.
fn fold_machines(conditions: &[Condition]) -> Vec<(String, &Condition)> {
    let mut sets: Vec<(&Condition, &str, Vec<&str>)> = Vec::new();
    for condition in conditions {
        let is_of_machine = matches!(condition.kind, ResourceKind::Disk | ResourceKind::Host);
        let Some((name, node)) = condition.name.rsplit_once('@').filter(|_| is_of_machine) else {
            sets.push((condition, "", Vec::new()));
            continue;
        };
        let fault = (name, condition.state, &condition.cause);
        match sets.iter_mut().find(|(first, name, _)| (*name, first.state, &first.cause) == fault) {
            Some((_, _, nodes)) => nodes.push(node),
            None => sets.push((condition, name, vec![node])),
        }
    }
    let named = sets.into_iter().map(|(first, name, nodes)| {
        (
            if nodes.is_empty() { first.resource() } else { format!("{}/{name}@{}", first.kind, fold_names(nodes)) },
            first,
        )
    });
    named.collect()
}
