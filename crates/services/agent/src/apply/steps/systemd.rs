//! Asks systemd about units, and passes orders to it.

use std::collections::BTreeSet;
use std::time::Duration;

use muster_cloudinit::{Step, StepKind};
use muster_program::Systemctl;
use muster_types::host_facts::UNIT_FOLDERS;
use serde::{Deserialize, Serialize};

use crate::apply::steps::{Context, Machine, StepError};
use crate::apply::subprocess;

pub(crate) const PROPERTIES: &str = "--property=Id,LoadState,ActiveState,UnitFileState,InvocationID,\
    StateChangeTimestampMonotonic,Triggers,TriggeredBy,WantedBy,RequiredBy,BoundBy,Wants,Requires,ConsistsOf,FragmentPath,\
    DropInPaths,Type,RemainAfterExit,Result,ExecMainExitTimestampMonotonic,ConditionResult,ConditionTimestampMonotonic";

/// The state of a unit, or of all instances of a template.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Status {
    /// The unit's own name, also if it was found by an alias.
    pub(crate) id: String,
    pub(in crate::apply) exists: bool,
    pub(in crate::apply) is_masked: bool,
    /// `ActiveState`, such as `activating` or `failed`.
    pub(crate) activity: String,
    /// `UnitFileState`, such as `static` or `disabled`.
    pub(in crate::apply) file_state: String,
    /// The unit or those of its instances that run, start or stop.
    pub(in crate::apply) active: Vec<String>,
    pub(in crate::apply) enabled: Vec<String>,
    /// Differs after each start or reload.
    pub(in crate::apply) last_change: String,
    /// The units that it starts, if it is a socket, timer or path.
    pub(in crate::apply) triggers: Vec<String>,
    #[serde(skip)]
    pub(crate) live: Live,
}

/// The part of a status that no record has.
#[derive(Debug, Clone, Default)]
pub(crate) struct Live {
    /// The units for which it stands, such as the instances behind `postgresql.service`.
    pub(crate) parts: Vec<String>,
    pub(in crate::apply) rest: Option<Rest>,
    pub(in crate::apply) is_oneshot: bool,
    /// Whether its program has ended at least once since the boot.
    pub(in crate::apply) has_run: bool,
    /// Whether another unit starts it.
    pub(in crate::apply) is_pulled_in: bool,
    /// When it has last started, reloaded or stopped, by the monotonic clock.
    pub(in crate::apply) changed_at: Option<Duration>,
    /// Its unit file.
    pub(in crate::apply) file: String,
}

/// Why it may be no failure that a unit is not active.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::apply) enum Rest {
    /// It ends when it has done its work, and its last run has not failed.
    Oneshot,
    UnmetCondition,
}

impl Live {
    fn parse(block: &str) -> Self {
        let value = |key| property(block, key);
        let time = |key| value(key).parse().ok().filter(|micros| *micros > 0).map(Duration::from_micros);

        let instances = value("Id").replace(".service", "@");
        let is_part = |name: &&str| {
            (name.starts_with(&instances) || value("Id").ends_with(".target"))
                && ["Wants", "Requires"].iter().flat_map(|key| value(key).split(' ')).any(|wanted| wanted == *name)
        };

        let is_skipped = value("ConditionResult") == "no" && time("ConditionTimestampMonotonic").is_some();
        let rest = match value("ActiveState") {
            _ if value("LoadState") != "loaded" => None,
            // The conditions in Muster's own drop-ins say that the unit lacks its files or its data.
            "inactive" if is_skipped => (!value("DropInPaths").contains("/muster-")).then_some(Rest::UnmetCondition),
            "inactive" | "activating" if value("Type") == "oneshot" && value("RemainAfterExit") == "no" => {
                (value("Result") == "success").then_some(Rest::Oneshot)
            }
            _ => None,
        };

        Self {
            parts: value("ConsistsOf").split_whitespace().filter(is_part).map(str::to_owned).collect(),
            rest,
            is_oneshot: value("Type") == "oneshot",
            has_run: time("ExecMainExitTimestampMonotonic").is_some(),
            is_pulled_in: ["WantedBy", "RequiredBy", "BoundBy", "TriggeredBy"].iter().any(|key| !value(key).is_empty()),
            changed_at: time("StateChangeTimestampMonotonic"),
            file: value("FragmentPath").to_owned(),
        }
    }
}

/// Empty if the block lacks it.
fn property<'a>(block: &'a str, key: &str) -> &'a str {
    block.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('=')).unwrap_or("")
}

impl Status {
    /// Reads the output of `systemctl show` with `PROPERTIES`.
    pub(crate) fn parse_all(output: &str) -> Vec<Self> {
        output.split("\n\n").map(Self::parse).filter(|status| !status.id.is_empty()).collect()
    }

    /// Whether it runs, or rightly does not. systemd may only skip the units in `resting`. This says nothing about its parts.
    pub(crate) fn works(&self, resting: &BTreeSet<String>) -> bool {
        match self.live.rest {
            Some(Rest::Oneshot) => true,
            Some(Rest::UnmetCondition) => resting.contains(&self.id),
            None => matches!(self.activity.as_str(), "active" | "reloading" | "refreshing"),
        }
    }

    pub(crate) fn is_skipped(&self) -> bool {
        self.live.rest == Some(Rest::UnmetCondition)
    }

    pub(in crate::apply) fn is_active(&self) -> bool {
        !self.active.is_empty()
    }

    pub(in crate::apply) fn is_enabled(&self) -> bool {
        !self.enabled.is_empty()
    }

