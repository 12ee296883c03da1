//! Prints the result of a run, as text or as a document.

use std::collections::BTreeSet;

use muster_app::error::Failure;
use muster_app::outcome::{RunEnd, RunResult};
use muster_app::units::duration;
use muster_engine::{Exit, NodeOperation, NodeOutcome, Outcome, StoppedRollout};
use muster_plan::Verb;
use muster_types::{NodeName, Phase, fold, fold_names};

use crate::output::events::tone;
use crate::output::printer::{Tone, one_line, with_head};
use crate::output::table::table;
use crate::output::{Format, Printer, UNFOLDED_NODES_MAX};

/// Maximum number of log lines to show for a failed node; `muster logs` shows all.
const LOG_LINES_MAX: usize = 10;

/// Prints the result of every node, then errors and hints.
pub fn summary(end: &RunEnd, printer: &Printer) -> Result<(), Failure> {
    let outcome = &end.outcome;
    match printer.format {
        Format::JsonLines => return Ok(()),
        Format::Json => return printer.json(&RunResult::new(end)),
        Format::Text => accounts(outcome, printer),
    }
    if let Some(rollout) = &outcome.rollout {
        stopped_rollout(end, rollout, printer);
        return Ok(());
    }
    let removed = if outcome.removed.is_empty() { String::new() } else { format!(", {}", removed(outcome, printer)) };
    let (ready, total) = (outcome.ready(), outcome.total());
    let mark = if outcome.exit == Exit::Done { Tone::Good } else { Tone::Bad };
    let text =
        format!("{}: {ready} of {total} ready{removed}, in {}", outcome.cluster, duration(outcome.took.as_millis()));
    printer.note(&printer.tone(&text, mark));
    if let Some(words) = touched(outcome, printer) {
        printer.note(&words);
    }
    if outcome.exit == Exit::Done && outcome.counts().created == total + outcome.untouched && total > 0 {
        let (node, cluster) = (&outcome.nodes[0].name, &outcome.cluster);
        printer.hint(&format!(
            "`muster exec '*' -- COMMAND` runs a command on all nodes, `muster shell {node}` opens a shell, `muster down {cluster}` removes the cluster"
        ));
    }
    if outcome.exit != Exit::Done {
        printer.hint("run the same command again to continue; nodes that are ready are not changed");
    }
    Ok(())
}

/// `2 removed, 1 released`: existing hosts are released.
pub fn removed(outcome: &Outcome, printer: &Printer) -> String {
    let released = outcome.removed.iter().filter(|node| printer.is_on_host(node)).count();
    match (outcome.removed.len() - released, released) {
        (removed, 0) => format!("{removed} removed"),
        (0, released) => format!("{released} released"),
        (removed, released) => format!("{removed} removed, {released} released"),
    }
}

fn stopped_rollout(end: &RunEnd, rollout: &StoppedRollout, printer: &Printer) {
    let version = end.applied_version.filter(|version| version.number != version.current);
    let subject = version.map_or_else(|| "the change".to_owned(), |version| format!("version {}", version.number));
    let mut parts = vec![format!("{subject} was not applied")];
    match rollout.unchanged.iter().filter(|node| **node != rollout.failed).count() {
        0 => {}
        1 => parts.push("1 other node was not changed".to_owned()),
        count => parts.push(format!("{count} other nodes were not changed")),
    }
    if !rollout.not_restored.is_empty() {
        parts.push(format!("not restored: {}", fold_names(rollout.not_restored.keys().map(NodeName::as_str))));
    }
    if !end.outcome.removed.is_empty() {
        parts.push(format!("removed: {}", fold(&end.outcome.removed)));
    }

    printer.note(&printer.tone(&parts.join("; "), Tone::Bad));
    if let Some(version) = version {
        printer.hint(&format!("`muster history {}` shows the edit; correct it, and run `muster up`", version.number));
    }
}

