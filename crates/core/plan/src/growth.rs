//! Finds the entries that a plan has gained since an earlier plan was approved.

use std::collections::BTreeSet;

use crate::{Plan, ResourceChange, Risk, Verb};

/// The entries of a plan that an approval does not cover.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Growth {
    /// Their titles, such as `configure web-1`.
    pub entries: Vec<String>,
    /// Whether one of them needs a confirmation.
    pub has_risks: bool,
}

impl Plan {
    /// An entry counts as the same if only its wording or its steps have become more exact.
    pub fn growth_since(&self, approved: &Self) -> Growth {
        let mut growth = Growth::default();
        if self.base_version() != approved.base_version() {
            growth.entries.push("replace a version that was applied meanwhile".to_owned());
            growth.has_risks = true;
        }

        let known: BTreeSet<_> = approved.actions().iter().map(|it| (&it.node, it.verb, &it.machine)).collect();
        for action in self.actions() {
            if action.verb != Verb::Keep && !known.contains(&(&action.node, action.verb, &action.machine)) {
                growth.entries.push(format!("{} {}", action.verb.as_str(), action.node));
                growth.has_risks |= !action.risk.is_none();
            }
        }

        let key = |change: &ResourceChange| {
            let Risk { loses_data, interrupts_work, opens_access } = change.risk;
            (change.title(), change.node.clone(), [loses_data, interrupts_work, opens_access, change.intended])
        };
        let known: BTreeSet<_> = approved.changes().iter().map(key).collect();
        for change in self.changes().iter().filter(|change| !known.contains(&key(change))) {
            growth.entries.push(change.title());
            growth.has_risks |= change.needs_confirmation();
        }
        growth
    }
}

#[cfg(test)]
mod tests {
    use muster_types::{ClusterName, NodeName, ResourceKind};

    use super::*;
    use crate::{Action, ResourceVerb};

    fn plan(verb: Verb, changes: &[(&str, Risk)]) -> Plan {
        let node = NodeName::new("web-1").unwrap();
        let actions = vec![Action::new(verb, &node, node.group(), String::new())];
        let change = |&(name, risk): &(&str, Risk)| {
            ResourceChange::new(ResourceVerb::Remove, ResourceKind::Service, name, "").with_risk(risk)
        };
        Plan::new(ClusterName::new("demo").unwrap(), "ssh".to_owned(), Vec::new(), actions)
            .with_changes(changes.iter().map(change))
    }

    #[test]
    fn only_new_entries_and_new_risks_are_growth() {
        let approved = plan(Verb::Configure, &[("db", Risk::INTERRUPTS_WORK)]);
        let growth = |verb, changes| {
            let Growth { entries, has_risks } = plan(verb, changes).growth_since(&approved);
            (entries.join(", "), has_risks)
        };
        assert_eq!(growth(Verb::Keep, &[("db", Risk::INTERRUPTS_WORK)]), (String::new(), false));
        assert_eq!(growth(Verb::Configure, &[("web", Risk::NONE)]), ("remove service web".to_owned(), false));
        assert_eq!(growth(Verb::Configure, &[("db", Risk::LOSES_DATA)]), ("remove service db".to_owned(), true));
        assert_eq!(growth(Verb::Replace, &[]), ("replace web-1".to_owned(), true));
    }
}
