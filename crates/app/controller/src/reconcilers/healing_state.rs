//! Keeps the state of a cluster's healing between two passes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use muster_engine::{ClusterHealth, HealthDecision};
use muster_plan::healing::{
    Healer, MachineReport, Moment, NodeReports, ReachabilityReport, Repair, RepairAction, Rules, Verdict, Withheld,
};
use muster_spec::HealingSpec;
use muster_types::NodeName;

/// The repair of a node.
#[derive(Debug, Clone, Copy)]
pub(super) struct RepairOrder {
    pub(super) help: RepairAction,
    /// Whether the node gets a new machine.
    pub(super) replaces: bool,
    /// Its agent answers again, and only the state that a failed repair has left remains.
    pub(super) has_returned: bool,
}

impl RepairOrder {
    pub(super) fn new(help: RepairAction, replaces: bool) -> Self {
        Self { help, replaces, has_returned: false }
    }
}

pub(super) type RepairOrders = BTreeMap<NodeName, RepairOrder>;

/// The state of a cluster's healing between passes.
#[derive(Default)]
pub(super) struct HealingState {
    healer: Healer,
    /// The last logged verdict on each node.
    reported: BTreeMap<NodeName, Verdict>,
    /// Nodes that were repaired and have not been healthy since.
    pub(super) helping: BTreeSet<NodeName>,
    /// Whether the cluster was checked before, and no interrupted run was left.
    pub(super) known: bool,
}

/// Returns `None` if healing is disabled.
pub(super) fn rules(said: &HealingSpec) -> Option<Rules> {
    let default = Rules::default();
    let rules = Rules {
        quarantine: said.quarantine.unwrap_or(default.quarantine),
        patience: said.patience.unwrap_or(default.patience),
        replacements_per_hour: said.replacements_per_hour.unwrap_or(default.replacements_per_hour),
        ..default
    };
    (!said.off).then_some(rules)
}

impl HealingState {
    /// Returns new decisions to log, and the repairs to carry out. `unready`: the nodes that are not recorded as ready.
    pub(super) fn judge(
        &mut self,
        now: Moment,
        cluster_health: &ClusterHealth,
        unready: &BTreeSet<NodeName>,
        rules: &Rules,
    ) -> (Vec<HealthDecision>, RepairOrders) {
        let verdicts = self.healer.judge(now, &cluster_health.statements, rules);
        let mut judgements = Vec::new();
        let mut helps = BTreeMap::new();
        for (node, verdict) in &verdicts {
            // A machine may come back by itself, or with a person's help, after its repair has failed.
            let has_returned = *verdict == Verdict::Well && self.helping.contains(node) && unready.contains(node);
            if has_returned {
                helps.insert(
                    node.clone(),
                    RepairOrder { help: RepairAction::StartOrCreate, replaces: false, has_returned },
                );
            } else if *verdict == Verdict::Well {
                self.helping.remove(node);
            }
            if let Verdict::Help(help) = verdict {
                let replaces =
                    *help == RepairAction::Replace || cluster_health.statements[node].machine == MachineReport::Missing;
                helps.insert(node.clone(), RepairOrder::new(*help, replaces));
            }
            let before = self.reported.get(node).unwrap_or(&Verdict::Well);
            // A new end of the same wait is not logged.
            let same = match (before, verdict) {
                (Verdict::Wait { why: before, .. }, Verdict::Wait { why, .. }) => before == why,
                (before, verdict) => before == verdict && *verdict == Verdict::Well,
            };
            if !same {
                let reason = format!("{}{}", evidence(&cluster_health.statements[node]), consequence(verdict));
                let verb = if has_returned { "finish" } else { verb(verdict) };
                judgements.push(HealthDecision { node: node.clone(), verb: verb.to_owned(), reason });
            }
        }
        self.reported = verdicts;
        (judgements, helps)
    }

