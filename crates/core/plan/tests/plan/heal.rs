//! Tests healing, also over hours of random failures.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_plan::healing::{
    Healer, MachineReport, NodeReports, ReachabilityReport, Repair, RepairAction, Rules, Verdict, Withheld,
};
use muster_types::NodeName;
use proptest::prelude::*;

fn name(index: usize) -> NodeName {
    NodeName::new(format!("web-{index}")).unwrap()
}

fn said(machine: MachineReport, agent: ReachabilityReport, peers: ReachabilityReport) -> NodeReports {
    NodeReports {
        machine,
        agent,
        peers,
        help_max: RepairAction::Replace,
        is_disposable: true,
        restart_time: Duration::ZERO,
    }
}

fn well() -> NodeReports {
    said(MachineReport::Runs, ReachabilityReport::Sees, ReachabilityReport::Sees)
}

fn misses() -> ReachabilityReport {
    ReachabilityReport::Misses("no answer".to_owned())
}

/// Four nodes: the first as given, the others healthy.
fn cluster(first: NodeReports) -> BTreeMap<NodeName, NodeReports> {
    let others = (2..=4).map(|index| (name(index), well()));
    others.chain([(name(1), first)]).collect()
}

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

fn wait(why: Withheld, until: Option<u64>) -> Verdict {
    Verdict::Wait { why, until: until.map(seconds) }
}

#[test]
fn two_witnesses_are_enough_at_once() {
    let rules = Rules::default();
    for machine in [MachineReport::Stopped("killed".to_owned()), MachineReport::Missing] {
        let verdicts =
            Healer::default().judge(seconds(5), &cluster(said(machine, misses(), ReachabilityReport::Silent)), &rules);
        assert_eq!(verdicts[&name(1)], Verdict::Help(RepairAction::StartOrCreate));
        assert_eq!(verdicts[&name(2)], Verdict::Well);
    }
}

#[test]
fn one_witness_needs_a_quarantine_and_peers_shorten_it() {
    let rules = Rules::default();
    for (peers, needed) in [(ReachabilityReport::Silent, 300), (misses(), 60)] {
        let looks = cluster(said(MachineReport::Runs, misses(), peers));
        let mut healer = Healer::default();
        for now in [10, 20, 9 + needed] {
            let verdict = healer.judge(seconds(now), &looks, &rules).remove(&name(1)).unwrap();
            assert_eq!(verdict, wait(Withheld::Quarantine, Some(10 + needed)));
        }
        // A reboot keeps the machine's data. If the node still does not answer after it, the machine is replaced.
        assert_eq!(healer.judge(seconds(10 + needed), &looks, &rules)[&name(1)], Verdict::Help(RepairAction::Reboot));
        healer.record_repair(seconds(10 + needed), &name(1), Repair { help: RepairAction::Reboot, replaces: false });
        let verdict = healer.judge(seconds(9 + 2 * needed), &looks, &rules).remove(&name(1)).unwrap();
        assert_eq!(verdict, wait(Withheld::Quarantine, Some(10 + 2 * needed)));
        assert_eq!(
            healer.judge(seconds(10 + 2 * needed), &looks, &rules)[&name(1)],
            Verdict::Help(RepairAction::Replace)
        );
    }
}

#[test]
fn a_broken_connection_does_not_count_as_a_broken_node() {
    let (rules, mut healer) = (Rules::default(), Healer::default());
    let seen = cluster(said(MachineReport::Runs, misses(), ReachabilityReport::Sees));
    let all: BTreeMap<_, _> =
        (1..=4).map(|index| (name(index), said(MachineReport::Runs, misses(), ReachabilityReport::Silent))).collect();
    for minute in 0..600 {
        let now = Duration::from_mins(minute);
        assert_eq!(healer.judge(now, &seen, &rules)[&name(1)], wait(Withheld::Seen, None));
        let verdicts = healer.judge(now, &all, &rules);
        assert!(verdicts.values().all(|verdict| *verdict == wait(Withheld::CutOff, None)), "{verdicts:?}");
    }
}

#[test]
fn a_node_that_keeps_failing_is_restarted_with_growing_pauses_and_then_replaced() {
    let (rules, mut healer) = (Rules::default(), Healer::default());
    let looks = cluster(said(MachineReport::Stopped("killed".to_owned()), misses(), ReachabilityReport::Silent));
    let mut helps = Vec::new();
    for now in 0..600 {
        if let Verdict::Help(help) = healer.judge(seconds(now), &looks, &rules)[&name(1)] {
            healer.record_repair(seconds(now), &name(1), Repair { help, replaces: help == RepairAction::Replace });
            helps.push((now, help));
        }
    }
    let expected = [
        (0, RepairAction::StartOrCreate),
        (30, RepairAction::StartOrCreate),
        (90, RepairAction::Replace),
        (210, RepairAction::StartOrCreate),
        (450, RepairAction::StartOrCreate),
    ];
    assert_eq!(helps, expected);
}

