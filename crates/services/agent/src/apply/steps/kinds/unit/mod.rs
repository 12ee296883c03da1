//! Starts, restarts, stops and masks systemd units.

pub(in crate::apply) mod boot;
pub(in crate::apply) mod conditions;
mod preparation;
mod record;
pub(in crate::apply) mod removal;
pub(in crate::apply) mod takeover;
pub(in crate::apply) mod watched_folders;

use std::collections::BTreeSet;
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use async_trait::async_trait;
use muster_api::Difference;
use muster_cloudinit::{Unit, UnitState};
use muster_types::Timestamp;

pub(crate) use preparation::adopt;
pub(in crate::apply) use preparation::{is_held, prepare};
use record::{Inputs, Record, inputs};

use super::reload::run_script;
use crate::apply::journal::StepDetails;
use crate::apply::shell::SHELL;
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::{Applies, Forecast, Observation};
use crate::apply::steps::systemd::{self, Rest, Status};
use crate::apply::steps::{Applied, Context, Machine, StepError, services, undo};
use crate::apply::subprocess;

/// Prints what the unit `$0` has logged since the time `$1`.
const JOURNAL: &str = r#"echo "$0 does not start:"; journalctl --sync
journalctl --quiet --output=cat --since=@"$1" --unit="$0" | tail -n 18"#;

/// What a unit needs to reach its declared state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Action {
    Unmask,
    Enable,
    Start,
    Reload,
    Restart,
    Stop,
    Disable,
    Mask,
}

impl Action {
    /// The command of `systemctl`, and the words for a plan.
    fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::Unmask => ("unmask", "is unmasked"),
            Self::Enable => ("enable", "is enabled"),
            Self::Start => ("start", "is started"),
            Self::Reload => ("reload-or-restart", "is reloaded"),
            Self::Restart => ("restart", "is restarted"),
            Self::Stop => ("stop", "is stopped"),
            Self::Disable => ("disable", "is disabled"),
            Self::Mask => ("mask", "is masked"),
        }
    }
}

#[async_trait]
impl Applies for Unit {
    fn observe(&self, machine: &Machine, done: Option<&StepDetails>) -> Observation {
        let status = systemd::status(machine, &self.name)?;
        let mut actions = state_actions(machine, self, &status);
        let mut stopped_parts = Vec::new();
        if self.state == UnitState::Running {
            let resting = conditions::resting(machine, &self.name);
            stopped_parts = systemd::stopped_parts(machine, &status, &resting)?;
            if status.live.rest.is_some() && (done.is_none() || !self.is_template() && !status.works(&resting)) {
                actions.push(Action::Start);
            }
        }
        if done.is_some()
            && (actions.contains(&Action::Start) || !stopped_parts.is_empty())
            && !is_held(machine, &self.name)
            && services::is_starting(machine)
        {
            return Ok(Vec::new());
        }
        if self.state == UnitState::Running && status.is_active() {
            let is_stale = !self.named.is_empty() && Record::read(machine, &self.name)?.is_some_and(|it| it.is_stale);
            if is_stale || done.is_none() && !(self.keeps_running && inputs(machine, self, &status.id).is_empty()) {
                actions.push(if self.reloads { Action::Reload } else { Action::Restart });
            } else if status.id != self.name {
                // The step's hash covers only the drop-ins that have the name of the alias.
                let record = Record::read(machine, &self.name)?.unwrap_or_default();
                let now = inputs(machine, self, &status.id);
                actions.extend(
                    record.changes(&now).into_iter().any(|path| is_implied(self, path)).then_some(Action::Restart),
                );
            }
        }

        let may_keep_running = done.is_none() && self.keeps_running && Record::read(machine, &self.name)?.is_none();
        let difference = |action: Action| match action {
            Action::Reload | Action::Restart if may_keep_running => {
                Difference::new(&self.name, format!("{} if its files change", action.words().1))
            }
            _ => Difference::new(&self.name, action.words().1),
        };
        let of_parts = stopped_parts.iter().map(|part| Difference::new(part, Action::Start.words().1));
        Ok(actions.into_iter().map(difference).chain(of_parts).collect())
    }