/// The same for an operation on nodes.
pub(crate) fn operation_summary(end: &RunEnd, operation: NodeOperation, printer: &Printer) -> Result<(), Failure> {
    let outcome = &end.outcome;
    match printer.format {
        Format::JsonLines => return Ok(()),
        Format::Json => return printer.json(&RunResult::new(end)),
        // These nodes are still waiting for their work to end.
        Format::Text if matches!(operation, NodeOperation::RebootWhenIdle | NodeOperation::UpdateWhenIdle) => {
            accounts_with(outcome, Phase::Draining.as_str(), printer);
        }
        Format::Text => accounts(outcome, printer),
    }
    let word = match operation {
        NodeOperation::Drain => "drained",
        NodeOperation::Resume => "back in service",
        NodeOperation::Stop => "stopped",
        NodeOperation::Reboot => "rebooted",
        NodeOperation::Upgrade => "upgraded",
        NodeOperation::Update => "updated",
        NodeOperation::RebootWhenIdle => "will reboot when idle",
        NodeOperation::UpdateWhenIdle => "will update when idle",
    };
    let done = outcome.nodes.iter().filter(|node| node.phase == operation.aim() && node.verb != Verb::Keep).count();
    let tone = if outcome.exit == Exit::Done { Tone::Good } else { Tone::Bad };
    let took = duration(outcome.took.as_millis());
    let text = format!("{}: {done} of {} {word}, in {took}", outcome.cluster, outcome.total());
    printer.note(&printer.tone(&text, tone));
    if outcome.untouched > 0 {
        printer.note(&format!("changed {} of {} nodes", outcome.total(), outcome.total() + outcome.untouched));
    }
    Ok(())
}

/// Prints a line for each node, then warnings and errors.
pub fn accounts(outcome: &Outcome, printer: &Printer) {
    accounts_with(outcome, "drained", printer);
}

/// `draining`: the word for the nodes that end the run in that phase.
fn accounts_with(outcome: &Outcome, draining: &str, printer: &Printer) {
    let word =
        |phase: Phase| printer.data_tone(if phase == Phase::Draining { draining } else { phase.as_str() }, tone(phase));
    let is_large = outcome.nodes.len() > UNFOLDED_NODES_MAX;
    if is_large {
        let rows = alike(&outcome.nodes, |node| (node.phase, &node.reason)).into_iter().map(|same| {
            let longest = same.iter().map(|node| node.took).max().unwrap_or_default();
            vec![names(&same), word(same[0].phase), duration(longest.as_millis()), same[0].reason.clone()]
        });
        printer.line(&table(printer, &["NODES", "PHASE", "TOOK", "WHY"], rows));
    } else if !outcome.nodes.is_empty() {
        let address = |node: &NodeOutcome| node.addresses.first().map(ToString::to_string).unwrap_or_default();
        let host = |node: &NodeOutcome| printer.other_host(&node.name).filter(|host| *host != address(node));
        let shows_hosts = outcome.nodes.iter().any(|node| host(node).is_some());
        let rows = outcome.nodes.iter().map(|node| {
            let mut row = vec![node.name.to_string(), word(node.phase), address(node)];
            row.extend(shows_hosts.then(|| host(node).unwrap_or_default()));
            row.extend([duration(node.took.as_millis()), node.reason.clone()]);
            row
        });
        let mut titles = vec!["NODE", "PHASE", "ADDRESS", "HOST", "TOOK", "WHY"];
        titles.retain(|title| shows_hosts || *title != "HOST");
        printer.line(&table(printer, &titles, rows));
    }
    // Repeats the warnings, which may have scrolled away, or may not be in the file that the result goes to.
    for warning in folded_warnings(outcome) {
        printer.line(&format!("{} {}", printer.data_tone("warning:", Tone::Bad), one_line(&warning)));
    }
    let own = |node: &NodeOutcome| (!is_large).then(|| node.name.clone());
    for same in alike(&outcome.nodes, |node| (node.phase, &node.step, &node.reason, own(node))) {
        if same[0].phase == Phase::Failed {
            failed(&same, printer);
        }
    }
    for leftover in &outcome.leftovers {
        printer.note(&format!("{} {}", printer.tone("not removed:", Tone::Bad), one_line(leftover)));
    }
}

