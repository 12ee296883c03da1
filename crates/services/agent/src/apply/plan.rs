//! Compares a new document with the steps that are already done on this node.

use std::collections::{BTreeMap, BTreeSet};

use muster_cloudinit::{Class, CloudConfig, Commands, FileStep, Item, Section, Step, StepKind, align};
use muster_doc::{Diagnostic, SourceMap};

use super::ApplyRefusal;
use super::journal::{Appended, Done, Facts, Started, StepDetails};
use super::progress::Slot;
use super::removal::List;
use super::steps::undo::digest;
use super::trial;

pub(super) const POSSIBLY_RUN: &str = "it counts as done, since the damaged journal does not show whether it has run";

/// The steps of the new document that are already done.
pub(super) fn carry(facts: &Facts, old: &[Slot], new: &CloudConfig, removed: &List) -> Result<Vec<Done>, ApplyRefusal> {
    let is_matched_by_id = |step: &&Step| !matches!(step.kind, StepKind::Command(_)) && addition(step).is_none();
    let states = new.steps.iter().filter(is_matched_by_id);
    let record_of = |step: &Step| {
        let done = facts.done.get(step.id.as_str())?;
        Some(Done { id: step.id.to_string(), carried: true, ..done.clone() })
    };
    let mut carried: Vec<Done> = states.filter_map(record_of).collect();
    carried.extend(carry_additions(facts, new, removed));
    let follows_first_revert = trial::is_blank(&facts.hash);
    let mut misfits = Vec::new();
    for section in [Section::Boot, Section::Run] {
        let ran: Vec<&Done> = old
            .iter()
            .filter(|slot| slot.command == Some(section))
            .filter_map(|slot| facts.done(&slot.id, &slot.hash))
            .collect();
        let mut commands = Commands::default();
        for done in &ran {
            let rerun = old.iter().any(|slot| slot.id == done.id && (slot.rerun || new.prunes && slot.has_undo));
            commands.push(&done.id, &done.hash, rerun || facts.is_provisional(done));
        }
        match align(&commands, new, section) {
            Ok(kept) => carried.extend(new.commands(section).zip(kept).filter_map(|(step, kept)| {
                let Some(kept) = kept else {
                    let lasting = || follows_first_revert.then(|| trial::commands::lasting(step, removed)).flatten();
                    return counted_as_done(step, removed).or_else(lasting);
                };
                let mut done = ran[kept].clone();
                done.memo.provisional = facts.is_provisional(&done);
                Some(Done { id: step.id.as_str().to_owned(), carried: true, ..done })
            })),
            Err(found) => misfits.extend(found),
        }
    }
    if misfits.is_empty() {
        return Ok(carried);
    }
    let steps = misfits.iter().map(|misfit| misfit.id.as_str().to_owned()).collect();
    let reasons: Vec<String> = misfits.into_iter().map(|misfit| misfit.reason).collect();
    Err(ApplyRefusal::Replace { steps, reason: reasons.join("; ") })
}

/// Gives a done unit or reload its new hash, if only the steps that write its files are others.
pub(super) fn carry_watchers(old: &[Step], new: &[Step], carried: &mut [Done]) {
    let hashes = renamed_watchers(old, new);
    for done in carried {
        if let Some((_, hash)) = hashes.get(done.id.as_str()).filter(|(former, _)| *former == done.hash) {
            (*hash).clone_into(&mut done.hash);
        }
    }
}

/// The former and the new hash of each such step, by its id.
fn renamed_watchers<'a>(old: &'a [Step], new: &'a [Step]) -> BTreeMap<&'a str, (&'a str, &'a str)> {
    let old: BTreeMap<&str, &Step> = old.iter().map(|step| (step.id.as_str(), step)).collect();
    let renamed = |step: &'a Step| {
        let former = *old.get(step.id.as_str()).filter(|former| former.hash != step.hash && step.is_same_as(former))?;
        Some((step.id.as_str(), (former.hash.as_str(), step.hash.as_str())))
    };
    new.iter().filter_map(renamed).collect()
}