    fn forecast(&self, machine: &Machine) -> Forecast {
        Forecast::of_checks([require_systemd(machine, self)])
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        let machine = context.machine;
        require_systemd(machine, self)?;
        let mut record = Record::read(machine, &self.name)?.unwrap_or_default();
        let status = systemd::status(machine, &self.name)?;
        for path in self.unwritten.iter().filter(|path| !machine.inside(path).exists()) {
            machine.warn(format!("it watches {path}, which does not exist"));
        }
        let mut applied = Applied::changed(true);
        let change = change_action(machine, self, &status, &record);
        let has_finished =
            status.live.rest == Some(Rest::Oneshot) && (status.live.has_run || record.started_with.is_some());
        let is_failing = status.activity != "active" && !self.is_template() && !has_finished
            || !systemd::stopped_parts(machine, &status, &record.resting)?.is_empty();
        let starts = self.state == UnitState::Running && (is_failing || change.is_some());
        for text in self.before.iter().filter(|_| starts) {
            applied.output = Some(run_script(context, &format!("set -e\n{text}")).await?);
        }

        record.waits = false;
        record.is_switched_off = self.state != UnitState::Running;
        record.is_stale |= starts && change.is_some();
        record.write(machine, &self.name)?;
        preparation::release(machine, &self.name).await?;
        if starts || record.is_switched_off {
            systemctl(context, &["daemon-reload"]).await?;
        }
        let status = set_state(self, context).await?;
        let now = inputs(machine, self, &status.id);
        if starts {
            if record.started_with.is_some()
                && status.file_state == "enabled"
                && record.changes(&now).iter().any(|path| has_install_section(machine, path))
            {
                boot::disable(machine, &status.id)?;
                boot::enable(context, &status.id).await?;
            }
            start(self, change.unwrap_or(Action::Start), &status, context).await?;
        }
        // A new definition may have new conditions.
        if record.changes(&now).iter().any(|path| path.starts_with("/etc/systemd/system/")) {
            record.running.clear();
        }
        conditions::note(self, &mut record, context)?;
        let is_taken_over = self.state == UnitState::Running && record.started_with.is_none() && !now.is_empty();
        if starts || is_taken_over {
            record.started_with = Some(now);
            record.is_stale = false;
            record.last_change = systemd::status(machine, &self.name)?.last_change;
        }
        record.write(machine, &self.name)?;
        Ok(applied)
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: [
                "write_files: [{path: /srv/app, content: one}], steps: [{kind: units, name: app.service, files: [/srv/app]}]",
                "write_files: [{path: /srv/app, content: two}], steps: [{kind: units, name: app.service, files: [/srv/app]}, {kind: units, name: old.timer, state: masked}]",
            ],
            setup: "stand_in systemctl; mkdir -p run/systemd/system units; bin/systemctl start old.timer",
            existing: "echo theirs > srv/app; bin/systemctl start app.service",
            by_hand: "bin/systemctl stop app.service; bin/systemctl unmask old.timer",
            probe: "cd units; ls; cat app.service.active",
            shows: [
                "app.service.active app.service.enabled old.timer.active one",
                "app.service.active app.service.enabled old.timer.masked two",
            ],
            kept: &["unit:app.service"],
        }
    }
}

fn require_systemd(machine: &Machine, unit: &Unit) -> Result<(), StepError> {
    if machine.has_systemd() { Ok(()) } else { Err(StepError::NoSystemd { unit: unit.name.clone() }) }
}

/// In the order in which they run.
fn state_actions(machine: &Machine, unit: &Unit, status: &Status) -> Vec<Action> {
    let is_off = unit.state != UnitState::Running;
    let starts = !is_off && !unit.is_template();
    let actions = [
        (Action::Unmask, status.is_masked && unit.state != UnitState::Masked),
        (Action::Enable, starts && boot::is_left_out(machine, status)),
        (Action::Start, starts && !status.is_active() && status.live.rest.is_none()),
        (Action::Disable, is_off && status.is_enabled()),
        // A socket or timer could start it again before it is masked.
        (Action::Mask, !status.is_masked && unit.state == UnitState::Masked),
        (Action::Stop, is_off && status.is_active()),
    ];
    actions.into_iter().filter(|(_, is_needed)| *is_needed).map(|(action, _)| action).collect()
}

/// What makes changed files and software take effect, if there are any.
fn change_action(machine: &Machine, unit: &Unit, status: &Status, record: &Record) -> Option<Action> {
    let now = inputs(machine, unit, &status.id);
    let mut changes = record.changes(&now);
    if unit.keeps_running && record.is_as_found(status) {
        changes.retain(|key| !has_input(machine, status, &now, key));
    }
    // Commands may have configured a service that its package had started.
    let is_new_service =
        record.started_with.is_none() && unit.name.ends_with(".service") && !unit.is_template() && !unit.keeps_running;
    if changes.is_empty() && !record.is_stale && !is_new_service {
        return None;
    }
    let reloads = unit.reloads && !changes.into_iter().any(|path| is_implied(unit, path));
    Some(if reloads { Action::Reload } else { Action::Restart })
}

