//! Decides which steps a node holds back when it applies a document in stages. Pure.

use std::collections::BTreeSet;

use muster_cloudinit::StepKind;
use muster_cloudinit::{Purpose, Step};

use super::checked_change::{CheckedChange, file_of};
use super::finding::{Finding, Verdict};

/// The ids of the steps that an agent leaves for later.
pub(crate) type Held = BTreeSet<String>;

fn is_runcmd(step: &Step) -> bool {
    step.purpose() == Purpose::Command
}

/// Whether it installs software, or is an entry of `ensure` that needs no unit.
fn is_setup(step: &Step) -> bool {
    step.purpose() == Purpose::Software || is_early_test(step)
}

fn is_early_test(step: &Step) -> bool {
    matches!(&step.kind, StepKind::Ensure(ensure) if ensure.after.is_none())
}

/// Whether it comes after all files and commands.
fn is_final(step: &Step) -> bool {
    step.purpose() > Purpose::Command
}

/// Whether a validator may need its result.
fn provides(step: &Step) -> bool {
    match step.purpose() {
        Purpose::BootCommand
        | Purpose::Folder
        | Purpose::Mount
        | Purpose::Account
        | Purpose::Packages
        | Purpose::Command
        | Purpose::Software => true,
        Purpose::Service => is_early_test(step),
        Purpose::File => step.copy().is_some(),
        Purpose::Setting | Purpose::End => false,
    }
}

fn ids<'a>(steps: impl Iterator<Item = &'a Step>) -> Held {
    steps.map(|step| step.id.to_string()).collect()
}

/// The stage that brings packages, accounts, mounts and copies, but no file with a validator. `None` if it would bring none.
pub(crate) fn before_files(change: &CheckedChange) -> Option<Held> {
    let has_commands = change.running().any(is_runcmd);
    let is_held = |step: &Step| match file_of(step) {
        Some(file) => change.origins.rules.validators.contains_key(&file.path),
        None if matches!(&step.kind, StepKind::Repository(repository) if repository.is_first) => false,
        None if step.copy().is_some() => false,
        None if is_setup(step) => has_commands,
        // A later step may need them, unless they lead to a file that is held.
        None if let StepKind::Link(link) = &step.kind => {
            change.origins.rules.validators.keys().any(|path| path.rsplit('/').next() == link.target.rsplit('/').next())
        }
        None if matches!(step.kind, StepKind::Lines(_) | StepKind::Attributes(_)) => has_commands,
        None => is_runcmd(step) || is_final(step) || step.purpose() == Purpose::File,
    };
    let only_edits_account =
        |step: &Step| step.purpose() == Purpose::Account && change.old.step(step.id.as_str()).is_some();

    let helps = change.running().any(|step| provides(step) && !is_held(step) && !only_edits_account(step));
    helps.then(|| ids(change.new.steps.iter().filter(|step| is_held(step))))
}

/// The stage that installs the files and runs the commands, but starts no unit and no reload. `None` if that could not
/// end the findings, or could harm a working program.
pub(crate) fn before_reloads(change: &CheckedChange, findings: &[Finding], is_existing_host: bool) -> Option<Held> {
    let mut of_files = findings.iter().filter(|finding| finding.is_about_file());
    let is_unused = of_files.all(|finding| finding.verdict == Verdict::NoProgram { has_file: false });
    let is_empty_machine = change.is_first && !is_existing_host;

    let helps = is_unused && change.running().any(provides) || is_empty_machine && change.running().any(is_runcmd);
    helps.then(|| ids(change.new.steps.iter().filter(|step| is_final(step) && !is_setup(step))))
}

/// The first phase of `files_first`. It ends before the first step that may need another node's new configuration.
pub(crate) fn only_files(change: &CheckedChange) -> Held {
    let needs_others =
        |step: &Step| is_runcmd(step) || is_final(step) || step.purpose() == Purpose::Mount && change.runs(step);
    // The files in `/etc` follow the repositories.
    let is_repository = |step: &Step| matches!(step.kind, StepKind::Repository(_));
    ids(change.new.steps.iter().skip_while(|step| is_repository(step) || !needs_others(step)))
}