    /// Nodes on existing machines that are out of reach for the provider and for their peers, and have been for the whole
    /// quarantine. They may move to spares.
    pub(super) fn lost_hosts(&self, now: Moment, cluster_health: &ClusterHealth, rules: &Rules) -> BTreeSet<NodeName> {
        let lost = cluster_health.statements.iter().filter(|(node, said)| {
            said.help_max < RepairAction::Replace
                && matches!((&said.machine, &said.peers), (MachineReport::Stopped(_), ReachabilityReport::Misses(_)))
                && self.helping.contains(*node)
                && self.healer.missed_since(node).is_some_and(|since| since + rules.quarantine <= now)
        });
        lost.map(|(node, _)| node.clone()).take(rules.replacements_per_hour as usize).collect()
    }

    /// Time after which a verdict may change without any event.
    pub(super) fn pause(&self, now: Moment) -> Option<Duration> {
        let until = |verdict: &Verdict| if let Verdict::Wait { until, .. } = verdict { *until } else { None };
        self.reported.values().filter_map(until).min().map(|until| until.saturating_sub(now))
    }

    /// `ages`: how long ago each replacement was, by any controller.
    pub(super) fn recall_replacements(&mut self, now: Moment, ages: impl Iterator<Item = Duration>) {
        self.healer.set_replacements(ages.filter_map(|age| now.checked_sub(age)).collect());
    }

    pub(super) fn begin(&mut self, now: Moment, helps: &RepairOrders) {
        for (node, order) in helps {
            if order.has_returned {
                // If this fails too, the cause is on the node, and another attempt would not help.
                self.helping.remove(node);
                continue;
            }
            self.healer.record_repair(now, node, Repair { help: order.help, replaces: order.replaces });
            self.helping.insert(node.clone());
        }
    }
}

fn verb(verdict: &Verdict) -> &'static str {
    match verdict {
        Verdict::Well => "leave alone",
        Verdict::Wait { .. } => "wait for",
        Verdict::Help(RepairAction::StartOrCreate) => "heal",
        Verdict::Help(RepairAction::Reboot) => "reboot",
        Verdict::Help(RepairAction::Replace) => "replace",
    }
}

fn evidence(said: &NodeReports) -> String {
    let machine = match &said.machine {
        MachineReport::Runs => "the provider reports its machine as running".to_owned(),
        MachineReport::Stopped(words) => format!("the provider reports that its machine {words}"),
        MachineReport::Missing | MachineReport::MissingWithData => "the provider does not list its machine".to_owned(),
        MachineReport::Unknown(reason) => format!("the provider does not answer ({reason})"),
    };
    let agent = match &said.agent {
        ReachabilityReport::Sees => "its agent answers".to_owned(),
        ReachabilityReport::Misses(reason) => format!("its agent does not answer ({reason})"),
        ReachabilityReport::Silent => "its agent has no address".to_owned(),
    };
    let peers = match &said.peers {
        ReachabilityReport::Sees => ", other nodes see it".to_owned(),
        ReachabilityReport::Misses(reason) => format!(", other nodes do not see it ({reason})"),
        ReachabilityReport::Silent => String::new(),
    };
    format!("{machine}, {agent}{peers}")
}

fn consequence(verdict: &Verdict) -> &'static str {
    let Verdict::Wait { why, .. } = verdict else { return "" };
    match why {
        Withheld::CutOff => "; most nodes do not answer, so this controller is probably disconnected",
        Withheld::Seen => "; only the connection from the controller is broken",
        Withheld::NoProvider => "; no machines can be created now",
        Withheld::Budget => "; the limit of replacements per hour is reached",
        Withheld::Pause => "; it was repaired recently",
        Withheld::Data => "; it had the only copy of data, so only `muster up --allow-destroy` gives it a new one",
        Withheld::Disk => {
            "; a reboot has not helped, and its disk may hold data, so repair it at its console or run `muster node replace`"
        }
        Withheld::Quarantine => "; waiting for confirmation",
    }
}
