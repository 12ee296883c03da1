//! Saves and restores the tables of iptables, which `nft` cannot load. All functions block.

use std::collections::BTreeMap;
use std::path::Path;

use muster_cloudinit::{Step, StepKind};
use serde::{Deserialize, Serialize};

use super::setters::only_sets_state;
use crate::apply::steps::{Machine, StepError};
use crate::apply::subprocess;

const PROGRAMS: [&str; 2] = ["iptables", "ip6tables"];
const FILTER: &str = "filter";
/// What a host without that table does.
const OPEN_FILTER: &str = "*filter\n:INPUT ACCEPT [0:0]\n:FORWARD ACCEPT [0:0]\n:OUTPUT ACCEPT [0:0]\nCOMMIT\n";
const SCRIPT_FILE: &str = "tables.iptables";

/// The definition of each table, by its name.
type Definitions = BTreeMap<String, String>;

/// The tables of each program whose rules are known. A host that lacks a program has none of its tables.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Iptables(BTreeMap<String, Definitions>);

impl Iptables {
    pub(super) fn read(machine: &Machine, warn: impl Fn(&StepError)) -> Self {
        let read = |program: &str| Some((program.to_owned(), definitions(machine, program).inspect_err(&warn).ok()?));
        Self(PROGRAMS.into_iter().filter_map(read).collect())
    }

    /// Returns the table that decides about connections to its saved state, if these steps may have changed it.
    pub(super) fn restore_filter(&self, machine: &Machine, scratch: &Path, steps: &[Step]) -> Result<(), StepError> {
        if !steps.iter().any(sets_rules) {
            return Ok(());
        }
        for (program, saved) in &self.0 {
            if definitions(machine, program)?.contains_key(FILTER) {
                load(machine, scratch, program, saved.get(FILTER).map_or(OPEN_FILTER, String::as_str))?;
            }
        }
        Ok(())
    }

    pub(super) fn restore_missing(&self, machine: &Machine, scratch: &Path) -> Result<(), StepError> {
        for (program, saved) in self.0.iter().filter(|(_, saved)| !saved.is_empty()) {
            let now = definitions(machine, program)?;
            let missing = saved.iter().filter(|(table, _)| !now.contains_key(*table));
            load(machine, scratch, program, &missing.map(|(_, definition)| definition.as_str()).collect::<String>())?;
        }
        Ok(())
    }
}

/// A command that is not going to run again keeps its rules, or the host would stay open.
fn sets_rules(step: &Step) -> bool {
    let text = match &step.kind {
        StepKind::File(file) => file.path.as_str(),
        StepKind::Reload(reload) => reload.text.as_str(),
        StepKind::Command(command) if only_sets_state(&command.text) => command.text.as_str(),
        _ => return false,
    };
    PROGRAMS.into_iter().chain(["ufw"]).any(|name| text.contains(name))
}

fn definitions(machine: &Machine, program: &str) -> Result<Definitions, StepError> {
    let Some(save) = machine.find(&format!("{program}-save")) else { return Ok(Definitions::new()) };
    let output = subprocess::output_of(subprocess::command(&save, &[]))?;
    let mut tables = Definitions::new();
    let mut lines = output.lines();
    while let Some(first) = lines.next() {
        let Some(name) = first.strip_prefix('*') else { continue };
        let body = lines.by_ref().take_while(|line| *line != "COMMIT");
        let all: Vec<&str> = std::iter::once(first).chain(body).chain(["COMMIT\n"]).collect();
        tables.insert(name.to_owned(), all.join("\n"));
    }
    Ok(tables)
}

/// Replaces the tables that the script names.
fn load(machine: &Machine, scratch: &Path, program: &str, script: &str) -> Result<(), StepError> {
    let Some(restore) = machine.find(&format!("{program}-restore")).filter(|_| !script.is_empty()) else {
        return Ok(());
    };
    let path = scratch.join(SCRIPT_FILE);
    muster_stdx::write_atomic(&path, script.as_bytes(), 0o600).map_err(StepError::write(&path))?;
    subprocess::output_of(subprocess::command(&restore, &[&path.to_string_lossy()])).map(drop)
}
