//! Takes over the units and the software that an agent before 0.5 has set up with generated scripts, and gives the stored
//! documents typed steps. An agent of 0.5 has the records already, but may still have such documents.
//!
//! Only records change, so nothing restarts and nothing is installed. The files are edited as JSON, since their formats
//! are those of the releases.

use std::io;

use muster_cloudinit::migrations::{Conversion, ConvertedStep, convert};
use muster_cloudinit::{Item, Step, StepKind};
use serde_json::Value;

use super::node::{JOURNAL, Node, REMOVED, exists};
use crate::apply::log::Logs;
use crate::apply::steps::kinds::software::{self, Installer};
use crate::apply::steps::kinds::unit;
use crate::apply::steps::undo::Ledger;
use crate::apply::steps::{Machine, StepError};

const TRIAL: &str = "apply/trial.json";
const LOGS: &str = "apply/logs";

pub(super) fn migrate(node: &mut Node<'_>) -> Result<(), StepError> {
    convert_trial(node)?;
    let Some(conversion) = convert(&node.document()?.text) else { return Ok(()) };

    let mut records = journal_records(node)?;
    for step in conversion.steps.iter().filter(|step| step.before.id != step.after.id) {
        take_over(node.machine, step, done_hash(&records, step.before.id.as_str()))?;
        copy_log(node, step)?;
    }
    node.flush_ledger()?;
    convert_removed(node, &conversion)?;
    node.marker.obsolete_files.extend(conversion.scripts.iter().cloned());
    node.marker.write(node.state_dir)?;

    // A repetition finds the scripts in the journal, so the journal changes last.
    for record in &mut records {
        if record["r"] == "head" {
            record["document"] = conversion.document.as_str().into();
        } else {
            convert_record(record, &conversion);
        }
    }
    let lines: Vec<String> = records.iter().map(|record| format!("{record}\n")).collect();
    node.replace(JOURNAL, lines.concat().as_bytes())
}

/// Like the journal itself, this ignores everything from an incomplete line on, which a crash may have left.
fn journal_records(node: &Node<'_>) -> Result<Vec<Value>, StepError> {
    let text = node.read(JOURNAL)?.unwrap_or_default();
    let lines = text.split_inclusive(|byte| *byte == b'\n');
    let record = |line: &[u8]| serde_json::from_slice(line.strip_suffix(b"\n")?).ok().filter(Value::is_object);
    Ok(lines.map_while(record).collect())
}

/// The hash with which a step is done, if it is.
fn done_hash<'a>(records: &'a [Value], id: &str) -> Option<&'a str> {
    let last = records.iter().rfind(|record| record["id"] == id && (record["r"] == "done" || record["r"] == "due"))?;
    last["hash"].as_str()
}

/// Starts the records that the typed step would have left.
fn take_over(machine: &Machine, step: &ConvertedStep, done_hash: Option<&str>) -> Result<(), StepError> {
    let ConvertedStep { before, after } = step;
    if done_hash == Some(after.hash.as_str()) {
        return Ok(());
    }
    let has_script_run = done_hash == Some(before.hash.as_str());
    if has_script_run && let Some(key) = software_key(after) {
        // Such a record is from an attempt that was taken back, and the script may have installed another version since.
        Ledger::on(machine).remove_record(&key)?;
    }
    software::adopt(machine, after, Installer::ScriptOnNode)?;
    if has_script_run && let StepKind::Unit(declared) = &after.kind {
        unit::adopt(machine, declared)?;
    }
    Ok(())
}

fn software_key(step: &Step) -> Option<String> {
    if let StepKind::Archive(archive) = &step.kind {
        Some(archive.item().to_string())
    } else if let StepKind::Pip(pip) = &step.kind {
        Some(pip.item().to_string())
    } else if let StepKind::Repository(repository) = &step.kind {
        Some(software::repository::record_key(repository))
    } else {
        None
    }
}

fn copy_log(node: &Node<'_>, step: &ConvertedStep) -> Result<(), StepError> {
    let logs = Logs::new(node.state_dir.join(LOGS));
    let (from, to) = (logs.folder(step.before.id.as_str()), logs.folder(step.after.id.as_str()));
    if !exists(&from)? {
        return Ok(());
    }
    let copy = || -> io::Result<()> {
        muster_stdx::create_private_dir(&to)?;
        for entry in fs_err::read_dir(&from)? {
            let entry = entry?;
            fs_err::copy(entry.path(), to.join(entry.file_name()))?;
        }
        Ok(())
    };
    copy().map_err(StepError::write(&to))
}

/// The document to which the node returns unless its owner confirms the current one.
fn convert_trial(node: &Node<'_>) -> Result<(), StepError> {
    if node.is_leaving {
        return Ok(());
    }
    let Some(mut trial) = node.read_json(TRIAL)? else { return Ok(()) };
    let Some(conversion) = trial["former"]["request"]["document"].as_str().and_then(convert) else { return Ok(()) };

    trial["former"]["request"]["document"] = conversion.document.as_str().into();
    if let Some(origins) = trial.pointer_mut("/former/request/origins") {
        convert_origins(origins, &conversion);
    }
    for done in items(&mut trial, "/former/done") {
        convert_record(done, &conversion);
    }
    node.replace(TRIAL, trial.to_string().as_bytes())
}

fn convert_removed(node: &Node<'_>, conversion: &Conversion) -> Result<(), StepError> {
    let Some(mut list) = node.read_json(REMOVED)? else { return Ok(()) };
    if let Some(origins) = list.get_mut("origins") {
        convert_origins(origins, conversion);
    }
    for id in items(&mut list, "/reloads/have_run") {
        rename(id, conversion);
    }
    for id in items(&mut list, "/reloads/waiting").filter_map(|waiting| waiting.get_mut("step")) {
        rename(id, conversion);
    }
    node.replace(REMOVED, list.to_string().as_bytes())
}

/// What a typed step leaves on the node belongs to the recipe of its reload.
fn convert_origins(origins: &mut Value, conversion: &Conversion) {
    for list in ["/irreversible", "/held"] {
        items(origins, list).for_each(|id| rename(id, conversion));
    }
    let Some(recipes) = origins.get_mut("recipes").and_then(Value::as_object_mut) else { return };
    for ConvertedStep { before, after } in &conversion.steps {
        let Some(recipe) = recipes.get(&Item::Reload(before.id.to_string()).to_string()).cloned() else { continue };
        for effect in after.effects() {
            for name in [effect.item.to_string()].into_iter().chain(effect.item.path().map(str::to_owned)) {
                recipes.entry(name).or_insert_with(|| recipe.clone());
            }
        }
    }
}

/// A step keeps a hash from another document, since it still has to run for this one.
fn convert_record(record: &mut Value, conversion: &Conversion) {
    let Some(step) = conversion.steps.iter().find(|step| record["id"] == step.before.id.as_str()) else { return };
    record["id"] = step.after.id.as_str().into();
    // A script that was interrupted has not left the records of its step.
    if record["hash"] == step.before.hash.as_str() && record["r"] != "started" {
        record["hash"] = step.after.hash.as_str().into();
    }
}

fn rename(id: &mut Value, conversion: &Conversion) {
    if let Some(step) = conversion.steps.iter().find(|step| *id == step.before.id.as_str()) {
        *id = step.after.id.as_str().into();
    }
}

/// The items of the list at this JSON pointer, if there is one.
fn items<'a>(value: &'a mut Value, pointer: &str) -> std::slice::IterMut<'a, Value> {
    value.pointer_mut(pointer).and_then(Value::as_array_mut).map(|list| list.iter_mut()).unwrap_or_default()
}