/// The commands that must run only once, and whose records a damaged journal may have lost. `old`: its document, if that is known.
pub(super) fn possibly_run(new: &CloudConfig, old: Option<&[Step]>, carried: &[Done]) -> Vec<Done> {
    let is_in_doubt = |step: &&Step| {
        matches!(step.kind, StepKind::Command(_))
            && step.class == Class::Once { rerun: false }
            && old.is_none_or(|old| old.iter().any(|earlier| earlier.hash == step.hash))
            && !carried.iter().any(|done| done.id == step.id.as_str())
    };
    let as_done = |step: &Step| Done {
        id: step.id.to_string(),
        hash: step.hash.to_string(),
        carried: true,
        detail: Some(POSSIBLY_RUN.to_owned()),
        ..Done::default()
    };
    new.steps.iter().filter(is_in_doubt).map(as_done).collect()
}

/// A command with `repeat: false` that has run before it left an earlier document.
fn counted_as_done(step: &Step, removed: &List) -> Option<Done> {
    let counts = matches!(&step.kind, StepKind::Command(command) if !command.repeats)
        && removed.has(&Item::Command(step.hash.to_string()));
    counts.then(|| Done { id: step.id.to_string(), hash: step.hash.to_string(), carried: true, ..Done::default() })
}

/// The same for a document that the node has completed before, with the steps that were `done` then. A command that
/// runs once is repeated only if its `undo` has run since.
pub(super) fn carry_back(
    facts: &Facts,
    done: &[Done],
    former: &CloudConfig,
    removed: &List,
) -> Result<Vec<Done>, ApplyRefusal> {
    let mut carried = carry(facts, &[], former, removed)?;
    let left = removed.items();
    // Of several with the same hash, the first one counts.
    let done_now: BTreeMap<&str, &Done> = facts.done.values().rev().map(|done| (done.hash.as_str(), done)).collect();
    let done_then: BTreeMap<&str, &Done> = done.iter().rev().map(|done| (done.hash.as_str(), done)).collect();
    let mut returning = BTreeMap::new();
    for step in &former.steps {
        let has_lasted = match &step.kind {
            StepKind::File(file) if !file.append && !facts.done.contains_key(step.id.as_str()) => {
                left.contains(&Item::File(file.path.clone()))
            }
            StepKind::Command(_) if step.undo.is_some() => left.contains(&Item::Command(step.hash.to_string())),
            StepKind::Command(_) => step.class == Class::Once { rerun: false },
            StepKind::PowerState(_) | StepKind::Upgrade(_) | StepKind::UpdateIndex(_) => true,
            _ => continue,
        };
        let hash = step.hash.as_str();
        if let Some(&found) = done_now.get(hash).or(done_then.get(hash).filter(|_| has_lasted)) {
            returning.insert(step.id.as_str(), Done { id: step.id.to_string(), carried: true, ..found.clone() });
        }
    }
    carried.retain(|other| !returning.contains_key(other.id.as_str()));
    carried.extend(returning.into_values());
    Ok(carried)
}

fn addition(step: &Step) -> Option<&FileStep> {
    if let StepKind::File(file) = &step.kind { file.append.then_some(file) } else { None }
}

