//! Decides which nodes need healing, and how, from observations over time.
//!
//! A node whose agent answers is healthy, whatever the other sources report. A missing node is healed at once if two
//! sources agree, and after a quarantine if there is only one. An observer that cannot reach most nodes is itself cut
//! off, and heals no node merely because it does not answer. An existing machine is replaced only if its disk is disposable.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use muster_types::NodeName;

/// Time on the observer's monotonic clock.
pub type Moment = Duration;

const HOUR: Duration = Duration::from_hours(1);
/// After so many failed starts, a disposable machine is replaced.
const MENDS_MAX: usize = 2;
/// A running machine that still does not answer after so many reboots is replaced, or left to a person.
const REBOOTS_MAX: usize = 1;
/// So many repairs within an hour are done without a pause, if the node was healthy after each.
const PROMPT_MAX: usize = 3;

/// Limits and delays of healing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rules {
    /// How long a node must not answer before it is healed, if no other source reports a problem.
    pub quarantine: Duration,
    /// How long it must not answer if its peers miss it, too, and its machine runs: it may be rebooting.
    pub patience: Duration,
    /// How many machines may be replaced within an hour.
    pub replacements_per_hour: u32,
    /// Pause between two repairs of the same node if the first did not help or there were several; doubles with each
    /// repair within an hour.
    pub pause: Duration,
}

impl Default for Rules {
    fn default() -> Self {
        Self {
            quarantine: Duration::from_mins(5),
            patience: Duration::from_mins(1),
            replacements_per_hour: 3,
            pause: Duration::from_secs(30),
        }
    }
}

/// What the provider reports about a node's machine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MachineReport {
    Runs,
    /// The machine and its data exist, but it does not run.
    Stopped(String),
    /// It is not listed.
    Missing,
    /// It is not listed, and had the only copy of data.
    MissingWithData,
    /// The provider could not be queried.
    Unknown(String),
}

/// What the observer or a peer reports about a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReachabilityReport {
    Sees,
    Misses(String),
    /// No source to query, or no clear answer.
    Silent,
}

/// The current reports about one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeReports {
    pub machine: MachineReport,
    /// Reported by the observer, which queried the node's agent.
    pub agent: ReachabilityReport,
    pub peers: ReachabilityReport,
    /// The strongest repair that the provider allows.
    pub help_max: RepairAction,
    /// Whether its disk is known to hold no data.
    pub is_disposable: bool,
    /// How long its machine may be silent during an ordinary restart, if that is longer than the rules allow for.
    pub restart_time: Duration,
}

/// Ordered by how much it interferes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RepairAction {
    /// Start a stopped machine, create a missing one.
    StartOrCreate,
    /// Reboot a running machine that does not answer. Its data is kept.
    Reboot,
    /// Replace the existing machine.
    Replace,
}

/// A repair that was started.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Repair {
    pub help: RepairAction,
    /// Whether the node gets a new machine.
    pub replaces: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Withheld {
    /// Most nodes that should run do not answer the observer: the observer itself is cut off.
    CutOff,
    /// Its peers see it: only the connection from the observer is broken.
    Seen,
    /// The provider cannot be reached, so no machine could be created.
    NoProvider,
    /// The hourly limit of replacements is reached.
    Budget,
    /// It was repaired only recently.
    Pause,
    /// Only one source reports it missing, and the quarantine is not over.
    Quarantine,
    /// A new machine would lack the data of the old one.
    Data,
    /// A reboot has not helped, and a replacement would delete a disk that may hold data.
    Disk,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    Well,
    /// It seems to be gone, but is not healed for now. `until`: when this may change just because time has passed.
    Wait {
        why: Withheld,
        until: Option<Moment>,
    },
    Help(RepairAction),
}

/// State kept between observations.
#[derive(Debug, Clone, Default)]
pub struct Healer {
    nodes: BTreeMap<NodeName, NodeHistory>,
    replaced: VecDeque<Moment>,
}

#[derive(Debug, Clone, Default)]
struct NodeHistory {
    /// Since when it has been missing without interruption.
    missed_since: Option<Moment>,
    /// Repairs within the last hour.
    helped: VecDeque<Moment>,
    /// Repairs of the current machine since the node was last healthy.
    mended: usize,
}

impl Healer {
    /// Returns a verdict for each node of the cluster that should be running. `now` never decreases.
    pub fn judge(
        &mut self,
        now: Moment,
        statements: &BTreeMap<NodeName, NodeReports>,
        rules: &Rules,
    ) -> BTreeMap<NodeName, Verdict> {
        self.nodes.retain(|node, _| statements.contains_key(node));
        while self.replaced.front().is_some_and(|then| *then + HOUR <= now) {
            self.replaced.pop_front();
        }
        let cut_off = is_cut_off(statements);
        let mut planned = 0;
        let mut verdicts = BTreeMap::new();
        for (node, said) in statements {
            let past = self.nodes.entry(node.clone()).or_default();
            let mut verdict = past.judge(now, said, cut_off, rules);
            let costs = verdict == Verdict::Help(RepairAction::Replace)
                || (verdict == Verdict::Help(RepairAction::StartOrCreate) && said.machine == MachineReport::Missing);
            if costs && self.replaced.len() + planned >= rules.replacements_per_hour as usize {
                let until = self.replaced.front().map(|then| *then + HOUR);
                verdict = Verdict::Wait { why: Withheld::Budget, until };
            } else if costs {
                planned += 1;
            }
            verdicts.insert(node.clone(), verdict);
        }
        verdicts
    }

