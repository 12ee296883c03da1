//! Runs a command if its test fails. Its `undo` runs only if that command has made the test pass.

mod followers;

use std::path::Path;
use std::process::Command;

use async_trait::async_trait;
use muster_api::Notice;
use muster_cloudinit::StepKind;
use muster_cloudinit::{Effect, Ensure, Item, Step};
use muster_program::Program;
use muster_sys::session::End;
use muster_types::Redacted;
use serde::{Deserialize, Serialize};

use super::reload::run_script;
use crate::apply::journal::StepDetails;
use crate::apply::limit::COMMAND_TIMEOUT;
use crate::apply::shell::SHELL;
use crate::apply::steps::context::blocking;
#[cfg(test)]
use crate::apply::steps::kinds::Sample;
use crate::apply::steps::kinds::{Applies, Forecast, Observation, unless};
use crate::apply::steps::undo::{Assessment, Ledger, Undoer, digest};
use crate::apply::steps::{Applied, Context, Machine, StepError};
use crate::apply::subprocess;

const ABANDONED: &str = "its test and its `undo` have both changed, so what its former command has created stays";
const FAILS: &str = "its test fails, so its command runs";

/// Later versions must be able to read it.
#[derive(Default, Clone, PartialEq, Serialize, Deserialize)]
struct Record {
    /// The digests of the test and of the `undo`. An edit that keeps one of them is about the same thing.
    test: String,
    undo: Option<String>,
    /// The digests of its three texts, without its user and variables.
    texts: Vec<String>,
    origin: Origin,
    /// Whether any version of its command has been started.
    has_run: bool,
}

/// Who has made the test pass.
#[derive(Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Origin {
    #[default]
    Unknown,
    /// The command runs, or the agent was killed meanwhile.
    Started,
    Cluster,
    Host,
}

#[async_trait]
impl Applies for Ensure {
    fn observe(&self, machine: &Machine, done: Option<&StepDetails>) -> Observation {
        // Nobody has agreed yet that commands of the file run on this host.
        if machine.is_without_agent {
            return Ok(unless(done.is_some(), &item(self), "its test decides whether its command runs"));
        }
        Ok(unless(passes(machine, self)?, &item(self), FAILS))
    }

    fn forecast(&self, machine: &Machine) -> Forecast {
        if abandons(machine, self).unwrap_or(false) {
            let effect = format!("{ABANDONED}; under a new name, the former `undo` would run");
            return Forecast {
                obstacles: Vec::new(),
                notices: vec![Notice::new(item(self), effect).interrupting_if(true)],
            };
        }
        if machine.is_without_agent {
            return Forecast::default();
        }
        let effect = match passes(machine, self) {
            Ok(true) => return Forecast::default(),
            Ok(false) => FAILS.to_owned(),
            Err(error) => format!("{error}; the run repeats it"),
        };
        Forecast { obstacles: Vec::new(), notices: vec![Notice::new(item(self), effect)] }
    }

    async fn apply(&self, context: &mut Context<'_>) -> Result<Applied, StepError> {
        let machine = context.machine;
        let (own, step) = (machine.clone(), self.clone());
        let has_passed = blocking(move || passes(&own, &step)).await?;
        if abandons(machine, self)? {
            machine.warn(ABANDONED.to_owned());
            Ledger::on(machine).record_remaining(format!("{}: {ABANDONED}", item(self)))?;
        }
        let mut record = Record::continued(machine, self)?;
        if has_passed {
            let origin = if record.origin == Origin::Started { Origin::Cluster } else { Origin::Host };
            return record.write(machine, self, origin).map(|()| Applied::default());
        }

        check_length(self, "command", &self.command)?;
        (context.before_change)(&[]).map_err(StepError::Journal)?;
        record.has_run = true;
        record.write(machine, self, Origin::Started)?;
        let result = run_script(context, &self.script(&self.command)).await;
        // If a test is wrong, its command may fail because the thing exists.
        record.write(machine, self, if result.is_ok() { Origin::Cluster } else { Origin::Unknown })?;
        let output = Some(result?);
        match subprocess::run(context, test_command(machine, self)).await? {
            0 => Ok(Applied { changed: true, output, ..Applied::default() }),
            _ => Err(StepError::StillFails),
        }
    }

    #[cfg(test)]
    fn sample() -> Sample {
        Sample {
            documents: [
                "steps: [{kind: ensure, name: a, test: grep 1 srv/a, command: echo $N > srv/a, undo: rm -f srv/a, env: {N: 1}}]",
                "steps: [{kind: ensure, name: a, test: grep 1 srv/a, command: echo 1 > srv/a, undo: rm -f srv/a, env: {N: 1}}, {kind: ensure, name: b, test: ls srv/b, command: echo 2 > srv/b, undo: rm -f srv/b}]",
            ],
            setup: "",
            existing: "echo 1 > srv/a",
            by_hand: "rm srv/b",
            probe: "cat srv/*",
            shows: ["1", "1 2"],
            kept: &[],
        }
    }
}

