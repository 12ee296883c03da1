//! Predicts what a document would do on this node, with the code that applies it. Changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_api::{
    Difference, Notice, ObserveRequest, Observed, Origins, Preview, PreviewRequest, Removal, StepRefusal,
};
use muster_cloudinit::content::{Content, Manifest};
use muster_cloudinit::kinds::software::servers::Server;
use muster_cloudinit::{Absent, Class, Grant, GrantKind, Item, Section, Step, StepKind, grants, parse_document};
use muster_stdx::chain;
use muster_types::Redacted;

use super::journal::Done;
use super::removal::removal;
use super::request::blocking;
use super::step_runner::Mode;
use super::steps::kinds::copy::handover::Handover;
use super::steps::kinds::software::package_route::survey;
use super::steps::kinds::unit::watched_folders;
use super::steps::kinds::{Forecast, copy};
use super::steps::undo::Undoer;
use super::steps::undo::takeover::spared;
use super::steps::{Dependents, Grants, Machine, Terms};
use super::{Applier, ApplyRefusal, Shared, plan, steps};

/// The most differences that are named for one step.
const DIFFERENCES_MAX: usize = 100;

impl Applier {
    pub async fn observe(&self, request: ObserveRequest) -> Result<Observed, ApplyRefusal> {
        let shared = Arc::clone(&self.shared);
        blocking(move || shared.observe(&request)).await?
    }

    pub async fn preview(&self, request: PreviewRequest) -> Result<Preview, ApplyRefusal> {
        let shared = Arc::clone(&self.shared);
        let (preview, servers) = blocking(move || shared.preview(&request)).await??;
        Ok(Preview { unreachable_servers: survey::unreachable(servers).await, ..preview })
    }
}

impl Shared {
    /// Whether the machine was created for the cluster, and has yet to complete its first document.
    pub(super) fn is_new_machine(&self, has_completed_document: bool) -> bool {
        !has_completed_document && steps::undo::Ledger::of(&self.machine).is_none()
    }

    /// The machine with the manifests of a request.
    fn machine_with(&self, manifests: &BTreeMap<String, String>) -> Result<Machine, ApplyRefusal> {
        let mut sent = BTreeMap::new();
        for (hash, text) in manifests {
            let bytes = STANDARD.decode(text).map_err(|_| ApplyRefusal::HashMismatch)?;
            let found = Content::of(&bytes).hash;
            if found.to_string() != *hash {
                return Err(ApplyRefusal::HashMismatch);
            }
            let manifest = Manifest::decode(&bytes)
                .map_err(|error| ApplyRefusal::Invalid { findings: vec![error.to_string()] })?;
            sent.insert(found, Arc::new(manifest));
        }
        let mut machine = self.machine.without_cache();
        machine.sent_manifests = Arc::new(sent);
        Ok(machine)
    }

    fn observe(&self, request: &ObserveRequest) -> Result<Observed, ApplyRefusal> {
        let mut machine = self.machine_with(&request.manifests)?;
        let failed = |error: steps::StepError| ApplyRefusal::Journal(std::io::Error::other(error));
        let files = request.paths.iter().map(|path| steps::kinds::file::found::read(&machine, path));
        let mut observed = Observed { files: files.collect::<Result<_, _>>().map_err(failed)?, ..Observed::default() };
        let Some(text) = request.document.as_ref().map(Redacted::expose) else { return Ok(observed) };
        let mut document = parse_document(text)
            .map_err(|findings| ApplyRefusal::Invalid { findings: plan::messages(text, &findings) })?;

        let shown = |name: &str, observation: steps::kinds::Observation| {
            let mut differences = observation
                .unwrap_or_else(|error| vec![Difference::new(name, format!("not compared: {}", chain(&error)))]);
            let more = differences.split_off(differences.len().min(DIFFERENCES_MAX)).len();
            differences.extend((more > 0).then(|| Difference::new(name, format!("has {more} more differences"))));
            differences
        };
        let ended_passwords = self.ended_password_steps(&document.steps);
        let done = self.facts(|facts| facts.done.clone());
        // Otherwise the commands of a document that needs another machine would be refused.
        document.edits_in_place = true;
        let mut carried = Vec::new();
        if self.lock().run.iter().flat_map(|run| run.steps()).chain(&document.steps).any(|step| step.copy().is_some()) {
            let (done, removed) = self.compare(&machine, &document, &Origins::default(), None)?;
            machine = removed.handover(&machine, &document.steps).and_then(Handover::into_machine).map_err(failed)?;
            carried = done;
        }
        let memos: BTreeMap<&str, _> =
            carried.iter().chain(done.values()).map(|done| (done.hash.as_str(), &done.memo)).collect();
        for step in &document.steps {
            let id = step.id.as_str();
            let memo = memos.get(step.hash.as_str()).copied().filter(|_| !ended_passwords.contains(&id));
            observed.steps.insert(id.to_owned(), shown(id, steps::observe(&machine, &step.kind, memo)));
        }
        for grant in self.grants().ending(&document.steps).map_err(failed)? {
            observed.revocations.extend(shown(&grant.user, steps::kinds::users::observe_revocation(&machine, &grant)));
        }
        Ok(observed)
    }