    /// Since when a node has been missing without interruption.
    pub fn missed_since(&self, node: &NodeName) -> Option<Moment> {
        self.nodes.get(node)?.missed_since
    }

    /// Counts the replacements of other observers instead of its own.
    pub fn set_replacements(&mut self, mut moments: Vec<Moment>) {
        moments.sort_unstable();
        self.replaced = moments.into();
    }

    /// Records that a repair was started.
    pub fn record_repair(&mut self, now: Moment, node: &NodeName, Repair { help, replaces }: Repair) {
        let past = self.nodes.entry(node.clone()).or_default();
        past.helped.push_back(now);
        past.mended = if help == RepairAction::Replace { 0 } else { past.mended + 1 };
        if help == RepairAction::Reboot {
            // The rebooted node gets the full waiting time again to answer.
            past.missed_since = Some(now);
        }
        if replaces {
            self.replaced.push_back(now);
        }
    }
}

/// Whether more than half of the nodes whose machines are reported as running do not answer. A single node counts as
/// cut off as soon as it does not answer.
fn is_cut_off(statements: &BTreeMap<NodeName, NodeReports>) -> bool {
    let running =
        || statements.values().filter(|said| matches!(said.machine, MachineReport::Runs | MachineReport::Unknown(_)));
    let silent = running().filter(|said| said.agent != ReachabilityReport::Sees).count();
    silent * 2 > running().count()
}

impl NodeHistory {
    fn judge(&mut self, now: Moment, said: &NodeReports, cut_off: bool, rules: &Rules) -> Verdict {
        while self.helped.front().is_some_and(|then| *then + HOUR <= now) {
            self.helped.pop_front();
        }
        if said.agent == ReachabilityReport::Sees {
            self.missed_since = None;
            self.mended = 0;
            return Verdict::Well;
        }
        let wait = |why| Verdict::Wait { why, until: None };
        let runs = match &said.machine {
            MachineReport::Unknown(_) => return wait(Withheld::NoProvider),
            MachineReport::MissingWithData => return wait(Withheld::Data),
            MachineReport::Runs => true,
            MachineReport::Stopped(_) | MachineReport::Missing => false,
        };
        // Time during which the observer is cut off does not count as missing.
        if runs && cut_off {
            self.missed_since = None;
            return wait(Withheld::CutOff);
        }
        if runs && said.peers == ReachabilityReport::Sees {
            self.missed_since = None;
            return wait(Withheld::Seen);
        }
        let since = *self.missed_since.get_or_insert(now);
        let agree =
            matches!(said.agent, ReachabilityReport::Misses(_)) || matches!(said.peers, ReachabilityReport::Misses(_));
        let needed = match (runs, &said.peers) {
            (false, _) if agree => Duration::ZERO,
            (true, ReachabilityReport::Misses(_)) => rules.patience.max(said.restart_time),
            (true, _) => rules.quarantine.max(said.restart_time),
            _ => rules.quarantine,
        };
        if now < since + needed {
            return Verdict::Wait { why: Withheld::Quarantine, until: Some(since + needed) };
        }
        if let Some(until) = self.next_repair_at(rules)
            && now < until
        {
            return Verdict::Wait { why: Withheld::Pause, until: Some(until) };
        }
        let helps_max = if runs { REBOOTS_MAX } else { MENDS_MAX };
        let help = match said.machine {
            MachineReport::Missing => RepairAction::StartOrCreate,
            _ if self.mended >= helps_max => RepairAction::Replace,
            MachineReport::Runs => RepairAction::Reboot,
            _ => RepairAction::StartOrCreate,
        };
        match help.min(said.help_max) {
            RepairAction::Replace if said.is_disposable => Verdict::Help(RepairAction::Replace),
            // The machine may still serve its users, whom further reboots would only disturb.
            RepairAction::Replace if runs => wait(Withheld::Disk),
            RepairAction::Replace => Verdict::Help(RepairAction::StartOrCreate),
            help @ (RepairAction::StartOrCreate | RepairAction::Reboot) => Verdict::Help(help),
        }
    }

    /// When the next repair is allowed. `None`: now, since there were few repairs in the last hour and all of them helped.
    fn next_repair_at(&self, rules: &Rules) -> Option<Moment> {
        let last = self.helped.back().filter(|_| self.mended > 0 || self.helped.len() >= PROMPT_MAX)?;
        let doublings = u32::try_from(self.helped.len() - 1).unwrap_or(u32::MAX).min(16);
        Some(*last + rules.pause.saturating_mul(1 << doublings).min(HOUR))
    }
}