    fn parse(block: &str) -> Self {
        let value = |key| property(block, key);
        let id_if = |holds: bool| if holds { vec![value("Id").to_owned()] } else { Vec::new() };
        Self {
            id: value("Id").to_owned(),
            exists: value("LoadState") != "not-found",
            is_masked: value("LoadState") == "masked",
            activity: value("ActiveState").to_owned(),
            file_state: value("UnitFileState").to_owned(),
            active: id_if(!matches!(value("ActiveState"), "inactive" | "failed")),
            enabled: id_if(value("UnitFileState") == "enabled"),
            last_change: format!("{} {}", value("InvocationID"), value("StateChangeTimestampMonotonic")),
            triggers: value("Triggers").split_whitespace().map(str::to_owned).collect(),
            live: Live::parse(block),
        }
    }
}

/// The same machine, with the units of these steps as they are now, by a single call. It must not be used to change them.
pub(in crate::apply) fn with_current_units(machine: &Machine, steps: &[Step]) -> Machine {
    let units = steps.iter().filter_map(|step| if let StepKind::Unit(unit) = &step.kind { Some(unit) } else { None });
    let names: Vec<&str> = units.filter(|unit| !unit.is_template()).map(|unit| unit.name.as_str()).collect();
    let mut machine = machine.clone();
    if !names.is_empty() {
        // After an error, each unit is asked for by itself.
        machine.known_units = show(&machine, &names).unwrap_or_default().into();
    }
    machine
}

/// Without systemd, no unit exists.
pub(in crate::apply) fn status(machine: &Machine, name: &str) -> Result<Status, StepError> {
    if let Some(known) = machine.known_units.iter().find(|known| known.exists && known.id == name) {
        return Ok(known.clone());
    }
    let one = |name: &str| Ok::<_, StepError>(show(machine, &[name])?.pop().unwrap_or_default());
    if name.contains("@.") {
        // systemd shows only instances, and loads any of them on request.
        let instances = show(machine, &[&name.replace("@.", "@*.")])?;
        return Ok(Status {
            id: name.to_owned(),
            active: instances.iter().flat_map(|instance| instance.active.clone()).collect(),
            enabled: instances.into_iter().flat_map(|instance| instance.enabled).collect(),
            ..one(&name.replace("@.", "@any."))?
        });
    }
    let found = one(name)?;
    if !found.exists
        && machine.has_systemd()
        && let Some(id) = unit_with_alias(machine, name)
    {
        return one(&id);
    }
    Ok(found)
}

pub(in crate::apply) fn parts(machine: &Machine, status: &Status) -> Result<Vec<Status>, StepError> {
    if status.live.parts.is_empty() {
        return Ok(Vec::new());
    }
    show(machine, &status.live.parts.iter().map(String::as_str).collect::<Vec<_>>())
}

/// The parts of a unit that should run, and do not.
pub(in crate::apply) fn stopped_parts(
    machine: &Machine,
    status: &Status,
    resting: &BTreeSet<String>,
) -> Result<Vec<String>, StepError> {
    let stopped = parts(machine, status)?.into_iter().filter(|part| !part.is_active() && !part.works(resting));
    Ok(stopped.map(|part| part.id).collect())
}

/// The services, sockets, timers and paths that are active.
pub(in crate::apply) fn active_units(machine: &Machine) -> Result<BTreeSet<String>, StepError> {
    let arguments =
        ["list-units", "--type=service,socket,timer,path", "--state=active", "--plain", "--no-legend", "--full"];
    Ok(ask(machine, &arguments)?.lines().filter_map(|line| line.split_whitespace().next()).map(str::to_owned).collect())
}

/// systemd knows an alias such as `sshd.service` only while its unit is enabled.
fn unit_with_alias(machine: &Machine, alias: &str) -> Option<String> {
    let folders = UNIT_FOLDERS.into_iter().filter_map(|folder| fs_err::read_dir(machine.inside(folder)).ok());
    let mut files = folders.flatten().flatten().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_file()));
    let found = files.find(|entry| {
        let text = fs_err::read_to_string(entry.path()).unwrap_or_default();
        text.lines()
            .filter_map(|line| line.strip_prefix("Alias="))
            .flat_map(str::split_whitespace)
            .any(|name| name == alias)
    });
    found?.file_name().into_string().ok()
}

fn show(machine: &Machine, patterns: &[&str]) -> Result<Vec<Status>, StepError> {
    Ok(Status::parse_all(&ask(machine, &[&["show", PROPERTIES, "--"], patterns].concat())?))
}

/// Blocks until `systemctl` has ended, and returns its output. Without systemd, there is none.
pub(in crate::apply) fn ask(machine: &Machine, arguments: &[&str]) -> Result<String, StepError> {
    let Some(systemctl) = machine.systemctl() else { return Ok(String::new()) };
    Ok(systemctl.within(Systemctl::JOB_LIMIT).call_blocking(arguments)?)
}

/// Runs `systemctl` as a part of a step, with the step's log and time limit.
pub(in crate::apply) async fn order(context: &mut Context<'_>, arguments: &[&str]) -> Result<(), StepError> {
    let systemctl = Systemctl::below(context.machine.root()).ok_or_else(|| StepError::Program {
        program: Systemctl::NAME.to_owned(),
        source: std::io::ErrorKind::NotFound.into(),
    })?;
    match subprocess::run(context, systemctl.command(arguments)).await? {
        0 => Ok(()),
        code => Err(StepError::Exit { program: Systemctl::NAME.to_owned(), code }),
    }
}
