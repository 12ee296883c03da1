//! The runs that a state has begun, by which a node tells that state from an old copy of it; see
//! `docs/decisions/0125-outdated-copies.md`.

use std::fmt;

use muster_types::{Generation, OneLine, Timestamp};
use serde::{Deserialize, Serialize};

use crate::{AgentRoute, StatusReply};

/// Can be repeated. A node that refuses answers with its last run.
pub const BEGIN_RUN: AgentRoute<BeginRun, Option<LastRun>> = AgentRoute::post("the beginning of a run", "/run");

/// The entry of `StatusReply::parts` with the last run that the node has seen.
pub const LAST_RUN_PART: &str = "last_run";

const EARLIER_MAX: usize = 100;

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct BeginRun {
    pub generation: Generation,
    pub lineage: Lineage,
}

/// The runs of a state that have changed the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// All runs of earlier generations count as its own: it has taken the cluster over since, or no longer lists them.
    pub since: Generation,
    /// The oldest comes first.
    pub earlier: Vec<RunMark>,
    pub last: Option<LastRun>,
}

/// Identifies a run. Copies of a state count the same generations, so it also has a random number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunMark {
    pub generation: Generation,
    pub id: u32,
}

/// A run with what people know it by.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LastRun {
    pub mark: RunMark,
    /// The version of the cluster that it applies; 0 if the cluster has no versions.
    pub version: u64,
    pub author: String,
    pub at: Timestamp,
}

impl Lineage {
    pub fn contains(&self, mark: RunMark) -> bool {
        let is_last = self.last.as_ref().is_some_and(|last| last.mark == mark);
        is_last || mark.generation < self.since || self.earlier.contains(&mark)
    }

    pub fn push(&mut self, run: LastRun) {
        self.earlier.extend(self.last.replace(run).map(|before| before.mark));
        if self.earlier.len() > EARLIER_MAX {
            let dropped = self.earlier.remove(0);
            self.accept_up_to(dropped.generation);
        }
    }

    /// Makes all runs of this generation and of earlier ones count as its own.
    pub fn accept_up_to(&mut self, generation: Generation) {
        self.since = self.since.max(Generation(generation.0.saturating_add(1)));
    }
}

impl StatusReply {
    /// `None` if the node has seen none, or its agent does not record them.
    pub fn last_run(&self) -> Option<LastRun> {
        LastRun::deserialize(self.parts.get(LAST_RUN_PART)?).ok()
    }
}

impl fmt::Display for LastRun {
    /// `version 8, by ann, 2027-01-05 14:02 UTC`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.version > 0 {
            write!(f, "version {}, ", self.version)?;
        }
        write!(f, "by {}, {}", OneLine(&self.author), self.at.strftime("%Y-%m-%d %H:%M UTC"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn add(lineage: &mut Lineage, generation: u64, id: u32) -> RunMark {
        let mark = RunMark { generation: Generation(generation), id };
        lineage.push(LastRun { mark, version: 1, author: "ann".to_owned(), at: Timestamp::UNIX_EPOCH });
        mark
    }

    #[test]
    fn a_copy_lacks_later_runs_until_it_takes_over() {
        let mut original = Lineage::default();
        let common = add(&mut original, 1, 7);
        let mut copy = original.clone();
        let later = add(&mut original, 2, 8);
        add(&mut copy, 2, 9);
        add(&mut copy, 3, 8);
        assert!(copy.contains(common) && original.contains(later) && !copy.contains(later));

        copy.accept_up_to(Generation(3));
        assert!(copy.contains(later));
    }

    #[test]
    fn a_node_that_was_away_for_many_runs_still_belongs_to_the_state() {
        let mut lineage = Lineage::default();
        let marks: Vec<RunMark> = (1..=300).map(|generation| add(&mut lineage, generation, 1)).collect();
        assert_eq!(lineage.earlier.len(), EARLIER_MAX);
        assert!(marks.into_iter().all(|mark| lineage.contains(mark)));
        assert!(!lineage.contains(RunMark { generation: Generation(299), id: 2 }));
    }
}
