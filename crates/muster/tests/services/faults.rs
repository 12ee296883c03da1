//! Causes failures on the node of a service, and checks its writes to shared storage.

use std::collections::BTreeMap;
use std::time::Duration;

use muster_testkit::PATIENCE;
use muster_testkit::services::{NodeProcesses, Write};
use muster_testkit::{count, figure, wait_for};
use nix::sys::signal::Signal;

use crate::Lab;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fault {
    Crash,
    /// All three processes of the watchdog.
    WatchdogKilled,
    /// Only the agent stands still, so the watchdog must act alone.
    AgentHangs,
    Frozen,
    Disconnected,
    AgentKilled,
    PowerLoss,
}

const FAULTS: [Fault; 7] = [
    Fault::Crash,
    Fault::WatchdogKilled,
    Fault::Disconnected,
    Fault::Frozen,
    Fault::PowerLoss,
    Fault::AgentHangs,
    Fault::AgentKilled,
];

/// Returns the time of the fault, and the first write of the next instance.
fn cause(lab: &mut Lab, fault: Fault, old: &Write, resumed: &mut BTreeMap<u64, Duration>) -> (Duration, Write) {
    let node = NodeProcesses::of(&lab.sandbox, &old.node);
    let is_agent = |_, words: &str| words.contains("node-init");
    let at = match fault {
        Fault::Crash => node.signal(Signal::SIGKILL, |pid, _| pid == old.pid),
        Fault::WatchdogKilled => {
            let is_watchdog = |_, words: &str| words.contains("service-watchdog") || words.contains("task-keeper");
            node.signal(Signal::SIGSTOP, is_watchdog);
            node.signal(Signal::SIGKILL, is_watchdog)
        }
        Fault::AgentHangs => node.signal(Signal::SIGSTOP, is_agent),
        Fault::Frozen => node.signal(Signal::SIGSTOP, |_, _| true),
        Fault::Disconnected => node.set_link("down"),
        Fault::AgentKilled => node.signal(Signal::SIGKILL, |pid, words| pid != 1 && is_agent(pid, words)),
        Fault::PowerLoss => node.signal(Signal::SIGKILL, |_, _| true),
    };
    let new = lab.storage.successor(old);
    match fault {
        Fault::Crash | Fault::WatchdogKilled => {}
        Fault::AgentHangs => _ = node.signal(Signal::SIGCONT, |_, _| true),
        Fault::Frozen => _ = resumed.insert(old.fence, node.signal(Signal::SIGCONT, |_, _| true)),
        Fault::Disconnected => _ = node.set_link("up"),
        Fault::AgentKilled | Fault::PowerLoss => drop(lab.muster(&format!("node start {}", old.node)).success()),
    }
    wait_for("all voters and one instance", PATIENCE, || {
        let status = lab.muster("service status --json").any_json();
        let are_there = status["voters"].as_array()?.iter().all(|voter| voter["role"] != "missing");
        (are_there && status["services"][0]["state"] == "running").then_some(())
    });
    (at, new)
}

#[test]
fn failures_never_cause_two_instances_and_leave_exactly_one() {
    let mut lab = Lab::new();
    // A short lease, so that more failures fit into the time.
    lab.describe(
        "count: 3",
        "failover: { lease: 1s }\nservices: { writer: { command: [/shared/writer], restarts: 1000 } }",
    );
    lab.muster("up").success();
    let (mut resumed, mut times) = (BTreeMap::new(), BTreeMap::<Fault, Vec<Duration>>::new());
    let failures = count(5, 60);
    for fault in FAULTS.into_iter().cycle().take(failures) {
        let old = lab.storage.current();
        let (at, new) = cause(&mut lab, fault, &old, &mut resumed);
        assert!(new.fence > old.fence, "{fault:?}: {new:?} after {old:?}");
        times.entry(fault).or_default().push(new.at.saturating_sub(at));
    }
    let last = lab.storage.current();
    let instances = lab.shell("*", "grep -ls '/shared/[w]riter' /proc/[0-9]*/cmdline; true").success().stdout;
    assert_eq!(instances.matches("cmdline").count(), 1, "{instances}");
    // Storage that checks the token rejects a write after it has seen a higher one.
    let (mut accepted, mut rejected, mut overlap) = (&lab.storage.writes[0], 0, Duration::ZERO);
    for write in &lab.storage.writes {
        if write.fence < accepted.fence {
            let resumed = resumed.get(&write.fence).unwrap_or_else(|| panic!("{write:?} ran next to {accepted:?}"));
            (rejected, overlap) = (rejected + 1, overlap.max(write.at.saturating_sub(*resumed)));
        } else {
            assert!(write.fence > accepted.fence || write.is_from_instance_of(accepted), "{write:?} and {accepted:?}");
            accepted = write;
        }
    }
    assert!(accepted.is_from_instance_of(&last));
    figure("real-failures", failures);
    figure("longest-overlap-after-freeze-ms", overlap.as_millis());
    figure("stale-writes-rejected", rejected);
    for (fault, mut times) in times {
        times.sort_unstable();
        figure("median-ms-with-lease-of-1s", format!("{fault:?} {}", times[times.len() / 2].as_millis()));
    }
}
