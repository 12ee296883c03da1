//! Upgrades and operates the clusters of the releases with today's program, and opens their states and backups.

mod place;

use std::path::Path;

use anyhow::{Result, ensure};
use serde_json::json;
use xtask::soaks::Tests;
use xtask::soaks::record::Outcome;

use super::released::{self, Released};
use super::{Part, test_programs};
use crate::soak::upgrade::place::{Installation, UpgradeSetup};

/// Versions 0.3, 0.4 and 0.5. One `up` must upgrade their clusters.
const RECENT: [&str; 3] = ["ad2c402", "4548ccf4", "0feac4ab"];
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
    /// Today's program opens the state, and restores the backup of the released one.
    Restore,
}

const SCENARIOS: [(&str, Scenario); 3] = [
    ("replaced", Scenario::Operate(Installation::Replaced)),
    ("beside", Scenario::Operate(Installation::Beside)),
    ("restored", Scenario::Restore),
];

pub(super) fn parts(commit: Option<&str>) -> Result<Vec<Part>> {
    muster_testkit::require_nodes();
    let today = test_programs::todays_program()?;
    let mut parts = Vec::new();
    for commit in commit.map_or_else(|| [&OLDER[..], &RECENT].concat(), |commit| vec![commit]) {
        let applies = |scenario| matches!(scenario, Scenario::Restore) || !OLDER.contains(&commit);
        for (name, scenario) in SCENARIOS.into_iter().filter(|(_, scenario)| applies(*scenario)) {
            let (name, commit, today) = (format!("{name} {commit}"), commit.to_owned(), today.clone());
            let run = move |figures: &mut Vec<String>| run(&released::build(&commit)?, &today, scenario, figures);
            parts.push(Part { name, run: Box::new(run) });
        }
        if !OLDER.contains(&commit) {
            let on_hosts = Tests::new("--workspace --test vpn", &["upgrade::"]).with_packages(&["jq"]);
            let on_hosts = test_programs::parts(&on_hosts, Some(commit))?;
            parts.extend(on_hosts.into_iter().map(|part| Part { name: format!("hosts {commit}"), ..part }));
        }
    }
    Ok(parts)
}

fn run(released: &Released, today: &Path, scenario: Scenario, figures: &mut Vec<String>) -> Result<Outcome> {
    figures.push(format!("released {}", released.commit));
    match scenario {
        Scenario::Operate(installation) => {
            let mut place = UpgradeSetup::new(released, today, installation)?;
            operate(&mut place)?;
            figures.push(format!("commands {}", place.commands));
        }
        Scenario::Restore => restore(&mut UpgradeSetup::new(released, today, Installation::Beside)?)?,
    }
    Ok(Outcome::Passed)
}

/// Performs every operation on a cluster of the released program.
fn operate(place: &mut UpgradeSetup) -> Result<()> {
    place.create_with_released()?;
    place.install_today()?;
    preview(place)?;
    look(place)?;
    place.check_agents(&place.released_version.clone())?;
    upgrade(place)?;
    edit(place, "after the upgrade")?;
    remove_file(place)?;
    scale(place)?;
    power(place)?;
    resize(place)?;
    place.remove()
}

/// The preview lists all agents, and leaves the state to the released program.
fn preview(place: &mut UpgradeSetup) -> Result<()> {
    let preview = place.today(&["upgrade", "--dry-run"])?;
    let cluster = &preview["clusters"][0];
    let is_right = cluster["behind"].as_array().map(Vec::len) == Some(ALL.len()) && cluster["problems"] == json!([]);
    ensure!(is_right && !cluster["notes"].to_string().contains("slurm"), "the preview is wrong: {preview:#}");
    ensure!(preview["backup"].is_string(), "the preview does not announce the conversion: {preview:#}");
    place.released(&["status"]).success();
    Ok(())
}

/// `status` and `plan` work before the upgrade, and no machine is to be replaced.
fn look(place: &mut UpgradeSetup) -> Result<()> {
    place.check(&ALL, "ready")?;
    let plan = place.today(&["plan"])?;
    for verb in ["create", "start", "replace", "remove"] {
        ensure!(plan["summary"][verb] == 0, "the plan for an unchanged file wants to {verb} nodes: {plan:#}");
    }
    Ok(())
}

