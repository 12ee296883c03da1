//! Operates clusters of a released version with today's program, and goes back to the released one.

mod place;

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use serde_json::json;
use xtask::soaks::Tests;
use xtask::soaks::record::Outcome;

use super::released::{self, Released};
use super::{Part, test_programs};
use crate::soak::upgrade::place::{Installation, UpgradeSetup};

/// Versions 0.3 and 0.4. Their clusters must remain usable, and they must be able to return.
const RECENT: [&str; 2] = ["ad2c402", "4548ccf4"];
/// The releases before these. Their states and backups must open.
const OLDER: [&str; 2] = ["b4b516b", "9ac127e"];
const VERSION: &str = env!("CARGO_PKG_VERSION");

const WEB: [&str; 2] = ["web-1", "web-2"];
const ALL: [&str; 3] = ["tasks-1", "web-1", "web-2"];
/// The program in a node. Its `muster serve` and `muster worker` have no connection to the ones of this machine.
const IN_NODE: &str = "/run/muster/bin/muster";

/// What a part does with a cluster of the released program.
#[derive(Clone, Copy)]
enum Scenario {
    /// Today's program takes over, from this place.
    Operate(Installation),
    /// Then the released program returns.
    GoBack,
    /// Today's program opens the state, and restores the backup of the released one.
    Restore,
}

const SCENARIOS: [(&str, Scenario); 4] = [
    ("replaced", Scenario::Operate(Installation::Replaced)),
    ("beside", Scenario::Operate(Installation::Beside)),
    ("downgrade", Scenario::GoBack),
    ("restored", Scenario::Restore),
];

pub(super) fn parts(commit: Option<&str>) -> Result<Vec<Part>> {
    muster_testkit::require_nodes();
    let today = crate::bench::build()?;
    let mut parts = Vec::new();
    for commit in commit.map_or_else(|| [OLDER, RECENT].concat(), |commit| vec![commit]) {
        let applies = |scenario| matches!(scenario, Scenario::Restore) || !OLDER.contains(&commit);
        for (name, scenario) in SCENARIOS.into_iter().filter(|(_, scenario)| applies(*scenario)) {
            let (name, commit, today) = (format!("{name} {commit}"), commit.to_owned(), today.clone());
            let run = move |figures: &mut Vec<String>| run(&released::build(&commit)?, &today, scenario, figures);
            parts.push(Part { name, run: Box::new(run) });
        }
    }

    let on_hosts = Tests::new("--workspace --test vpn", &["upgrade::"]).with_packages(&["jq"]);
    parts.extend(test_programs::parts(&on_hosts, Some(commit.unwrap_or(RECENT[0])))?);
    Ok(parts)
}

fn run(released: &Released, today: &Path, scenario: Scenario, figures: &mut Vec<String>) -> Result<Outcome> {
    figures.push(format!("released {}", released.commit));
    match scenario {
        Scenario::Operate(installation) => {
            let mut place = UpgradeSetup::new(released, today, installation)?;
            let restarted = operate(&mut place)?;
            figures.push(format!("commands {}", place.commands));
            figures.push(format!("agents-restarted-by-upgrade {restarted}"));
        }
        Scenario::GoBack => go_back(&mut UpgradeSetup::new(released, today, Installation::Beside)?)?,
        Scenario::Restore => restore(&mut UpgradeSetup::new(released, today, Installation::Beside)?)?,
    }
    Ok(Outcome::Passed)
}

/// Performs every operation on a cluster of the released program. Returns the number of agents that `upgrade` restarted.
fn operate(place: &mut UpgradeSetup) -> Result<usize> {
    place.create_with_released()?;
    place.install_today()?;
    inspect(place)?;
    edit(place, "for the released agents")?;
    place.check_agents(&place.released_version.clone())?;
    let restarted = upgrade(place)?;
    inspect(place)?;
    edit(place, "after the upgrade")?;
    if restarted > 0 && place.is_of_0_3() {
        remove_files(place)?;
    }
    scale(place)?;
    power(place)?;
    resize(place)?;
    place.remove()?;
    Ok(restarted)
}

