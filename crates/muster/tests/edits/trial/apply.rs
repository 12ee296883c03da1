//! Applies a file, with or without a fault, and judges the plan and the result.

use std::time::Duration;

use muster_testkit::{Output, PATIENCE, wait_for};
use serde_json::Value;

use super::{FIRST, SECOND, Trial, last_lines, missing_effects, pause_unless, settled_snapshot};
use crate::laws::{self, Law, items};
use crate::model::{self, Settings};
use crate::sequence::{Action, Fault, Machines};
use crate::snapshot::{Difference, DifferenceKind, Snapshot};

/// How long a controller may take to bring a returned host up to date: more than two of its passes.
const CATCHING_UP_TIME: Duration = Duration::from_secs(40);

impl Trial<'_> {
    pub(super) fn apply(&mut self, settings: Settings, fault: Option<Fault>) {
        let mistake = match fault {
            Some(Fault::Mistake(mistake)) => Some(mistake),
            _ => None,
        };
        self.lab.write_file(&settings, mistake);
        self.history.push(settings.clone());
        self.former = std::mem::replace(&mut self.settings, settings);

        let before = self.lab.snapshot();
        let is_host_off = fault == Some(Fault::Off) && self.switch_off();
        let plan: Value = serde_json::from_str(&self.lab.plan("--diff").stdout).unwrap_or_default();
        let output = match fault {
            Some(Fault::Kill(events)) => self.lab.kill_up(events),
            _ => self.lab.up(""),
        };
        let after = self.lab.snapshot();
        if is_host_off {
            self.switch_on();
        }

        if output.code != 0 && !output.stdout.contains(r#""type":"run_started""#) {
            if fault != Some(Fault::Off) {
                self.check_plan(&Value::Null, &before, &after);
                self.check_refusal(&plan, &output);
            }
            return self.take_back_refused_file(fault);
        }
        if fault != Some(Fault::Off) {
            self.check_plan(&plan, &before, &after);
        }

        // A protected node keeps its machine, even if only a new one would match the file.
        let is_spared = items(&plan["actions"]).any(|action| action["spared"].is_string());
        self.is_converged = output.code == 0 && mistake.is_none() && !is_spared && !is_host_off;
        if self.is_converged && self.steps == 1 {
            self.fresh.insert(self.settings.clone(), settled_snapshot(&self.lab, &self.settings));
        }
        if matches!(fault, Some(Fault::Kill(_))) && output.code != 0 {
            self.ended_access.clear();
            return;
        }

        self.note_ended_access();
        if is_host_off && self.sequence.controller {
            self.check_access(CATCHING_UP_TIME, None);
        } else {
            self.check_access(Duration::ZERO, is_host_off.then_some(SECOND));
        }

        if self.is_converged {
            self.check_result();
        } else if mistake.is_some() {
            self.check_bad_edit(&output, &after.differences_from(&before));
        } else if output.code != 0 && !is_host_off {
            self.report(Law::Refusal, "up fails after it has begun", last_lines(&output));
        }
    }

    /// Returns whether the node stays off during the run: `up` starts a sandbox node, but cannot start a host.
    fn switch_off(&self) -> bool {
        let Some(machine) = self.lab.machine(SECOND) else { return false };
        let is_host = self.sequence.machines == Machines::Hosts;
        if is_host {
            machine.set_link("down");
        } else {
            machine.cut_power();
        }
        is_host
    }

    fn switch_on(&self) {
        self.lab.machine(SECOND).unwrap().set_link("up");
        let answers = || std::net::TcpStream::connect("10.91.0.12:22").is_ok();
        wait_for("the host's return", PATIENCE, || pause_unless(answers()).then_some(()));
    }

    fn take_back_refused_file(&mut self, fault: Option<Fault>) {
        self.settings = self.former.clone();
        self.history.pop();
        self.lab.write_file(&self.settings, None);
        if fault == Some(Fault::Off) {
            self.apply(self.settings.clone(), None);
        }
    }

    fn check_plan(&mut self, plan: &Value, before: &Snapshot, after: &Snapshot) {
        // Agents go on with the plan of a killed run, and a host that returns catches up.
        let previous = self.sequence.steps[..self.steps - 1].last().map(|step| &step.action);
        if matches!(previous, Some(Action::Up(Some(Fault::Kill(_) | Fault::Off)))) && !self.is_converged {
            return;
        }
        for change in laws::unplanned(plan, after.changes_since(before)) {
            let entries = laws::entries_for(plan, &change.place).join(", ");
            self.report(Law::Plan, &change, format!("{}; planned: {entries}", change.details()));
        }
    }

    /// A file that makes a fresh cluster may be refused only to protect data, or for a setting that cannot change.
    fn check_refusal(&mut self, plan: &Value, output: &Output) {
        let destroys = |action: &Value| action["verb"] == "replace" || action["verb"] == "remove";
        let protects = items(&plan["actions"]).any(|action| action["protected"] == true && destroys(action));
        let cannot_change = self.settings.0.iter().any(|(setting, value)| {
            let option = setting.rsplit('.').next().unwrap();
            *value != self.former.value(setting) && model::part_of(setting).may_refuse.iter().any(|it| it == option)
        });
        if !protects && !cannot_change {
            self.report(Law::Refusal, "up refuses the file", last_lines(output));
        }
    }

    fn note_ended_access(&mut self) {
        let current = self.fresh_snapshot();
        let differences = self.fresh.values().flat_map(|earlier| earlier.differences_from(&current));
        self.ended_access = differences.filter(|it| it.is_access() && it.kind == DifferenceKind::Extra).collect();
    }

    fn check_result(&mut self) {
        let fresh = self.fresh_snapshot();
        for fact in missing_effects(&fresh, &self.settings).collect::<Vec<_>>() {
            self.report(Law::Effect, format!("missing {fact}"), "a fresh cluster is ready without it".to_owned());
        }
        self.expect_none(Law::History, |lab| lab.snapshot_with_probes().differences_from(&fresh));

        let plan = self.lab.plan("").success().any_json();
        if !laws::is_empty(&plan) {
            self.report(Law::Plan, "not empty after up", laws::entries_for(&plan, FIRST).join(", "));
        }
    }

    /// Access and the effects of commands are not taken back, and new machines have nothing to return to.
    fn check_bad_edit(&mut self, output: &Output, changes: &[Difference]) {
        let events = output.stdout.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let failed: Vec<Value> = events.filter(|event| event["phase"] == "failed").collect();
        if output.code == 0 {
            let is_tolerated = self.settings.value("keep-going") == 1;
            if !is_tolerated {
                self.report(Law::Effect, "a bad edit succeeds", last_lines(output));
            }
            return;
        }
        if [FIRST, SECOND].iter().all(|node| failed.iter().any(|event| event["node"] == *node)) {
            self.report(Law::Rollout, "a bad edit reaches all nodes", String::new());
        }
        let is_reversible = |change: &&Difference| {
            !change.is_access() && !change.fact.contains("/srv/made-by") && change.fact != "machine"
        };
        if let Some(change) = changes.iter().find(is_reversible) {
            self.report(Law::Rollout, "a bad edit is not taken back", change.to_string());
        }
    }
}
