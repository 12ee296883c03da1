//! Reads the settings of providers that admit traffic, for the plan of a revert. Pure.

use std::collections::BTreeSet;

use muster_doc::Tree;

use crate::compile::{Compiled, DesiredNode};

/// These settings of clouds admit Muster itself, perhaps from a new address, so no revert removes their rules.
const WAYS_IN: [&str; 2] = ["allow_from", "trust"];

/// The settings of the cluster for a node's provider, together with those of its group.
pub(crate) fn provider_settings(file: &Compiled, node: &DesiredNode) -> Option<Tree> {
    let blocks = file.spec.blocks.get(&node.provider).into_iter().chain(&node.settings);
    blocks.cloned().reduce(|shared, own| shared.merged(&own))
}

pub(crate) fn edited_ways_in(current: &Compiled, reverted: &Compiled) -> Vec<String> {
    let providers: BTreeSet<&String> = current.spec.blocks.keys().chain(reverted.spec.blocks.keys()).collect();
    let mut warnings = Vec::new();
    for provider in providers {
        for key in WAYS_IN {
            let value = |file: &Compiled| file.spec.blocks.get(provider)?.get(key).map(muster_doc::emit);
            if value(current) != value(reverted) {
                warnings.push(format!("{provider} admits both the former and the edited `{key}`"));
            }
        }
    }
    warnings
}