fn inspect(place: &mut UpgradeSetup) -> Result<()> {
    place.check(&ALL, "ready")?;
    let plan = place.today(&["plan"])?;
    for verb in ["create", "start", "replace", "remove"] {
        ensure!(plan["summary"][verb] == 0, "the plan for an unchanged file wants to {verb} nodes: {plan:#}");
    }
    let up = place.today(&["up"])?;
    ensure!(up["counts"]["failed"] == 0 && up["counts"]["replaced"] == 0, "`up` has replaced or lost nodes: {up:#}");
    place.check(&ALL, "ready")?;
    let plan = place.today(&["plan"])?;
    ensure!(plan["summary"]["keep"] == ALL.len(), "the plan is not empty after `up`: {plan:#}");
    let drift = place.today(&["drift"])?;
    ensure!(drift["findings"] == json!([]), "there is drift in an untouched cluster: {drift:#}");
    let listed = place.today(&["ls"])?;
    ensure!(listed["clusters"][0]["ready"] == ALL.len(), "`ls` does not know all nodes: {listed:#}");
    for (node, text) in place.exec(&WEB, &["cat", "/etc/hello"])? {
        ensure!(text.starts_with(&format!("hello from {node} ")), "{node} has another file: {text}");
    }
    check_services(place)
}

/// Changes two files of the nodes in `web`, which must keep their machines.
fn edit(place: &mut UpgradeSetup, text: &'static str) -> Result<()> {
    place.message = text;
    place.write_file();
    let plan = place.today(&["plan"])?;
    let summary = &plan["summary"];
    ensure!(summary["configure"] == WEB.len() && summary["keep"] == 1, "the edit concerns two nodes: {plan:#}");

    place.today(&["up"])?;
    place.check(&ALL, "ready")?;
    for (node, found) in place.exec(&WEB, &["cat", "/etc/message", "/etc/notice"])? {
        ensure!(found == text.repeat(2), "{node} has not applied the edit `{text}`: {found}");
    }
    place.today(&["plan", "--detailed-exitcode"]).map(drop)
}

/// A new file leaves the nodes again. One of the released version has no record, so it is kept and listed.
fn remove_files(place: &mut UpgradeSetup) -> Result<()> {
    for path in ["/etc/message.new", "/etc/other"] {
        place.write_with_path(path);
        place.today(&["up"])?;
    }
    for (node, found) in place.exec(&WEB, &["find", "/etc", "-name", "message*"])? {
        ensure!(found == "/etc/message\n", "{node} has the wrong files: {found}");
    }
    let status = place.today(&["status"])?;
    ensure!(status["kept"][0]["item"] == "file:/etc/message", "the old file is not listed: {status:#}");

    place.write_file();
    place.today(&["up"]).map(drop)
}

/// The web server behind the published port, and the task queue with its worker.
fn check_services(place: &mut UpgradeSetup) -> Result<()> {
    let page = place.fetch("/hostname")?;
    ensure!(page.ends_with("\r\n\r\ntasks-1\n"), "the published port does not lead to the service: {page}");
    let kept = place.exec(&["tasks-1"], &[IN_NODE, "task", "result", "1"])?;
    ensure!(kept["tasks-1"] == "kept\n", "the result of the first task is lost: {kept:?}");
    let done = place.exec(&["tasks-1"], &[IN_NODE, "task", "submit", "--wait", "--", "echo", "done"])?;
    ensure!(done["tasks-1"] == "done\n", "the worker runs no task: {done:?}");
    Ok(())
}

/// Agents are restarted if today's program has a higher version number, and the nodes start with it.
fn upgrade(place: &mut UpgradeSetup) -> Result<usize> {
    let restarts = match (place.released_version != VERSION, place.installation) {
        (false, _) => 0,
        (true, Installation::Replaced) => ALL.len(),
        (true, Installation::Beside) => {
            let failed = place.today_fails(&["upgrade"])?;
            ensure!(failed.contains("start with another program"), "`upgrade` gives no reason: {failed}");
            return Ok(0);
        }
    };
    let preview = place.today(&["upgrade", "--dry-run"])?;
    let cluster = &preview["clusters"][0];
    let is_right = cluster["behind"].as_array().map(Vec::len) == Some(restarts) && cluster["problems"] == json!([]);
    ensure!(is_right && !cluster["notes"].to_string().contains("slurm"), "the preview is wrong: {preview:#}");
    let upgraded = place.today(&["upgrade"])?;
    let nodes = upgraded["nodes"].as_array().context("the document has nodes")?;
    ensure!(nodes.len() == restarts, "`upgrade` should restart {restarts} agents: {upgraded:#}");
    place.check_agents(VERSION)?;
    place.check(&ALL, "ready")?;
    check_services(place)?;
    Ok(restarts)
}