/// Whether a unit that the host has started runs with this input already: the file is older than its last start or reload.
fn has_input(machine: &Machine, status: &Status, inputs: &Inputs, key: &String) -> bool {
    if !key.starts_with('/') {
        return inputs.get(key).is_some_and(|value| value == record::BEFORE);
    }
    let uptime = nix::time::ClockId::CLOCK_MONOTONIC.now().ok().map(Duration::from);
    let age = uptime.zip(status.live.changed_at).and_then(|(uptime, changed_at)| uptime.checked_sub(changed_at));
    let Some(started) = age.and_then(|age| UNIX_EPOCH.elapsed().ok()?.checked_sub(age)) else { return false };

    // The folder of a file that is absent shows when that was deleted.
    let path = machine.inside(key);
    let Some(entry) = path.ancestors().find_map(|path| path.symlink_metadata().ok()) else { return false };
    let precedes_start = |found: &Metadata| {
        let changed = found.ctime().try_into().ok().zip(found.ctime_nsec().try_into().ok());
        changed.is_some_and(|(seconds, nanoseconds)| Duration::new(seconds, nanoseconds) < started)
    };
    precedes_start(&entry) && path.metadata().ok().is_none_or(|target| precedes_start(&target))
}

/// Whether it is a drop-in or unit file that `files` does not list. A reload would not apply it.
fn is_implied(unit: &Unit, path: &String) -> bool {
    let is_in_tree = || unit.watching.trees.iter().any(|watched| Path::new(path).starts_with(&watched.named));
    path.starts_with("/etc/systemd/system/") && !unit.files.contains(path) && !is_in_tree()
}

fn has_install_section(machine: &Machine, path: &str) -> bool {
    path.starts_with("/etc/systemd/system/")
        && fs_err::read_to_string(machine.inside(path)).is_ok_and(|text| text.contains("[Install]"))
}

/// Does everything but the start. Returns the status from before, as far as a mask does not hide it.
async fn set_state(unit: &Unit, context: &mut Context<'_>) -> Result<Status, StepError> {
    let mut status = systemd::status(context.machine, &unit.name)?;
    if state_actions(context.machine, unit, &status).contains(&Action::Unmask) {
        systemctl(context, &["unmask", "--", &status.id]).await?;
        status = systemd::status(context.machine, &unit.name)?;
    }
    if !status.exists && unit.state == UnitState::Running {
        return Err(StepError::NoUnit { unit: unit.name.clone() });
    }
    for action in state_actions(context.machine, unit, &status) {
        match action {
            Action::Enable => boot::enable(context, &status.id).await?,
            Action::Disable => boot::disable(context.machine, &status.id)?,
            Action::Stop => {
                for name in &status.active {
                    systemctl(context, &[action.words().0, "--", name]).await?;
                }
            }
            Action::Mask | Action::Unmask => systemctl(context, &[action.words().0, "--", &status.id]).await?,
            Action::Start | Action::Reload | Action::Restart => {}
        }
    }
    // systemd does not say whether an init script, or a unit that only has `Also=`, is enabled.
    if unit.state == UnitState::Running
        && unit.can_wait()
        && matches!(status.file_state.as_str(), "generated" | "indirect")
    {
        undo::systemctl(context.machine, &["enable", "--", &status.id]).await;
    }
    Ok(status)
}

async fn start(unit: &Unit, action: Action, status: &Status, context: &mut Context<'_>) -> Result<(), StepError> {
    let machine = context.machine;
    // A socket refuses to start while its service runs.
    let mut services = Vec::new();
    for service in status.triggers.iter().filter(|_| status.id.ends_with(".socket")) {
        services.extend(systemd::status(machine, service)?.active);
    }
    for service in &services {
        systemctl(context, &["stop", "--", service]).await?;
    }
    let names = if unit.is_template() { &status.active[..] } else { std::slice::from_ref(&status.id) };
    let started = start_all(names, action, context).await;
    started.and(start_all(&services, Action::Start, context).await)?;

    let status = systemd::status(machine, &unit.name)?;
    if status.is_skipped() {
        machine.warn(format!("systemd skips it, since a condition is not met; see `systemctl status {}`", status.id));
    }
    // The unit starts although a part fails, and a reload starts no part.
    start_all(&systemd::stopped_parts(machine, &status, &BTreeSet::new())?, Action::Start, context).await
}

async fn start_all(names: &[String], action: Action, context: &mut Context<'_>) -> Result<(), StepError> {
    if names.is_empty() {
        return Ok(());
    }
    let machine = context.machine;
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    undo::systemctl(machine, &[&["reset-failed", "--"], &names[..]].concat()).await;
    let since = Timestamp::now().as_second().to_string();
    match systemctl(context, &[&[action.words().0, "--"], &names[..]].concat()).await {
        Err(StepError::Exit { .. }) => {
            subprocess::run(context, subprocess::command(Path::new(SHELL), &["-c", JOURNAL, names[0], &since])).await?;
            Err(StepError::UnitFails { unit: names.join(", ") })
        }
        result => result,
    }
}

async fn systemctl(context: &mut Context<'_>, arguments: &[&str]) -> Result<(), StepError> {
    systemd::order(context, &[&["--quiet"], arguments].concat()).await
}
