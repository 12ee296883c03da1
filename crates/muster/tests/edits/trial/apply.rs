//! Applies a file, with or without a fault, and judges the plan and the result.

use std::collections::BTreeSet;
use std::time::Duration;

use muster_testkit::{Output, PATIENCE, wait_for};
use serde_json::Value;

use super::{
    CONTROLLER_PASS, FIRST, SECOND, Trial, last_lines, may_lag, missing_effects, pause_unless, settled_snapshot,
};
use crate::laws::{self, Law, items};
use crate::model::{self, Settings};
use crate::sequence::{Action, Fault, Machines, Mistake};
use crate::snapshot::{Difference, DifferenceKind, Snapshot};

impl Trial<'_> {
    pub(super) fn apply(&mut self, settings: Settings, fault: Option<Fault>) {
        let mistake = match fault {
            Some(Fault::Mistake(mistake)) => Some(mistake),
            _ => None,
        };
        let version = self.rollback_target(&settings);
        self.lab.write_file(&settings, mistake);
        self.history.push(settings.clone());
        self.former = std::mem::replace(&mut self.settings, settings);

        let before = self.lab.snapshot();
        let has_worked = self.is_converged;
        let is_host_off = fault == Some(Fault::Off) && self.switch_off();
        let (plan, output) = self.plan_and_run(version, fault);
        self.note_given_up_files(&output);
        let has_failed = output.code != 0 && !self.has_kept_going(&output);
        let has_effects = !has_failed && !matches!(mistake, Some(Mistake::Broken(_)));
        let after = if has_effects { settled_snapshot(&self.lab, &self.settings) } else { self.lab.snapshot() };
        if is_host_off {
            self.switch_on();
        }

        let changes = self.changes_that_need_a_plan(&before, &after);
        if output.code != 0 && !output.stdout.contains(r#""type":"run_started""#) {
            self.check_plan(&Value::Null, changes);
            if !is_host_off && self.adopt_if_asked(&output) {
                return self.apply(self.settings.clone(), fault);
            }
            self.check_refusal(&plan, &output, is_host_off);
            return self.take_back_refused_file(fault);
        }
        self.planned.extend(items(&plan["actions"]).filter_map(|action| action["verb"].as_str()).map(str::to_owned));
        self.check_plan(&plan, changes);
        self.has_failed_run = has_failed;

        // A protected node keeps its machine, even if only a new one would match the file.
        let is_spared = items(&plan["actions"]).any(|action| action["spared"].is_string());
        self.is_converged = output.code == 0 && mistake.is_none() && !is_spared && !is_host_off;
        if self.is_converged && self.steps == 1 {
            self.fresh.insert(self.settings.clone(), self.lab.with_probes(after.clone()));
        }
        if matches!(fault, Some(Fault::Kill(_))) && output.code != 0 {
            // This run may not have ended anything yet, but what earlier ones have ended must not return.
            if !self.ended_access.is_empty() {
                let granted = self.fresh_snapshot();
                self.ended_access.retain(|access| !granted.has(&access.place, &access.fact));
                self.ended_access.retain(|access| !before.has(&access.place, &access.fact));
                self.check_access(Duration::ZERO, None);
            }
            return;
        }

        self.ended_access = self.access_beyond_file();
        if is_host_off && self.sequence.controller {
            self.check_access(2 * CONTROLLER_PASS, None);
        } else {
            self.check_access(Duration::ZERO, is_host_off.then_some(SECOND));
        }

        if self.is_converged {
            self.check_result();
        } else if mistake.is_some() && !(is_spared && output.code == 0) {
            self.check_bad_edit(&output);
            let must_be_reverted = has_failed || matches!(mistake, Some(Mistake::Broken(_)));
            if has_worked && must_be_reverted && self.settings.rolls_out() {
                self.check_rollout(&plan, &output, &before);
            }
        } else if output.code != 0 && !is_host_off && !output.stderr.contains("the plan ends access") {
            self.report(Law::Refusal, "up fails after it has begun", last_lines(&output));
        }
    }

    fn plan_and_run(&mut self, version: Option<u64>, fault: Option<Fault>) -> (Value, Output) {
        let plan = match version {
            Some(version) => self.lab.muster(&format!("rollback {version} --dry-run --json")),
            None => self.lab.plan("--diff"),
        };
        let output = match (version, fault) {
            (Some(version), _) => self.lab.rollback(version),
            (None, Some(Fault::Kill(events))) => self.lab.kill_up(events),
            (None, _) => self.lab.up(""),
        };
        if output.code == 0 && !matches!(fault, Some(Fault::Mistake(_))) {
            self.note_version();
        }
        (serde_json::from_str(&plan.stdout).unwrap_or_default(), output)
    }

    fn changes_that_need_a_plan(&self, before: &Snapshot, after: &Snapshot) -> Vec<Difference> {
        let mut changes = after.changes_since(before);
        match self.sequence.steps[self.steps - 1].action {
            // The services of that node move without a plan, and snapshots know its address only while it runs.
            Action::Up(Some(Fault::Off)) => changes.retain(|change| {
                change.place != SECOND && !may_lag(change) && !change.fact.starts_with(&format!("name {SECOND}"))
            }),
            // The agents are still writing. The next comparison with a fresh cluster finds such a file if it stays.
            Action::Up(Some(Fault::Kill(_))) => changes.retain(|change| !change.fact.contains(".muster-new-")),
            // A revert runs the former reloads, also those that the edit has removed.
            Action::Up(Some(Fault::Mistake(_))) if self.settings.rolls_out() => {
                changes.retain(|change| change.fact != "file /srv/made-by-reload");
                changes.retain(|change| !(change.fact.starts_with("folder ") && ends_access(change)));
            }
            _ => {}
        }
        changes
    }

    /// Returns whether the node stays off during the run: `up` starts a sandbox node, but cannot start a host.
    fn switch_off(&self) -> bool {
        let Some(machine) = self.lab.machine(SECOND) else { return false };
        match self.sequence.machines {
            Machines::Sandbox | Machines::Systemd => machine.cut_power(),
            Machines::Hosts => machine.set_link("down"),
            Machines::Used => self.lab.hosts.as_ref().unwrap().host("a2").cut_power(),
        }
        self.sequence.machines.are_hosts()
    }

    fn switch_on(&self) {
        if self.sequence.machines == Machines::Used {
            self.lab.hosts.as_ref().unwrap().host("a2").power_on();
        } else {
            self.lab.machine(SECOND).unwrap().set_link("up");
        }
        let answers = || std::net::TcpStream::connect("10.91.0.12:22").is_ok();
        wait_for("the host's return", PATIENCE, || pause_unless(answers()).then_some(()));
    }

    /// Follows the advice of a command that has refused a host which joined after the restored backup.
    pub(super) fn adopt_if_asked(&mut self, output: &Output) -> bool {
        let is_restored = self.sequence.steps[..self.steps - 1].iter().any(|step| step.action == Action::Restore);
        let is_asked = is_restored && output.stdout.contains("b-1") && output.stdout.contains("state adopt --file");
        let Some(file) = self.history.iter().rfind(|file| is_asked && file.value("second-group") > 0) else {
            return false;
        };
        self.lab.write_file(file, None);
        self.lab.muster("state adopt --file cluster.yaml --yes").success();
        true
    }

    fn take_back_refused_file(&mut self, fault: Option<Fault>) {
        self.settings = self.former.clone();
        self.history.pop();
        self.lab.write_file(&self.settings, None);
        if fault == Some(Fault::Off) {
            self.apply(self.settings.clone(), None);
        }
    }

    fn check_plan(&mut self, plan: &Value, mut changes: Vec<Difference>) {
        // Agents go on with the plan of a killed run, and a host that returns catches up.
        let previous = self.sequence.steps[..self.steps - 1].last().map(|step| &step.action);
        if matches!(previous, Some(Action::Up(Some(Fault::Kill(_) | Fault::Off)))) && !self.is_converged {
            return;
        }
        // Only ready nodes take tasks, so the worker that an earlier plan has listed starts with the repair of its node.
        changes.retain(|change| {
            !(self.has_failed_run && change.kind == DifferenceKind::Extra && change.fact == "process muster worker")
        });
        for change in laws::unplanned(plan, changes) {
            let entries = laws::entries_for(plan, &change.place).join(", ");
            self.report(Law::Plan, &change, format!("{}; planned: {entries}", change.details()));
        }
    }

    /// A file that makes a fresh cluster may be refused only to protect data, or for a setting that cannot change.
    /// A host that is off is a reason too, unless the file ends access. With rollouts, a VPN needs a run of its own.
    fn check_refusal(&mut self, plan: &Value, output: &Output, is_host_off: bool) {
        let destroys = |action: &Value| action["verb"] == "replace" || action["verb"] == "remove";
        let protects = items(&plan["actions"]).any(|action| action["protected"] == true && destroys(action))
            || items(&plan["changes"]).any(|change| change["protected"] == true && change["kind"] == "configuration");
        let cannot_change = self.history.iter().flat_map(|file| file.0.keys()).any(|setting| {
            let option = setting.rsplit('.').next().unwrap();
            let value = self.settings.value(setting);
            let was_edited = self.former.value(setting) != value
                || value > 0 && self.history.iter().any(|file| file.value(setting) != value);
            was_edited && model::part_of(setting).may_refuse.iter().any(|it| it == option)
        });
        let can_wait = is_host_off && self.access_beyond_file().is_subset(&self.ended_access);
        // The nodes may have completed a command of a killed run, which only a new machine takes back.
        let mut earlier = self.sequence.steps[..self.steps - 1].iter();
        let has_run_commands = output.to_string().contains("requires the node to be replaced")
            && earlier.any(|step| matches!(step.action, Action::Up(Some(Fault::Kill(_))) | Action::Restore));
        let needs_two_runs = output.stdout.contains("apply `vpn` in a run of its own") && self.edits_more_than_vpn();
        // A restored state does not know the data that a recipe has written since the backup.
        let has_unknown_data = output.stdout.contains("may change or delete what is already there")
            && !self.data.is_empty()
            && self.sequence.steps[..self.steps - 1].iter().any(|step| step.action == Action::Restore);
        if !protects && !has_unknown_data && !cannot_change && !can_wait && !has_run_commands && !needs_two_runs {
            self.report(Law::Refusal, "up refuses the file", last_lines(output));
        }
    }

    /// After a run that has not converged, the cluster may have any earlier file.
    fn edits_more_than_vpn(&self) -> bool {
        let mut settings = self.settings.0.keys().chain(self.former.0.keys());
        let is_other = |setting: &String| !setting.starts_with("vpn") && setting != "second-group";
        let has_mistake = matches!(self.sequence.steps[self.steps - 1].action, Action::Up(Some(Fault::Mistake(_))));
        has_mistake
            || !self.is_converged
            || settings.any(|setting| is_other(setting) && self.settings.value(setting) != self.former.value(setting))
    }

    /// The access that earlier files give, and the current one does not.
    fn access_beyond_file(&mut self) -> BTreeSet<Difference> {
        let current = self.fresh_snapshot();
        let differences = self.fresh.values().flat_map(|earlier| earlier.differences_from(&current));
        differences.filter(|it| it.is_access() && it.kind == DifferenceKind::Extra).collect()
    }

    fn check_result(&mut self) {
        let fresh = self.fresh_snapshot();
        for fact in missing_effects(&fresh, &self.settings).collect::<Vec<_>>() {
            self.report(Law::Effect, format!("missing {fact}"), "a fresh cluster is ready without it".to_owned());
        }
        let was_edited = self.sequence.steps[..self.steps].iter().any(|step| matches!(step.action, Action::Hand(_)));
        let prunes = self.history.iter().all(crate::model::Settings::prunes) && !was_edited;
        self.expect_none(Law::History, |lab| {
            let differences = lab.with_probes(lab.snapshot()).differences_from(&fresh);
            if differences.is_empty() {
                return differences;
            }
            let status = lab.muster("status --json").any_json();
            let mut differences = laws::not_kept(&status, prunes, differences);
            differences.retain(|difference| !laws::is_reported_secret(&status, difference));
            differences
        });

        let plan = self.lab.plan("").success().any_json();
        if !laws::is_empty(&plan) {
            self.report(Law::Plan, "not empty after up", laws::entries_for(&plan, FIRST).join(", "));
        } else if self.steps == 1 {
            // Otherwise a `drift` that always complains would pass.
            let drift = self.lab.muster("drift --json").any_json();
            for finding in items(&drift["findings"]).filter(|finding| finding["level"] == "configuration") {
                self.report(Law::Effect, "drift in a new cluster", finding.to_string());
            }
        }
    }

    /// With `keep_going`, the nodes become ready and keep the edit. Only the exit code shows a failed command.
    fn has_kept_going(&self, output: &Output) -> bool {
        self.settings.value("keep-going") == 1 && output.code == 3 && failed_nodes(output).is_empty()
    }

    fn check_bad_edit(&mut self, output: &Output) {
        if output.code == 0 {
            return self.report(Law::Effect, "a bad edit succeeds", last_lines(output));
        }
        if !self.has_kept_going(output) && (failed_nodes(output).is_empty() || ![1, 3, 4].contains(&output.code)) {
            self.report(Law::Effect, "a bad edit is not reported as the failure of a node", last_lines(output));
        }
    }

    /// Ended or replaced access and what is listed as kept are not taken back. New machines have nothing to return to.
    fn check_rollout(&mut self, plan: &Value, output: &Output, before: &Snapshot) {
        let failed = failed_nodes(output);
        let is_new = |node| items(&plan["actions"]).any(|action| action["node"] == node && action["verb"] == "create");
        if [FIRST, SECOND].into_iter().all(|node| failed.contains(node) && !is_new(node)) {
            self.report(Law::Rollout, "a bad edit reaches all nodes", String::new());
        }

        let status = self.lab.muster("status --json").any_json();
        let fresh = self.fresh[&self.former].clone();
        self.expect_none(Law::Rollout, |lab| {
            // A revert also repairs changes by hand.
            let after = lab.snapshot();
            let wrong = after.differences_from(&fresh);
            let mut changes = after.differences_from(before);
            changes.retain(|change| change.is_about_one_of(&wrong));
            // A change by hand may have ended the access before the edit replaced it.
            let ended = changes.iter().cloned().chain(after.differences_from(&fresh));
            let ended: Vec<Difference> = ended.filter(ends_access).collect();
            changes.retain(|change| !ends_access(change) && !ended.iter().any(|old| replaces(change, old)));
            laws::not_kept(&status, true, laws::reversible(plan, changes))
        });
    }
}

/// The folder of a key, and the duty to change a password, end together with them. A removed account expires on day 2.
fn ends_access(change: &Difference) -> bool {
    match &change.kind {
        DifferenceKind::Missing => change.is_access() || change.fact.ends_with("/.ssh"),
        DifferenceKind::Field { name, found, .. } => *name == "must_change" || *name == "expiry" && found == "2",
        DifferenceKind::Extra => false,
    }
}

/// Whether a user has got another key, password or sudo rule for the one that has ended.
fn replaces(new: &Difference, ended: &Difference) -> bool {
    let has_same_kind_and_user = new.fact.split(' ').take(2).eq(ended.fact.split(' ').take(2));
    new.is_access() && !new.fact.starts_with("member ") && new.place == ended.place && has_same_kind_and_user
}

fn failed_nodes(output: &Output) -> BTreeSet<String> {
    let events = output.stdout.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let failures = events.filter(|event| event["phase"] == "failed");
    failures.filter_map(|event| event["node"].as_str().map(str::to_owned)).collect()
}