/// The ids of several additions to a file only count them. So an addition continues the one with the same text, or else
/// the first one that the document no longer has. If their number stays, each continues the one in its position, which
/// keeps their order.
fn carry_additions(facts: &Facts, new: &CloudConfig, removed: &List) -> Vec<Done> {
    let mut unmatched: Vec<(&Done, &Appended)> =
        facts.done.values().filter_map(|done| Some((done, done.memo.appended.as_ref()?))).collect();
    unmatched.sort_by_key(|(done, _)| (done.id.len(), done.id.clone()));
    let mut waiting: Vec<(&Step, &FileStep)> =
        new.steps.iter().filter_map(|step| Some((step, addition(step)?))).collect();

    let mut carried = Vec::new();
    for needs_same_text in [true, false] {
        waiting.retain(|(step, file)| {
            let name = format!("write_files[{}]", file.path);
            let before = facts.done.values().filter(|done| done.memo.appended.is_some() && done.id.starts_with(&name));
            let after = new.steps.iter().filter_map(addition).filter(|other| other.path == file.path);
            if needs_same_text && before.count() == after.count() {
                return true;
            }

            let sha256 = digest(&file.content);
            let found = unmatched.iter().position(|(done, appended)| {
                done.id.starts_with(&name) && (!needs_same_text || appended.sha256 == sha256)
            });
            let Some(index) = found else {
                if !removed.has(&Item::Addition { path: file.path.clone(), sha256: sha256.clone() }) {
                    return true;
                }
                // The file has kept this text. Without a hash the step runs, and finds it.
                let appended = Appended { offset: 0, length: file.content.len() as u64, sha256 };
                let memo = StepDetails { appended: Some(appended), ..StepDetails::default() };
                carried.push(Done { id: step.id.to_string(), carried: true, memo, ..Done::default() });
                return false;
            };
            let (done, _) = unmatched.remove(index);
            carried.push(Done { id: step.id.to_string(), carried: true, ..done.clone() });
            false
        });
    }
    carried
}

/// The commands that ran for a failed document, and that the new one does not have.
pub(super) fn abandoned(facts: &Facts, old: &[Slot], new: &CloudConfig) -> Vec<String> {
    let commands = old.iter().filter(|slot| slot.command.is_some() && !(slot.rerun || new.prunes && slot.has_undo));
    commands
        .filter_map(|slot| facts.done(&slot.id, &slot.hash))
        .filter(|done| facts.is_provisional(done) && new.steps.iter().all(|step| step.hash.as_str() != done.hash))
        .map(|done| done.id.clone())
        .collect()
}

/// Notes of steps that were started but failed, if the new document contains the same steps.
pub(super) fn notes(facts: &Facts, new: &CloudConfig) -> Vec<Started> {
    let kept = |note: &&Started| new.step(&note.id).is_some_and(|step| step.hash.as_str() == note.hash);
    facts.notes.values().filter(kept).cloned().collect()
}

/// Messages about steps that were done on the node but are no longer in the document.
pub(super) fn left_over(facts: &Facts, old: &[Step], new: &CloudConfig) -> Vec<String> {
    let ids: BTreeSet<&str> = new.steps.iter().map(|step| step.id.as_str()).collect();
    let gone = old.iter().filter(|step| step.class == Class::Converge && !ids.contains(step.id.as_str()));
    // The list of kept items says what is left of files that have passed between copies and `write_files`.
    let copies: Vec<_> = new.copies().collect();
    let is_copied = |path: &String| copies.iter().any(|copy| copy.covers(std::path::Path::new(path)));
    let gone = gone.filter(|step| !new.prunes && step.copy().is_none() && !step.file().is_some_and(is_copied));
    gone.map(|step| step.id.as_str())
        .filter(|id| facts.done.contains_key(*id))
        .filter_map(|id| {
            let kept = match id.split_once('[').map_or(id, |(key, _)| key) {
                "users" if id.ends_with(']') => "the account and its home are kept",
                "groups" => "the group is kept",
                // They only give access, which is revoked.
                "users" | "chpasswd" | "ssh_authorized_keys" => return None,
                _ => "its result is kept",
            };
            Some(format!("{id} is no longer in the document; {kept}"))
        })
        .collect()
}

/// Formats each diagnostic as one line.
pub(super) fn messages(text: &str, findings: &[Diagnostic]) -> Vec<String> {
    let mut sources = SourceMap::default();
    sources.add("cloud-config", text);
    let place = |finding: &Diagnostic| {
        finding.span.map(|span| sources.line_column(span)).map(|(line, column)| format!("{line}:{column}: "))
    };
    findings
        .iter()
        .map(|finding| format!("{}{} (hint: {})", place(finding).unwrap_or_default(), finding.message, finding.hint))
        .collect()
}