/// One `up` upgrades all agents. Sandbox nodes restart for that, so it needs consent.
fn upgrade(place: &mut UpgradeSetup) -> Result<()> {
    let up = place.today(&["up", "--yes"])?;
    ensure!(up["counts"]["failed"] == 0 && up["counts"]["replaced"] == 0, "`up` has replaced or lost nodes: {up:#}");
    place.check_agents(VERSION)?;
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

/// A file of the released program leaves the nodes, or is listed as kept if its agent had not recorded it.
fn remove_file(place: &mut UpgradeSetup) -> Result<()> {
    place.write_with_path("/etc/other");
    place.today(&["up", "--yes"])?;
    let status = place.today(&["status"])?;
    let is_kept = status["kept"].to_string().contains("file:/etc/message");
    for (node, found) in place.exec(&WEB, &["find", "/etc", "-name", "message"])? {
        ensure!(found.is_empty() != is_kept, "{node} has `{found}`, which does not fit the status: {status:#}");
    }

    place.write_file();
    place.today(&["up", "--yes"]).map(drop)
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

/// The nodes keep their machines.
fn resize(place: &mut UpgradeSetup) -> Result<()> {
    place.memory = "256M";
    place.write_file();
    let plan = place.today(&["plan"])?;
    ensure!(plan["summary"]["configure"] == 2 && plan["summary"]["keep"] == 1, "two nodes need another size: {plan:#}");
    let resized = place.today(&["up", "--yes"])?;
    ensure!(resized["counts"]["failed"] == 0, "not as planned: {resized:#}");
    place.check(&ALL, "ready")?;
    let plan = place.today(&["plan"])?;
    ensure!(plan["summary"]["keep"] == ALL.len(), "the plan is not empty after another size: {plan:#}");
    Ok(())
}

/// Opens the state of the released program, and then its backup in place of a lost state.
fn restore(place: &mut UpgradeSetup) -> Result<()> {
    place.create_with_released()?;
    place.released(&["operator", "add", "ada"]).success();
    // All releases know the command under this name.
    place.released(&["backup", "before"]).success();
    preview(place)?;
    check_contents(place)?;
    check_refusals(place)?;

    place.move_state_away()?;
    place.today(&["state", "verify", "before"])?;
    place.today(&["state", "restore", "before", "--yes"])?;
    check_contents(place)?;
    upgrade(place)?;
    place.remove()
}

/// The records of the nodes, the keys, the saved file, the operators and the audit log.
fn check_contents(place: &mut UpgradeSetup) -> Result<()> {
    look(place)?;
    let saved = place.today(&["plan", "--saved"])?;
    ensure!(saved["actions"].as_array().map(Vec::len) == Some(ALL.len()), "the saved file is incomplete: {saved:#}");
    let history = place.today(&["history"])?;
    ensure!(history["current"] == 1, "the saved file is no version: {history:#}");
    let operators = place.today(&["operator", "ls"])?;
    ensure!(operators.to_string().contains("ada"), "the operator is lost: {operators:#}");
    // Version 0.1 has logged only runs.
    let logged = if place.released_version.starts_with("0.1.") { "muster up" } else { "echo kept" };
    let audit = place.today(&["audit", place::CLUSTER])?;
    ensure!(audit.to_string().contains(logged), "`{logged}` is not in the audit log: {audit:#}");
    Ok(())
}

/// The released program would ignore or erase what it does not know.
fn check_refusals(place: &mut UpgradeSetup) -> Result<()> {
    for line in ["up --yes", "scale web=3 --yes", "down --yes"] {
        let output = place.released(&line.split(' ').collect::<Vec<_>>());
        let is_refused = output.code != 0 && output.stderr.contains("newer version");
        ensure!(is_refused, "the released program does not refuse the state: {output}");
    }
    place.check(&ALL, "ready")
}