#[test]
fn a_node_that_recovered_is_restarted_at_once_a_few_times() {
    let (rules, mut healer) = (Rules::default(), Healer::default());
    let gone = cluster(said(MachineReport::Stopped("killed".to_owned()), misses(), ReachabilityReport::Silent));
    for now in [0, 10, 20] {
        assert_eq!(healer.judge(seconds(now), &gone, &rules)[&name(1)], Verdict::Help(RepairAction::StartOrCreate));
        healer.record_repair(seconds(now), &name(1), Repair { help: RepairAction::StartOrCreate, replaces: false });
        assert_eq!(healer.judge(seconds(now + 5), &cluster(well()), &rules)[&name(1)], Verdict::Well);
    }
    assert_eq!(healer.judge(seconds(30), &gone, &rules)[&name(1)], wait(Withheld::Pause, Some(20 + 120)));
}

fn any_statements() -> impl Strategy<Value = NodeReports> {
    let machine = prop_oneof![
        6 => Just(MachineReport::Runs),
        1 => Just(MachineReport::Stopped("killed".to_owned())),
        1 => Just(MachineReport::Missing),
        1 => Just(MachineReport::Unknown("throttled".to_owned())),
    ];
    let witness =
        || prop_oneof![4 => Just(ReachabilityReport::Sees), 2 => Just(misses()), 1 => Just(ReachabilityReport::Silent)];
    (machine, witness(), witness()).prop_map(|(machine, agent, peers)| said(machine, agent, peers))
}

#[test]
fn a_machine_gets_no_stronger_repair_than_its_provider_allows() {
    let rules = Rules::default();
    for help_max in [RepairAction::StartOrCreate, RepairAction::Reboot, RepairAction::Replace] {
        let (mut healer, mut now) = (Healer::default(), Duration::ZERO);
        let mut helps = Vec::new();
        while helps.len() < 3 {
            now += seconds(60);
            let statements = cluster(NodeReports { help_max, ..said(MachineReport::Runs, misses(), misses()) });
            if let Verdict::Help(help) = healer.judge(now, &statements, &rules)[&name(1)] {
                healer.record_repair(now, &name(1), Repair { help, replaces: help == RepairAction::Replace });
                helps.push(help);
            }
        }
        assert_eq!(helps.iter().max(), Some(&help_max));
    }
}

#[test]
fn a_disk_that_may_hold_data_is_never_replaced() {
    let verdicts_on = |machine: MachineReport| {
        let (mut healer, mut verdicts) = (Healer::default(), Vec::new());
        let statements = cluster(NodeReports { is_disposable: false, ..said(machine, misses(), misses()) });
        for now in (1..=200).map(|minute| seconds(60 * minute)) {
            let verdict = healer.judge(now, &statements, &Rules::default())[&name(1)].clone();
            if let Verdict::Help(help) = verdict {
                healer.record_repair(now, &name(1), Repair { help, replaces: false });
            }
            verdicts.push(verdict);
        }
        verdicts
    };
    let count = |verdicts: &[Verdict], help| verdicts.iter().filter(|it| **it == Verdict::Help(help)).count();

    let running = verdicts_on(MachineReport::Runs);
    assert_eq!([RepairAction::Reboot, RepairAction::Replace].map(|help| count(&running, help)), [1, 0]);
    assert_eq!(running.last(), Some(&Verdict::Wait { why: Withheld::Disk, until: None }));

    let stopped = verdicts_on(MachineReport::Stopped("no capacity".to_owned()));
    assert!(count(&stopped, RepairAction::StartOrCreate) > 2);
    assert_eq!(count(&stopped, RepairAction::Replace), 0);
    assert!(verdicts_on(MachineReport::Missing).contains(&Verdict::Help(RepairAction::StartOrCreate)));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2000))]

    /// Whatever is reported, in whatever order: a node that answers is left alone, the hourly limit holds, and no machine
    /// is replaced just because its node does not answer while most nodes do not.
    #[test]
    fn help_has_limits(
        looks in prop::collection::vec((0_u64..400, prop::collection::vec(any_statements(), 1..6)), 1..60),
    ) {
        let (rules, mut healer) = (Rules::default(), Healer::default());
        let mut now = Duration::ZERO;
        let mut replaced: Vec<Duration> = Vec::new();
        for (pause, statements) in looks {
            now += seconds(pause);
            let statements: BTreeMap<_, _> =
                statements.into_iter().enumerate().map(|(index, said)| (name(index + 1), said)).collect();
            let silent = |said: &&NodeReports| said.agent != ReachabilityReport::Sees;
            let running: Vec<&NodeReports> = statements.values().filter(|said| said.machine == MachineReport::Runs).collect();
            let most_are_silent = running.iter().copied().filter(silent).count() * 2 > running.len()
                && !statements.values().any(|said| matches!(said.machine, MachineReport::Unknown(_)));
            for (node, verdict) in healer.judge(now, &statements, &rules) {
                let said = &statements[&node];
                let Verdict::Help(help) = verdict else { continue };
                prop_assert!(said.agent != ReachabilityReport::Sees, "{node} answers");
                prop_assert!(!matches!(said.machine, MachineReport::Unknown(_)), "nothing is known of {node}");
                if said.machine == MachineReport::Runs {
                    prop_assert!(!most_are_silent && said.peers != ReachabilityReport::Sees, "{node} may be well");
                }
                let replaces = help == RepairAction::Replace || said.machine == MachineReport::Missing;
                healer.record_repair(now, &node, Repair { help, replaces });
                if replaces {
                    replaced.push(now);
                }
                let lately = replaced.iter().filter(|then| **then + Duration::from_hours(1) > now).count();
                prop_assert!(lately <= rules.replacements_per_hour as usize, "{lately} were replaced within an hour");
            }
        }
    }
}
