//! Finds out whether an edit merely writes files that cannot affect a log-in. Pure.

use std::collections::BTreeSet;
use std::path::Path;

use muster_cloudinit::edit::NodeEdit;
use muster_cloudinit::{Step, StepKind};
use muster_plan::rollout::is_harmless_path;

const EXECUTABLE: u32 = 0o111;

/// The paths of these files. `planned`: the steps that the node would run, which include its repairs.
pub(super) fn files(edit: &NodeEdit, planned: &[String]) -> Option<BTreeSet<String>> {
    let steps = &edit.next.steps;
    let planned: BTreeSet<&str> = planned.iter().map(String::as_str).collect();
    let due = steps.iter().filter(|step| edit.is_changed(step) || planned.contains(step.id.as_str()));
    let paths: BTreeSet<&String> = due.map(written_file).collect::<Option<_>>()?;

    let homes = steps.iter().filter_map(|step| match &step.kind {
        StepKind::User(user) => user.home.as_ref(),
        _ => None,
    });
    let homes: BTreeSet<&Path> = homes.map(Path::new).collect();
    let is_harmless =
        |path: &&String| is_harmless_path(path) && !Path::new(path).ancestors().any(|it| homes.contains(it));
    let is_rewritten = |step: &Step| written_file(step).is_some_and(|path| paths.contains(path));
    (edit.applied.is_some() && edit.gone_steps().all(is_rewritten) && paths.iter().all(is_harmless))
        .then(|| paths.iter().copied().cloned().collect())
}

/// `None` unless the step writes one file, which is no program.
fn written_file(step: &Step) -> Option<&String> {
    let (path, mode) = match &step.kind {
        StepKind::File(file) => (&file.path, file.mode),
        _ => step.copy().filter(|copy| !copy.is_tree()).map(|copy| (&copy.path, copy.mode))?,
    };
    mode.is_none_or(|mode| mode & EXECUTABLE == 0).then_some(path)
}

#[cfg(test)]
mod tests {
    use muster_cloudinit::Document;
    use muster_cloudinit::edit::Applied;

    use super::*;

    const USERS: &str = "users: [{ name: ann, homedir: /srv/ann }]";
    const OLD: &str = "{ path: /etc/app, content: old }";
    const NEW: &str = "{ path: /etc/app, content: new }";

    fn document(files: &str, rest: &str) -> Document {
        Document::parse(&format!("write_files: [{files}]\n{USERS}\n{rest}\n")).unwrap()
    }

    #[test]
    fn only_edits_that_merely_write_plain_files_are_harmless() {
        let reload = "muster: { reload: [{ name: app, files: [/etc/app], command: load }] }";
        let with = |more: &str| format!("{NEW}, {more}");
        for (new_files, [old_rest, new_rest], expected) in [
            (NEW.to_owned(), ["", ""], Some("/etc/app")),
            (with("{ path: /srv/page, content: new }"), ["runcmd: [one]"; 2], Some("/etc/app /srv/page")),
            (with("{ path: /etc/ssh/sshd_config, content: new }"), ["", ""], None),
            (with("{ path: /srv/ann/notes, content: new }"), ["", ""], None),
            (with("{ path: /srv/run, content: new, permissions: '0755' }"), ["", ""], None),
            ("{ path: /etc/other, content: new }".to_owned(), ["", ""], None),
            (NEW.to_owned(), ["", "runcmd: [one]"], None),
            (NEW.to_owned(), ["runcmd: [one]", ""], None),
            (NEW.to_owned(), [reload; 2], None),
        ] {
            let edit = NodeEdit::between(Applied::Known(&document(OLD, old_rest)), &document(&new_files, new_rest));
            let found = files(&edit, &[]).map(|paths| Vec::from_iter(paths).join(" "));
            assert_eq!(found.as_deref(), expected, "{new_files} {new_rest}");
        }
    }

    #[test]
    fn a_repair_of_another_step_is_part_of_the_edit() {
        let edit = NodeEdit::between(Applied::Known(&document(OLD, "")), &document(NEW, ""));
        let all: Vec<String> = edit.next.steps.iter().map(|step| step.id.to_string()).collect();
        assert_eq!(files(&edit, &all), None);
    }
}