    /// Also returns the package servers that are to be tried.
    fn preview(&self, request: &PreviewRequest) -> Result<(Preview, BTreeSet<Server>), ApplyRefusal> {
        let (text, origins) = (request.document.expose(), &request.origins);
        let mut document = parse_document(text)
            .map_err(|findings| ApplyRefusal::Invalid { findings: plan::messages(text, &findings) })?;
        document.edits_in_place = origins.edits_in_place;
        let (facts, slots) = self.progress(origins);
        let machine = self.machine_with(&request.manifests)?;
        let (carried, removed) = self.compare(&machine, &document, origins, None)?;
        let carried: BTreeMap<&str, &Done> = carried.iter().map(|done| (done.id.as_str(), done)).collect();
        let machine = removed.handover(&machine, &document.steps).and_then(Handover::into_machine);
        let machine = machine.map_err(|error| ApplyRefusal::Journal(std::io::Error::other(error)))?;

        machine.set_terms(Terms::of_document(origins, &document.steps, steps::undo::Ledger::of(&machine).is_some()));
        let mut preview = Preview { abandoned: plan::abandoned(&facts, &slots, &document), ..Preview::default() };
        (preview.removals, preview.kept) =
            removed.predict(&Undoer { machine: &machine, ..self.undoer(&document.steps) });
        let ended_passwords = self.ended_password_steps(&document.steps);
        let mut running: Vec<&Step> = Vec::new();
        let dependents = Dependents::new(&document.steps);
        let last_command = document.steps.iter().rposition(|step| step.kind.has_test());
        let mut due = BTreeSet::new();
        let mut overwritten = BTreeSet::new();
        for (at, step) in document.steps.iter().enumerate() {
            let earlier = carried.get(step.id.as_str());
            let done = earlier.filter(|done| done.hash == step.hash.as_str());
            let mut forecast = if let Some(copied) = step.copy() {
                match copy::survey(&machine, copied) {
                    Ok(survey) if !survey.has_changes() => {
                        preview.notices.extend(survey.takeover(copied));
                        continue;
                    }
                    Ok(survey) => {
                        due.extend(dependents.of_changes(copied, &survey.changed_paths()));
                        survey.into_forecast(copied)
                    }
                    // Without the manifest, any of its files may change.
                    Err(_) => {
                        due.extend(dependents.watchers(step));
                        Forecast::default()
                    }
                }
            } else {
                let file = if let StepKind::File(file) = &step.kind { Some(file) } else { None };
                let runs = done.is_none_or(|done| self.has_to_be_done(step, done, Mode::Ask))
                    || ended_passwords.contains(&step.id.as_str())
                    || due.contains(&at)
                    || file.is_some_and(|file| overwritten.contains(&file.path));
                if !runs {
                    continue;
                }
                due.extend(dependents.of_step(&machine, step));
                overwritten.extend(file.filter(|file| !file.append).map(|file| file.path.clone()));
                steps::kinds::of(&step.kind).forecast(&machine)
            };
            if self.is_new_machine(origins.recorded.is_some()) {
                forecast.obstacles.retain(|error| !matches!(error, steps::StepError::MountHides { .. }));
            }
            // A later command may create the path.
            if matches!(step.kind, StepKind::Attributes(_)) && last_command.is_some_and(|last| last > at) {
                forecast.obstacles.retain(|error| !matches!(error, steps::StepError::Missing { .. }));
            }
            preview.notices.extend(forecast.notices);
            // A repair that fails on one node must not keep other nodes from their changes.
            if done.is_none()
                && let Some(error) = steps::refusal(forecast.obstacles, step, &running)
                && !may_make_room(&preview.removals, step)
            {
                let message = format!("{}: {}", step.id, chain(&error));
                let is_mount_in_use = matches!(error, steps::StepError::MountInUse { .. });
                let hint = error.hint().to_owned();
                preview.refusals.push(StepRefusal { step: step.id.to_string(), message, hint, is_mount_in_use });
            }
            if let StepKind::File(file) = &step.kind
                && file.append
                && let old = earlier.and_then(|done| done.memo.appended.as_ref())
                && let Ok(Some(addition)) = steps::earlier_addition(&machine, file, old)
            {
                preview.additions.insert(step.id.to_string(), addition);
            }
            if let StepKind::Absent(Absent(path)) = &step.kind {
                note_deletion(&mut preview, path, steps::undo::is_present(&machine.inside(path)).unwrap_or(false));
            }
            let runs_once = step.class == Class::Once { rerun: false }
                && matches!(&step.kind, StepKind::Command(command) if command.section == Section::Run);
            if runs_once && removed.has(&Item::Command(step.hash.to_string())) {
                preview.repeated.push(step.id.to_string());
            }
            running.push(step);
        }

        if running.iter().any(|step| step.kind.has_test()) {
            preview.notices.extend(possible_restarts(&document.steps, &running));
        }
        preview.steps = running.iter().map(|step| step.id.to_string()).collect();
        let hash = steps::undo::digest(text.as_bytes());
        preview.steps.extend(self.drifted_services(&hash));
        preview.steps.extend(self.drifted_journal(&hash));

        let grants = Grants { machine: &machine, ..self.grants() };
        predict_access(&grants, &document.steps, &mut preview)
            .map_err(|error| ApplyRefusal::Journal(std::io::Error::other(error)))?;
        let servers = request.tries_servers.then(|| survey::needed(&machine, &document.steps, &running));
        Ok((preview, servers.unwrap_or_default()))
    }
}