impl Record {
    fn continued(machine: &Machine, step: &Ensure) -> Result<Self, StepError> {
        let known: Self = Ledger::on(machine).record(&key(&step.name))?.unwrap_or_default();
        let test = digest(step.script(&step.test).as_bytes());
        let undo = step.undo.as_ref().map(|undo| digest(step.script(undo).as_bytes()));
        let is_same = known.test == test || undo.is_some() && known.undo == undo;
        Ok(Self {
            test,
            undo,
            texts: texts(step),
            origin: if is_same { known.origin } else { Origin::Unknown },
            has_run: known.has_run,
        })
    }

    /// A repair does not change whose the thing is.
    fn write(&mut self, machine: &Machine, step: &Ensure, origin: Origin) -> Result<(), StepError> {
        if matches!(self.origin, Origin::Unknown | Origin::Started) {
            self.origin = origin;
        }
        let ledger = Ledger::on(machine);
        if ledger.record(&key(&step.name))?.as_ref() == Some(&*self) {
            Ok(())
        } else {
            ledger.put_record(&key(&step.name), self)
        }
    }
}

fn texts(step: &Ensure) -> Vec<String> {
    [&step.test, &step.command].into_iter().chain(&step.undo).map(|text| digest(text.expose().as_bytes())).collect()
}

/// Whether the entry is now about something other than what its command has created, so that no `undo` removes that.
fn abandons(machine: &Machine, step: &Ensure) -> Result<bool, StepError> {
    let known: Record = Ledger::on(machine).record(&key(&step.name))?.unwrap_or_default();
    Ok(known.origin == Origin::Cluster
        && known.undo.is_some()
        && Record::continued(machine, step)?.origin != Origin::Cluster)
}

fn item(step: &Ensure) -> String {
    Item::Ensured(step.name.clone()).to_string()
}

fn test_command(machine: &Machine, step: &Ensure) -> Command {
    let script = r#"exec timeout -s KILL "$0" sh -c 'eval "$MUSTER_SCRIPT"'"#;
    let mut command =
        subprocess::command(Path::new(SHELL), &["-c", script, &Ensure::TEST_TIMEOUT.as_secs().to_string()]);
    command.current_dir(machine.root()).env("MUSTER_SCRIPT", step.script(&step.test));
    command.env("USER", "root").env("LOGNAME", "root").env("INSTANCE_ID", machine.node().as_str());
    command
}

/// Each text is passed with all of `env` in one variable. Names the largest part of one that does not fit.
fn check_length(step: &Ensure, key: &str, text: &Redacted<String>) -> Result<(), StepError> {
    if "MUSTER_SCRIPT=".len() + step.script(text).len() < Ensure::VARIABLE_BYTES_MAX {
        return Ok(());
    }
    let largest = step.variables.iter().max_by_key(|(_, value)| value.expose().len());
    let cause = match largest.filter(|(_, value)| value.expose().len() > text.expose().len()) {
        Some((name, _)) => format!("`{name}` of its `env`"),
        None => format!("its `{key}`"),
    };
    Err(StepError::LongScript { cause })
}

fn passes(machine: &Machine, step: &Ensure) -> Result<bool, StepError> {
    check_length(step, "test", &step.test)?;
    let result = Program::new(test_command(machine, step), COMMAND_TIMEOUT).without_output().run_blocking();
    let finished = result.map_err(|error| StepError::Program { program: SHELL.to_owned(), source: error.into() })?;
    if let End::Code(code) = finished.end
        && let Some(verdict) = Ensure::verdict(code)
    {
        return Ok(verdict);
    }
    step.user.iter().try_for_each(|user| machine.directory().uid(user).map(drop))?;
    Err(StepError::UnknownTest)
}

pub(in crate::apply) fn assess(undoer: &Undoer<'_>, name: &str, effect: &Effect) -> Result<Assessment, StepError> {
    let record: Record = Ledger::on(undoer.machine).record(&key(name))?.unwrap_or_default();
    let mut is_renamed = undoer.wanted.iter().flat_map(Step::effects).any(|other| other.value == effect.value);
    for step in undoer.wanted {
        // The items of `each` share their texts, too, but have created things of their own.
        if let StepKind::Ensure(other) = &step.kind
            && texts(other).iter().any(|text| record.texts.contains(text))
        {
            is_renamed |= Record::continued(undoer.machine, other)?.origin != Origin::Cluster;
        }
    }
    Ok(match &effect.value {
        _ if !record.has_run => Assessment::Gone,
        None => Assessment::Stays("it has no `undo`"),
        Some(_) if is_renamed => Assessment::OnRequest("an entry that stays has the same test, command or `undo`"),
        Some(undo) if record.origin == Origin::Cluster && record.undo == Some(digest(undo.expose().as_bytes())) => {
            Assessment::Undo("its `undo` runs")
        }
        Some(_) => Assessment::OnRequest("its `undo` might remove something that its command has not created"),
    })
}

pub(in crate::apply) fn key(name: &str) -> String {
    format!("ensure {name}")
}
