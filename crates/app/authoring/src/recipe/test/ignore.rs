//! Applies the key `ignore` of a test, and finds entries that are unused or hide something that still runs. Pure.

use std::cell::RefCell;

use muster_types::{KeptItem, matches_wildcards};

use super::finding::{Code, Finding};
use super::{Scenario, ScenarioResult};

pub(super) struct IgnoreList {
    patterns: Vec<String>,
    /// The patterns that no finding has matched so far.
    unmatched: RefCell<Vec<String>>,
}

impl IgnoreList {
    pub(super) fn new(patterns: &[String]) -> Self {
        Self { patterns: patterns.to_vec(), unmatched: RefCell::new(patterns.to_vec()) }
    }

    pub(super) fn covers(&self, finding: &Finding) -> bool {
        self.patterns.iter().any(|pattern| matches(pattern, finding))
    }

    pub(super) fn mark_used(&self, ignored: &[Finding]) {
        self.unmatched.borrow_mut().retain(|pattern| !ignored.iter().any(|finding| matches(pattern, finding)));
    }

    pub(super) fn unmatched(&self) -> Vec<String> {
        self.unmatched.borrow().clone()
    }

    /// Any scenario that compares nodes may need an entry, so none counts as unused until all have run to their end.
    pub(super) fn unused(&self, results: &[ScenarioResult], has_edits: bool) -> Vec<Finding> {
        let is_complete = |scenario| {
            let result = results.iter().find(|result| result.scenario == scenario);
            result.is_some_and(|result| !result.findings.iter().any(|finding| finding.code.ends_scenario()))
        };
        let are_edits_complete = !has_edits || is_complete(Scenario::Edit);
        if !(are_edits_complete && is_complete(Scenario::Remove) && is_complete(Scenario::Upgrade)) {
            return Vec::new();
        }

        let message = "this entry of `ignore` matches nothing; remove it";
        self.unmatched().iter().map(|pattern| Finding::new(Code::IgnoreUnused, message).about(pattern)).collect()
    }
}

/// Reports those of the ignored ports and running units that their node does not list as kept.
pub(super) fn not_kept(running: &[Finding], kept: &[KeptItem]) -> Vec<Finding> {
    let message = "it is ignored and still active, but `muster status` does not list it as kept";
    let unlisted = running.iter().filter(|finding| !kept.iter().any(|item| lists(item, finding)));
    unlisted
        .map(|finding| Finding { code: Code::IgnoredNotKept, message: message.to_owned(), ..finding.clone() })
        .collect()
}

fn matches(pattern: &str, finding: &Finding) -> bool {
    finding.subject.as_deref().is_some_and(|subject| matches_wildcards(pattern, subject))
}

fn lists(kept: &KeptItem, finding: &Finding) -> bool {
    let (Some(node), Some(subject)) = (&finding.node, &finding.subject) else { return false };
    let item = match subject.split_once('/') {
        // Kept ports are listed without their protocol.
        Some((_, number)) => format!("port:{number}"),
        None => format!("unit:{subject}"),
    };
    kept.item == item && kept.nodes.contains(node)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(code: Code, node: &str, subject: &str) -> Finding {
        Finding::new(code, "").on(&node.parse().unwrap()).about(subject)
    }

    fn passed(scenarios: &[Scenario]) -> Vec<ScenarioResult> {
        scenarios.iter().map(|&scenario| ScenarioResult::new(scenario, 0, Vec::new())).collect()
    }

    fn subjects(findings: &[Finding]) -> Vec<&str> {
        findings.iter().filter_map(|finding| finding.subject.as_deref()).collect()
    }

    #[test]
    fn an_entry_is_unused_if_no_comparison_has_matched_it() {
        let list = IgnoreList::new(&["udp/*", "/etc/key", "old.timer"].map(str::to_owned));
        list.mark_used(&[found(Code::PortLeft, "n-1", "udp/111")]);
        list.mark_used(&[found(Code::FileLeft, "n-1", "/etc/key")]);

        let results = passed(&[Scenario::Edit, Scenario::Remove, Scenario::Upgrade]);
        assert_eq!(subjects(&list.unused(&results, true)), ["old.timer"]);
        assert!(list.covers(&found(Code::PortLeft, "n-1", "udp/53")));
        assert!(!list.covers(&found(Code::PortLeft, "n-1", "tcp/53")));
    }

    #[test]
    fn no_entry_is_unused_while_a_scenario_that_may_need_it_has_not_run() {
        let list = IgnoreList::new(&["old.timer".to_owned()]);
        for scenarios in [
            [Scenario::Edit, Scenario::Remove],
            [Scenario::Edit, Scenario::Upgrade],
            [Scenario::Remove, Scenario::Upgrade],
        ] {
            assert_eq!(list.unused(&passed(&scenarios), true), [], "{scenarios:?}");
        }
    }

    #[test]
    fn no_entry_is_unused_after_a_scenario_has_ended_early() {
        let list = IgnoreList::new(&["old.timer".to_owned()]);
        for (code, count) in [(Code::UpFailed, 0), (Code::CommandFailed, 0), (Code::IgnoredNotKept, 1)] {
            let mut results = passed(&[Scenario::Remove, Scenario::Upgrade]);
            results[0].add(vec![Finding::new(code, "")]);
            assert_eq!(list.unused(&results, false).len(), count, "{code:?}");
        }
    }

    #[test]
    fn what_still_runs_must_be_listed_for_its_own_node() {
        let kept = ["port:111", "unit:db.service", "package:cron"].map(|item| KeptItem {
            item: item.to_owned(),
            nodes: vec!["n-1".parse().unwrap()],
            recipe: None,
            reason: String::new(),
        });
        let listed = [found(Code::PortLeft, "n-1", "tcp/111"), found(Code::UnitLeft, "n-1", "db.service")];
        assert_eq!(not_kept(&listed, &kept), []);

        let unlisted = [
            found(Code::PortLeft, "n-2", "tcp/111"),
            found(Code::PortLeft, "n-1", "tcp/11"),
            found(Code::UnitLeft, "n-1", "db.socket"),
            found(Code::UnitLeft, "n-1", "cron.service"),
        ];
        assert_eq!(subjects(&not_kept(&unlisted, &kept)), subjects(&unlisted));
    }
}
