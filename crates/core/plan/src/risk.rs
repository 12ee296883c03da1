//! Defines what an entry of a plan can harm, and derives from that what the user has to confirm.

use std::collections::BTreeSet;

use muster_types::{NodeName, fold_names};
use schemars::JsonSchema;
use serde::Serialize;

use crate::{Plan, ResourceChange};

/// What an entry of a plan can harm.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, JsonSchema, Serialize)]
pub struct Risk {
    pub loses_data: bool,
    pub interrupts_work: bool,
    pub opens_access: bool,
}

/// What a plan needs before it may be carried out.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize)]
pub struct Consent {
    /// What `up` asks, unless it gets `--yes`.
    pub question: Option<String>,
    /// The nodes that `--allow-destroy` has to name.
    pub allow_destroy: Vec<NodeName>,
}

impl Risk {
    pub const NONE: Self = Self { loses_data: false, interrupts_work: false, opens_access: false };
    pub const LOSES_DATA: Self = Self { loses_data: true, ..Self::NONE };
    pub const INTERRUPTS_WORK: Self = Self { interrupts_work: true, ..Self::NONE };
    pub const OPENS_ACCESS: Self = Self { opens_access: true, ..Self::NONE };

    pub fn is_none(&self) -> bool {
        *self == Self::NONE
    }

    pub fn and(self, other: Self) -> Self {
        Self {
            loses_data: self.loses_data || other.loses_data,
            interrupts_work: self.interrupts_work || other.interrupts_work,
            opens_access: self.opens_access || other.opens_access,
        }
    }

    pub fn only_if(self, condition: bool) -> Self {
        if condition { self } else { Self::NONE }
    }

    /// `loses data and opens access`.
    pub(crate) fn describe(self) -> String {
        let all = [
            (self.loses_data, "loses data"),
            (self.interrupts_work, "interrupts work"),
            (self.opens_access, "opens access"),
        ];
        let found: Vec<&str> = all.into_iter().filter_map(|(applies, text)| applies.then_some(text)).collect();
        match found.as_slice() {
            [first, second, third] => format!("{first}, {second} and {third}"),
            fewer => fewer.join(" and "),
        }
    }
}

impl ResourceChange {
    pub fn needs_confirmation(&self) -> bool {
        !self.risk.is_none() && !self.intended
    }
}

impl Plan {
    /// Why the change of a node cannot be reverted, if so.
    pub fn irreversible(&self, node: &NodeName) -> Option<&str> {
        let marked = self.changes().iter().find(|change| change.irreversible && change.node.as_ref() == Some(node));
        marked.map(|change| change.reason.as_str())
    }

    /// `allowed`: the nodes that `--allow-destroy` names already.
    pub fn consent(&self, allowed: &BTreeSet<NodeName>) -> Consent {
        let of_nodes = self.actions().iter().map(|action| action.risk).fold(Risk::NONE, Risk::and);
        let unintended = self.changes().iter().filter(|change| change.needs_confirmation());
        let of_others = unintended.map(|change| change.risk).fold(Risk::NONE, Risk::and);
        let question = if of_others.is_none() {
            (!of_nodes.is_none()).then(|| "Replace or remove the nodes above?".to_owned())
        } else {
            Some(format!("The plan above {}. Carry it out?", of_nodes.and(of_others).describe()))
        };
        let question = question.map(|question| format!("{}{question}", self.deleted_disks()));
        let protected = self.actions().iter().filter(|action| action.risk.loses_data && action.protected);
        let of_changes = self.changes().iter().filter(|change| change.protected).flat_map(|change| &change.node);
        let mut seen = allowed.clone();
        let nodes = protected.map(|action| &action.node).chain(of_changes);
        let allow_destroy = nodes.filter(|node| seen.insert((*node).clone())).cloned().collect();
        Consent { question, allow_destroy }
    }

    /// A sentence that comes before the question, or nothing.
    fn deleted_disks(&self) -> String {
        let deleting = self.actions().iter().filter(|action| action.deletes_disk);
        let nodes: BTreeSet<&str> = deleting.map(|action| action.node.as_str()).collect();
        let disks = if nodes.len() == 1 { "disk" } else { "disks" };
        if nodes.is_empty() { String::new() } else { format!("This deletes the {disks} of {}. ", fold_names(nodes)) }
    }
}
