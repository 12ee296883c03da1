//! Follows the guide to `PostgreSQL`, and lets its client commit rows through planned work and failures.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use muster_testkit::services::NodeProcesses;
use muster_testkit::{Sandbox, count, figure, guide, program, require_nodes, skipped, wait_for};
use nix::sys::signal::Signal;

use crate::Lab;

const GUIDE: &str = include_str!("../../../../docs/guides/postgresql.md");
const LIMIT: Duration = Duration::from_mins(5);

fn install(program: impl AsRef<Path>, path: &Path) {
    fs_err::copy(program, path.with_extension("new")).unwrap();
    fs_err::rename(path.with_extension("new"), path).unwrap();
}

/// The number of nodes with a process whose working directory is this folder.
fn servers(data: &Path) -> usize {
    let id = |path: &Path| fs_err::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    let data = id(data).unwrap();
    let is_server = |process: &PathBuf| id(&process.join("cwd")) == Some(data);
    let found: Vec<PathBuf> =
        fs_err::read_dir("/proc").unwrap().flatten().map(|entry| entry.path()).filter(is_server).collect();
    // Only those that still exist after the search have existed at the same time.
    found.iter().filter_map(|process| fs_err::read_link(process.join("ns/net")).ok()).collect::<BTreeSet<_>>().len()
}

fn run(lab: &Lab, line: &str) {
    guide::shell(&lab.sandbox, line).wait_within(LIMIT).success();
}

fn acknowledged(lab: &Lab) -> usize {
    lab.shell("app-1", "wc -l </root/acknowledged").stdout.trim().parse().unwrap_or(0)
}

fn until_rows_are_committed(lab: &Lab) {
    let before = acknowledged(lab);
    wait_for("new rows", LIMIT, || (acknowledged(lab) > before + 2).then_some(()));
}

fn crash_recoveries(lab: &Lab) -> usize {
    let found = lab.shell("@db", "grep -h 'automatic recovery in progress' /var/log/postgresql/*.log; test $? != 2");
    found.success().stdout.matches("automatic recovery").count()
}

fn cause_fault(lab: &Lab, fault: &str) {
    let (before, name) = (lab.service("db"), lab.node_of("db"));
    let node = NodeProcesses::of(&lab.sandbox, &name);
    match fault {
        "server" => _ = node.signal(Signal::SIGKILL, |_, words| words.contains("bin/postgres")),
        "agent" => drop(lab.shell(&name, "systemctl kill --signal=KILL --kill-who=main muster-agent")),
        "power" => _ = node.signal(Signal::SIGKILL, |_, _| true),
        "link" => _ = node.set_link("down"),
        hook => lab.filter(&name, &[hook]),
    }
    wait_for(&format!("a start after the fault `{fault}`"), LIMIT, || {
        let now = lab.service("db");
        (now["state"] == "running" && now["fence"].as_u64() > before["fence"].as_u64()).then_some(())
    });
    until_rows_are_committed(lab);
    match fault {
        "power" => run(lab, &format!("muster node start {name}")),
        "link" => _ = node.set_link("up"),
        "input" | "output" => lab.filter(&name, &[]),
        _ => {}
    }
    wait_for("all voters", LIMIT, || {
        let status = lab.muster("service status --json").json();
        status["warnings"].as_array()?.iter().all(|text| text.to_string().contains("was slow")).then_some(())
    });
}

#[test]
#[ignore = "soak services"]
fn no_row_is_lost_and_no_two_servers_run() {
    require_nodes();
    let Some(released) = std::env::var_os("MUSTER_TEST_RELEASED") else {
        skipped("`cargo xtask soak services` builds the released program")
    };
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let program = folder.path().join("muster");
    install(released, &program);
    let lab = Lab::of(Sandbox::new(&program).with_images());
    let (setup, rest) = GUIDE.split_once("## Planned work").unwrap();
    let (planned, verification) = rest.split_once("## Failures").unwrap();
    // The released program does not know the key `packages`.
    let setup = setup.replace("    packages:", "    cloud_init:\n      packages:");
    guide::run(&lab.sandbox, &setup);
    until_rows_are_committed(&lab);
    let (data, (watching, ended)) =
        (lab.sandbox.work().join("storage/postgresql/15/main"), mpsc::sync_channel::<()>(0));
    let watcher = std::thread::spawn(move || {
        let mut samples = BTreeMap::<usize, usize>::new();
        while ended.recv_timeout(Duration::from_millis(50)) == Err(RecvTimeoutError::Timeout) {
            *samples.entry(servers(&data)).or_default() += 1;
        }
        samples
    });
    let before = crash_recoveries(&lab);
    install(program!(), &program);
    let old = lab.node_of("db");
    run(&lab, "muster upgrade");
    assert_ne!(lab.node_of("db"), old);
    until_rows_are_committed(&lab);
    guide::run(&lab.sandbox, planned);
    until_rows_are_committed(&lab);
    run(&lab, "muster stop; muster start");
    until_rows_are_committed(&lab);
    assert_eq!(crash_recoveries(&lab), before, "{}", lab.muster("service logs db"));
    let faults = count(6, 12);
    for fault in ["server", "agent", "input", "power", "output", "link"].into_iter().cycle().take(faults) {
        cause_fault(&lab, fault);
    }
    let recoveries = crash_recoveries(&lab) - before;
    assert!(recoveries > 0, "the logs must show the failures");
    drop(watching);
    let samples = watcher.join().unwrap();
    assert_eq!(samples.keys().max(), Some(&1), "{samples:?}");
    figure("failures", faults);
    figure("crash-recoveries-after-failures", recoveries);
    figure("samples-with-at-most-one-server", samples.values().sum::<usize>());
    figure("acknowledged-rows", acknowledged(&lab));
    guide::run(&lab.sandbox, verification);
}

#[test]
#[ignore = "soak services"]
fn the_guide_works_with_this_version_alone() {
    require_nodes();
    guide::run(&Sandbox::new(program!()).with_images(), GUIDE);
}