/// Only the run shows what the command of an `ensure` changes.
fn possible_restarts(steps: &[Step], running: &[&Step]) -> Option<Notice> {
    let running: BTreeSet<&str> = running.iter().map(|step| step.id.as_str()).collect();
    let names = watched_folders::watchers(steps).map(|unit| unit.name.as_str());
    let names: Vec<&str> = names.filter(|name| !running.contains(format!("units[{name}]").as_str())).collect();
    let effect = "restarted or reloaded if a command of `ensure` changes a watched path".to_owned();
    (!names.is_empty()).then(|| Notice::new(format!("unit:{}", names.join(",")), effect))
}

fn predict_access(list: &Grants<'_>, steps: &[Step], preview: &mut Preview) -> Result<(), steps::StepError> {
    let given = grants(steps);
    let has_keys = |user: &String| given.contains(&Grant { user: user.clone(), kind: GrantKind::Keys });
    let without_keys = list.holders_of_keys()?.into_iter().filter(|user| !has_keys(user));
    preview.shared_homes = without_keys.filter(|user| steps::has_shared_keys(list.machine, user)).collect();

    preview.kept.extend(spared::kept(list.machine)?);
    let (ended, notices) = list.predict(steps)?;
    preview.revoked = ended.iter().map(Grant::line).collect();
    preview.notices.extend(notices);
    preview.notices.extend(list.takeovers(steps)?);
    Ok(())
}

/// A file that is declared absent is not kept, whoever has written it.
fn note_deletion(preview: &mut Preview, path: &str, is_present: bool) {
    let deletion = removal(&Item::File(path.to_owned()), "it is declared absent, and the node keeps a backup");
    preview.kept.retain(|kept| kept.item != deletion.item);
    preview.removals.retain(|removal| removal.item != deletion.item);
    preview.removals.extend(is_present.then_some(deletion));
}

/// Whether one of the removals, which come first, may remove what is in the way of a file or mount.
fn may_make_room(removals: &[Removal], step: &Step) -> bool {
    let effects = step.effects();
    let places: BTreeSet<&str> = effects.iter().filter_map(|effect| effect.item.place()).collect();
    removals.iter().any(|removal| match (&step.kind, &removal.path) {
        (StepKind::File(_) | StepKind::Copy(_) | StepKind::Mount(_), None) => removal.interrupts_work,
        (StepKind::Repository(_), Some(path)) => path.starts_with("/etc/apt/"),
        (_, Some(path)) => {
            places.iter().any(|own| Path::new(path).starts_with(own) || Path::new(own).starts_with(path))
        }
        (_, None) => places.iter().any(|own| removal.item.ends_with(own)),
    })
}
