//! Decides which nodes of a group to start and to release, from their states in Slurm and in the store. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use muster_types::NodeName;

/// The state of a node in Slurm, as `slurm-power list` of the recipe prints it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum InSlurm {
    Off,
    /// Slurm has given it a job, and waits for it.
    Starting,
    Busy,
    /// Without a job for this long, whether or not it works.
    Idle(Duration),
    /// Somebody has taken it out of service.
    Held,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum InStore {
    Stopped,
    Ready,
    Failed,
    /// A run has not finished with it.
    Unfinished,
    /// An operator has drained it.
    Drained,
}

pub(super) struct Limits {
    /// Of nodes that run.
    pub(super) min: usize,
    /// Of nodes that exist.
    pub(super) max: usize,
    pub(super) idle: Duration,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Decisions {
    /// To create, to power on, or to finish.
    pub(super) start: BTreeSet<NodeName>,
    /// To remove or to power off.
    pub(super) release: BTreeSet<NodeName>,
    /// Slurm waits for them in vain, and has to requeue their jobs.
    pub(super) failed: BTreeSet<NodeName>,
    /// They do not run, and Slurm does not know that yet.
    pub(super) off: BTreeSet<NodeName>,
}

/// Reads lines such as `compute-1 idle 35`. Nodes on other lines are unknown, and left alone.
pub(super) fn parse(text: &str) -> BTreeMap<NodeName, InSlurm> {
    let nodes = text.lines().filter_map(|line| {
        let (name, state) = line.split_once(' ')?;
        let state = match state {
            "off" => InSlurm::Off,
            "starting" => InSlurm::Starting,
            "busy" => InSlurm::Busy,
            "held" => InSlurm::Held,
            _ => InSlurm::Idle(Duration::from_secs(state.strip_prefix("idle ")?.parse().ok()?)),
        };
        Some((NodeName::new(name).ok()?, state))
    });
    nodes.collect()
}

impl Decisions {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Adds the decisions for the nodes of one group.
    pub(super) fn add(
        &mut self,
        slurm: &BTreeMap<NodeName, InSlurm>,
        store: &BTreeMap<NodeName, InStore>,
        limits: &Limits,
    ) {
        let mut running = store.values().filter(|state| **state != InStore::Stopped).count();
        let mut existing = store.len();
        let mut nodes: Vec<(&NodeName, &InSlurm)> = slurm.iter().collect();
        nodes.sort_by_key(|(name, _)| std::cmp::Reverse(name.index()));
        for (name, in_slurm) in nodes {
            let is_unused = match *in_slurm {
                InSlurm::Idle(time) => time >= limits.idle,
                state => state == InSlurm::Off,
            };
            let list = match (*in_slurm, store.get(name)) {
                (InSlurm::Held, _) | (_, Some(InStore::Drained)) | (InSlurm::Off, None | Some(InStore::Stopped)) => {
                    continue;
                }
                (InSlurm::Starting, None) if existing < limits.max => {
                    existing += 1;
                    &mut self.start
                }
                (InSlurm::Starting, None) => &mut self.failed,
                (InSlurm::Starting, Some(InStore::Failed)) => {
                    if running > limits.min {
                        running -= 1;
                        self.release.insert(name.clone());
                    }
                    &mut self.failed
                }
                (InSlurm::Busy | InSlurm::Idle(_), None | Some(InStore::Stopped)) => &mut self.off,
                _ if is_unused && running > limits.min => {
                    running -= 1;
                    &mut self.release
                }
                (_, Some(InStore::Stopped | InStore::Unfinished)) => &mut self.start,
                (_, Some(InStore::Ready | InStore::Failed)) => continue,
            };
            list.insert(name.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The states of `n-1`, `n-2` and so on. Returns the numbers of those to start, to release, that have failed, and that are off.
    fn decide(min: usize, max: usize, nodes: &[(&str, Option<InStore>)]) -> [Vec<u32>; 4] {
        let (mut text, mut store) = (Vec::new(), BTreeMap::new());
        for (number, (in_slurm, in_store)) in (1..).zip(nodes) {
            text.push(format!("n-{number} {in_slurm}"));
            store.extend(in_store.map(|state| (NodeName::new(format!("n-{number}").as_str()).unwrap(), state)));
        }
        let mut decisions = Decisions::default();
        decisions.add(&parse(&text.join("\n")), &store, &Limits { min, max, idle: Duration::from_secs(10) });
        let Decisions { start, release, failed, off } = decisions;
        [start, release, failed, off].map(|nodes| nodes.iter().filter_map(NodeName::index).collect())
    }

    const READY: Option<InStore> = Some(InStore::Ready);
    const UNFINISHED: Option<InStore> = Some(InStore::Unfinished);
    const STOPPED: Option<InStore> = Some(InStore::Stopped);
    const FAILED: Option<InStore> = Some(InStore::Failed);

    #[test]
    fn the_nodes_that_slurm_waits_for_are_started_up_to_the_maximum() {
        let nodes = [("off", None), ("starting", None), ("starting", STOPPED), ("starting", READY), ("starting", None)];
        assert_eq!(decide(0, 5, &nodes), [vec![2, 3, 5], vec![], vec![], vec![]]);
        assert_eq!(decide(0, 3, &nodes), [vec![3, 5], vec![], vec![2], vec![]]);
    }

    #[test]
    fn only_unused_nodes_are_released_down_to_the_minimum() {
        let drained = Some(InStore::Drained);
        let kept = [("busy", READY), ("busy", FAILED), ("idle 9", READY), ("held", READY), ("idle 99", drained)];
        assert_eq!(decide(0, 9, &kept), [const { Vec::<u32>::new() }; 4]);
        assert_eq!(decide(0, 9, &[("idle", READY), ("new", READY)]), [const { Vec::<u32>::new() }; 4]);
        let unused = [("idle 10", READY), ("off", READY), ("idle 10", FAILED), ("off", STOPPED)];
        assert_eq!(decide(0, 9, &unused)[1], [1, 2, 3]);
        assert_eq!(decide(2, 9, &unused)[1], [3]);
    }

    #[test]
    fn an_interrupted_run_is_continued_or_reverted() {
        let nodes = [("starting", UNFINISHED), ("busy", UNFINISHED), ("idle 10", UNFINISHED), ("off", UNFINISHED)];
        assert_eq!(decide(0, 9, &nodes), [vec![1, 2], vec![3, 4], vec![], vec![]]);
    }

    #[test]
    fn slurm_learns_of_nodes_that_have_failed_or_are_gone() {
        let nodes = [("starting", FAILED), ("busy", None), ("idle 0", STOPPED)];
        assert_eq!(decide(0, 9, &nodes), [vec![], vec![1], vec![1], vec![2, 3]]);
    }
}
