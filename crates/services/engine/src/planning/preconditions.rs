//! Records the state from which a plan was made, so that a saved plan is refused if something has changed since.

use std::collections::{BTreeMap, BTreeSet};

use muster_types::Phase;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::planning::prepared::Prepared;

/// Maximum number of differences that are listed; the rest are only counted.
const MOVED_SHOWN_MAX: usize = 10;

/// The state of each object, by its name. Contains no times and no secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Preconditions(BTreeMap<String, String>);

impl Preconditions {
    pub fn of(prepared: &Prepared) -> Self {
        let observation = &prepared.observation;
        let mut things = BTreeMap::new();
        for machine in observation.machines.values() {
            let state = format!("{:?}", machine.state).to_lowercase();
            let node = crate::inspect::observe::node_of(machine);
            things.insert(format!("machine {}", machine.id), format!("{state}, of {node}"));
        }
        for record in observation.records.values() {
            let document = record.document_hash.as_deref().unwrap_or("none").chars().take(12).collect::<String>();
            // Other phases are not distinguished: the plan itself shows whether a node is being drained or has failed.
            let phase = if record.phase == Phase::Ready { "ready" } else { "not ready" };
            things.insert(format!("node {}", record.name), format!("{phase}, with configuration {document}"));
        }
        for (group, number) in &prepared.overrides.scaled {
            things.insert(format!("group {group}"), format!("scaled to {number}"));
        }
        for intent in &observation.intents {
            things.insert(format!("intent {}", intent.id), format!("{:?} of {}", intent.action, intent.node));
        }
        for (node, reply) in &prepared.replies {
            let words = match reply {
                Ok(reply) if reply.drifted.is_empty() => "answers".to_owned(),
                Ok(reply) => format!("answers, with changes: {}", reply.drifted.join(", ")),
                Err(_) => "does not answer".to_owned(),
            };
            things.insert(format!("agent {node}"), words);
        }
        Self(things)
    }

    /// SHA-256 of all of it, lower-case hex.
    pub fn hash(&self) -> String {
        let mut hash = Sha256::new();
        for (thing, state) in &self.0 {
            hash.update(format!("{}:{thing}={}:{state}\n", thing.len(), state.len()));
        }
        hex::encode(hash.finalize())
    }

    /// Lists the differences, one per line.
    pub fn moved(&self, now: &Self) -> Vec<String> {
        let things: BTreeSet<&String> = self.0.keys().chain(now.0.keys()).collect();
        let mut moved = Vec::new();
        for thing in things {
            match (self.0.get(thing), now.0.get(thing)) {
                (Some(before), Some(after)) if before != after => {
                    moved.push(format!("{thing} was `{before}`, and is `{after}`"));
                }
                (Some(before), None) => moved.push(format!("{thing} is gone (it was {before})")),
                (None, Some(after)) => moved.push(format!("{thing} is new ({after})")),
                _ => {}
            }
        }
        let more = moved.len().saturating_sub(MOVED_SHOWN_MAX);
        if more > 0 {
            moved.truncate(MOVED_SHOWN_MAX);
            moved.push(format!("and {more} more"));
        }
        moved
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn differences_are_listed_up_to_a_limit() {
        let preconditions = |things: &[(&str, &str)]| {
            Preconditions(things.iter().map(|(thing, state)| ((*thing).to_owned(), (*state).to_owned())).collect())
        };
        let before = preconditions(&[("machine a", "running, of web-1"), ("machine b", "running, of web-2")]);
        let after = preconditions(&[("machine a", "stopped, of web-1"), ("machine c", "running, of web-3")]);
        assert_eq!(before.moved(&before), [""; 0]);
        assert_eq!(before.hash(), before.clone().hash());
        assert_ne!(before.hash(), after.hash());
        let expected = [
            "machine a was `running, of web-1`, and is `stopped, of web-1`",
            "machine b is gone (it was running, of web-2)",
            "machine c is new (running, of web-3)",
        ];
        assert_eq!(before.moved(&after), expected);
        let many = Preconditions((0..50).map(|number| (format!("node {number}"), String::new())).collect());
        assert_eq!(before.moved(&many).len(), MOVED_SHOWN_MAX + 1);
    }
}