/// The items with equal keys, in the order in which the keys first appear.
fn alike<'a, T, K: PartialEq>(items: &'a [T], key: impl Fn(&'a T) -> K) -> Vec<Vec<&'a T>> {
    let mut groups: Vec<Vec<&T>> = Vec::new();
    for item in items {
        match groups.iter_mut().find(|group| key(group[0]) == key(item)) {
            Some(group) => group.push(item),
            None => groups.push(vec![item]),
        }
    }
    groups
}

fn names(nodes: &[&NodeOutcome]) -> String {
    fold_names(nodes.iter().map(|node| node.name.as_str()))
}

/// The warning of a node begins with its name.
fn folded_warnings(outcome: &Outcome) -> Vec<String> {
    let is_node = |name: &str| outcome.nodes.iter().any(|node| node.name.as_str() == name);
    let parts = outcome.warnings.iter().map(|warning| match warning.split_once(": ") {
        Some((node, text)) if is_node(node) => (Some(node), text),
        _ => (None, warning.as_str()),
    });
    let parts: Vec<(Option<&str>, &str)> = parts.collect();
    let line = |same: Vec<&(Option<&str>, &str)>| match same[0] {
        (Some(_), text) => format!("{}: {text}", fold_names(same.iter().filter_map(|(node, _)| *node))),
        (None, text) => (*text).to_owned(),
    };
    alike(&parts, |(node, text)| (node.is_some(), *text)).into_iter().map(line).collect()
}

/// `changed 3 of 7 nodes: 2 new; 1 configured: its configuration refers to web-3, which is new`
fn touched(outcome: &Outcome, printer: &Printer) -> Option<String> {
    let counts = outcome.counts();
    let all = outcome.total() + outcome.removed.len() + outcome.untouched;
    if counts.touched() == 0 || counts.touched() == counts.created && counts.created == all {
        return None;
    }
    let released = outcome.removed.iter().filter(|node| printer.is_on_host(node)).count().min(counts.removed);
    let parts = [
        (counts.created, "new"),
        (counts.started, "started"),
        (counts.replaced, "replaced"),
        (counts.removed - released, "removed"),
        (released, "released"),
        (counts.taken_back, "created and removed again"),
        (counts.failed, "failed"),
        (counts.configured, "configured"),
    ];
    let mut words: Vec<String> =
        parts.iter().filter(|(count, _)| *count > 0).map(|(count, what)| format!("{count} {what}")).collect();
    let configured = |node: &&NodeOutcome| node.verb == Verb::Configure && node.phase == Phase::Ready;
    let reasons: BTreeSet<&str> = outcome.nodes.iter().filter(configured).map(|node| node.why.as_str()).collect();
    if let (Some(last), Some(reason)) = (words.last_mut(), reasons.first()) {
        let more = if reasons.len() > 1 { format!(", and {} more reasons", reasons.len() - 1) } else { String::new() };
        *last = format!("{last}: {reason}{more}");
    }
    Some(format!("changed {} of {all} nodes: {}", counts.touched(), words.join("; ")))
}

/// Shows the log of the first of these nodes.
fn failed(same: &[&NodeOutcome], printer: &Printer) {
    let node = same[0];
    let step = node.step.as_ref().map(|step| format!(", {step}")).unwrap_or_default();
    printer.note(&format!(
        "\n{} {}{step}: {}",
        printer.tone("failed:", Tone::Bad),
        names(same),
        one_line(&node.reason)
    ));
    for line in &node.log[node.log.len().saturating_sub(LOG_LINES_MAX)..] {
        printer.note(&with_head("    ", line));
    }
    printer.hint(&node.hint);
}
