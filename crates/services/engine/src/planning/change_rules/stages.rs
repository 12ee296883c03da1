//! Decides which steps a node holds back when it applies a document in stages. Pure.

use std::collections::BTreeSet;

use muster_cloudinit::{Section, Step, StepKind};
use muster_recipe::SETUP_FOLDER;

use super::edit::{Edit, file_of};
use super::finding::{Finding, Verdict};

/// The ids of the steps that an agent leaves for later.
pub(super) type Held = BTreeSet<String>;

fn is_runcmd(step: &Step) -> bool {
    matches!(&step.kind, StepKind::Command(command) if command.section == Section::Run)
}

/// Whether it installs the software of `pip`, `archives` or `repositories`.
fn is_setup(step: &Step) -> bool {
    matches!(&step.kind, StepKind::Reload(reload) if reload.text.starts_with(SETUP_FOLDER))
}

/// Whether it comes after all files and commands.
fn is_final(step: &Step) -> bool {
    matches!(step.kind, StepKind::Reload(_) | StepKind::FinalMessage(_) | StepKind::PowerState(_))
}

/// Whether a validator may need its result.
fn provides(step: &Step) -> bool {
    use StepKind::{Command, Group, Mount, Packages, Upgrade, User};
    is_setup(step) || matches!(step.kind, Packages(_) | Upgrade | User(_) | Group(_) | Mount(_) | Command(_))
}

fn ids<'a>(steps: impl Iterator<Item = &'a Step>) -> Held {
    steps.map(|step| step.id.to_string()).collect()
}

/// The stage that brings packages, accounts and mounts, but no file with a validator. `None` if it would bring none.
pub(crate) fn before_files(edit: &Edit) -> Option<Held> {
    let has_commands = edit.running().any(is_runcmd);
    let is_held = |step: &Step| match file_of(step) {
        Some(file) => edit.origins.rules.validators.contains_key(&file.path),
        None if is_setup(step) => has_commands,
        None => is_runcmd(step) || is_final(step) || matches!(step.kind, StepKind::Absent(_)),
    };
    let only_edits_account = |step: &Step| {
        matches!(step.kind, StepKind::User(_) | StepKind::Group(_)) && edit.old.step(step.id.as_str()).is_some()
    };

    let helps = edit.running().any(|step| provides(step) && !is_held(step) && !only_edits_account(step));
    helps.then(|| ids(edit.new.steps.iter().filter(|step| is_held(step))))
}

/// The stage that installs the files and runs the commands, but starts no unit and no reload. `None` if that could not
/// end the findings, or could harm a working program.
pub(crate) fn before_reloads(edit: &Edit, findings: &[Finding], is_existing_host: bool) -> Option<Held> {
    let mut of_files = findings.iter().filter(|finding| finding.is_about_file());
    let is_unused = of_files.all(|finding| finding.verdict == Verdict::NoProgram { has_file: false });
    let is_empty_machine = edit.is_first && !is_existing_host;

    let helps = is_unused && edit.running().any(provides) || is_empty_machine && edit.running().any(is_runcmd);
    helps.then(|| ids(edit.new.steps.iter().filter(|step| is_final(step) && !is_setup(step))))
}

/// The first phase of `files_first`. It ends before the first step that may need another node's new configuration.
pub(super) fn only_files(edit: &Edit) -> Held {
    let needs_others =
        |step: &Step| is_runcmd(step) || is_final(step) || matches!(step.kind, StepKind::Mount(_)) && edit.runs(step);
    ids(edit.new.steps.iter().skip_while(|step| !needs_others(step)))
}