fn scale(place: &mut UpgradeSetup) -> Result<()> {
    let grown = place.today(&["scale", "web=3"])?;
    ensure!(grown["counts"]["created"] == 1 && grown["counts"]["replaced"] == 0, "`scale` did not add one: {grown:#}");
    place.check(&["tasks-1", "web-1", "web-2", "web-3"], "ready")?;
    for (node, text) in place.exec(&["web-1", "web-3"], &["cat", "/etc/hello"])? {
        ensure!(text.contains("web-3 "), "{node} was not told of the new node: {text}");
    }
    let shrunk = place.today(&["scale", "web=2", "--yes"])?;
    ensure!(shrunk["removed"] == json!(["web-3"]), "`scale` did not remove the last node: {shrunk:#}");
    place.check(&ALL, "ready")
}

fn power(place: &mut UpgradeSetup) -> Result<()> {
    let rebooted = place.today(&["node", "reboot", "tasks-1,web-1"])?;
    ensure!(rebooted["counts"]["failed"] == 0, "a node did not survive its reboot: {rebooted:#}");
    place.check(&ALL, "ready")?;
    check_services(place)?;
    let stopped = place.today(&["stop"])?;
    ensure!(stopped["counts"]["failed"] == 0, "a node could not be stopped: {stopped:#}");
    place.check(&ALL, "stopped")?;
    let started = place.today(&["start"])?;
    ensure!(started["counts"]["started"] == ALL.len(), "not all nodes were started: {started:#}");
    place.check(&ALL, "ready")?;
    check_services(place)
}

/// Supervisors that cannot change the limits of a machine get new machines instead; the plan must know which they are.
fn resize(place: &mut UpgradeSetup) -> Result<()> {
    place.memory = "256M";
    place.write_file();
    let plan = place.today(&["plan"])?;
    let number = |verb: &str| plan["summary"][verb].as_u64().unwrap_or_default();
    let (replaced, changed) = (number("replace"), number("replace") + number("configure"));
    ensure!(changed == 2 && number("keep") == 1, "two nodes should get another size: {plan:#}");
    let resized = place.today(&["up", "--yes", &format!("--allow-destroy={replaced}")])?;
    ensure!(
        resized["counts"]["replaced"] == replaced && resized["counts"]["failed"] == 0,
        "not as planned: {resized:#}"
    );
    if replaced > 0 {
        place.expect_new_machines(&WEB);
    }
    place.check(&ALL, "ready")?;
    let plan = place.today(&["plan"])?;
    ensure!(plan["summary"]["keep"] == ALL.len(), "the plan is not empty after another size: {plan:#}");
    Ok(())
}

/// Follows the guide to upgrades.
fn go_back(place: &mut UpgradeSetup) -> Result<()> {
    place.create_with_released()?;
    edit(place, "by today's program")?;
    if place.is_of_0_3() {
        check_refusals(place)?;
        place.stop_todays_reaper()?;
        place.move_state_away()?;
        place.released(&["state", "restore", &place.backup_of_conversion(), "--yes"]).success();
    }

    place.released(&["up", "--yes"]).success();
    place.check(&ALL, "ready")?;
    check_services(place)?;
    place.remove()
}

fn restore(place: &mut UpgradeSetup) -> Result<()> {
    place.create_with_released()?;
    place.released(&["backup", "before"]).success();
    inspect(place)?;

    place.move_state_away()?;
    place.today(&["state", "restore", "before", "--yes"])?;
    // A restore leaves out the expiry, whose date may have passed.
    let plan = place.today(&["plan"])?;
    let changes = plan["changes"].as_array().context("a plan has changes")?;
    let is_only_expiry = changes.len() == 1 && changes[0].to_string().contains("expiry");
    ensure!(is_only_expiry && plan["summary"]["keep"] == ALL.len(), "the restore has lost something: {plan:#}");
    place.today(&["up", "--yes"])?;
    inspect(place)?;
    place.remove()
}

/// The released program would erase what it does not know, such as the protection of a machine.
fn check_refusals(place: &mut UpgradeSetup) -> Result<()> {
    for line in ["up --yes", "scale web=1 --yes", "down --yes", "state sweep --yes", "operator add ada"] {
        let output = place.released(&line.split(' ').collect::<Vec<_>>());
        let is_refused = output.code != 0 && output.stderr.contains("newer version");
        ensure!(is_refused, "the released program does not refuse the state: {output}");
    }
    place.check(&ALL, "ready")
}
