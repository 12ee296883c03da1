//! Writes the shell script that runs checks and validators on a node. It contains secrets, so it is no argument. Pure.

use std::collections::BTreeSet;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_cloudinit::{FileStep, Step, StepKind};
use muster_store::NodeRecord;
use muster_sys::SEARCH_PATH;
use muster_types::shell::quote;
use muster_types::{NodeName, Redacted};

use super::checked_change::{Before, CheckedChange, file_of};
use super::finding::Subject;
use super::recorded_vars::InstalledRecipe;
use crate::planning::edits::PlannedEdit;

const FUNCTIONS: &str = include_str!("examine.sh");
const VALIDATOR_TIMEOUT_S: u64 = 60;
/// The time for sending the files and mounting them.
const PREPARATION_S: u64 = 60;

/// The stage is removed outside the namespace, where nothing is mounted in it.
const BEGINNING: &str = r#"set +eu
stage=$(mktemp -d /run/muster-check.XXXXXX) || exit
private='unshare -m --propagation slave'
$private mount -n -t tmpfs tmpfs "$stage" 2>/dev/null </dev/null || private=
trap 'if [ -n "$private" ]; then rmdir "$stage"; else rm -rf "$stage"; fi' EXIT
trap 'exit 1' HUP TERM PIPE
export stage private
$private sh -s <<'END OF THE EXAMINATION'"#;
const END: &str = "END OF THE EXAMINATION";

/// Succeeds if `count` checks have ended without an objection, and otherwise prints why not.
const REVERT_VERDICT: &str = r#"
$2 == "exit" && $3 == 0 { passed++ }
$2 == "out" && $3 != "irreversible:" && $3 != "warning:" { sub(/^[0-9]+ out /, ""); objection = $0 }
END {
  if (objection != "") print objection
  else if (passed != count) print "the risk of a revert is unknown"
  else exit 0
  exit 1
}"#;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    Everything,
    Validators,
    /// Validators of files that are in their places already.
    InstalledFiles,
    /// The checks, with old and new exchanged.
    Revert,
}

pub(super) struct Script {
    lines: Vec<String>,
    /// What its commands judge, in the order of their numbers.
    pub(super) subjects: Vec<Subject>,
    timeouts_s: u64,
}

/// A script that succeeds if the checks of the recipes allow the way back to the recorded document. Its last line
/// says why they do not. `None` if no check is concerned.
pub(crate) fn revert_script(record: &NodeRecord, planned: &PlannedEdit) -> Option<Redacted<String>> {
    let before = Before { record: Some(record), ..Before::default() };
    let change = CheckedChange::new(before, &planned.rendered, &planned.from_record)?;
    let script = Script::new(&record.name, &change, Scope::Revert)?;
    let count = script.subjects.len();
    let text = format!("{} 2>/dev/null | awk -v count={count} {}\n", script.text().expose(), quote(REVERT_VERDICT));
    Some(Redacted::new(text))
}

impl Script {
    /// `None` if nothing has to run.
    pub(super) fn new(node: &NodeName, change: &CheckedChange, scope: Scope) -> Option<Self> {
        let recipes: Vec<&String> = match scope {
            Scope::Everything => change.checked_recipes().map(|(name, _)| name).collect(),
            Scope::Revert => {
                change.checked_recipes().map(|(name, _)| name).filter(|name| change.has_had(name)).collect()
            }
            Scope::Validators | Scope::InstalledFiles => Vec::new(),
        };
        let paths = if scope == Scope::Revert { Vec::new() } else { change.validated_paths() };
        let returning: Vec<_> = change.returning_recipes().filter(|_| scope == Scope::Everything).collect();
        if recipes.is_empty() && returning.is_empty() && paths.is_empty() {
            return None;
        }

        let mut script = Self { lines: Vec::new(), subjects: Vec::new(), timeouts_s: 0 };
        script.call("export", &[&format!("MUSTER_NODE={node}")]);
        let changed = change.changed_paths();
        let list: String = changed.iter().flat_map(|path| [path.as_str(), "\n"]).collect();
        script.put("lists/changed", list.as_bytes());

        let asked = || recipes.iter().chain(returning.iter().map(|(recipe, _)| recipe));
        let is_checked = |step: &&Step| asked().any(|recipe| change.is_of(recipe, step));
        for file in change.old.steps.iter().filter(is_checked).filter_map(file_of).filter(|file| !file.append) {
            script.put(&format!("old/files{}", file.path), &file.content);
        }
        let checked = change.new.steps.iter().filter(is_checked).filter_map(file_of).map(|file| &file.path);
        for path in checked.chain(changed).chain(paths.iter().copied()).collect::<BTreeSet<_>>() {
            script.add_file(change, path);
        }

        for (recipe, installed) in returning {
            script.add_way_back(change, recipe, installed);
        }
        for recipe in recipes {
            script.add_checks(change, recipe, scope);
        }
        if !paths.is_empty() {
            script.add_validators(change, &paths, scope);
        }
        Some(script)
    }

    /// One command in parentheses, which the shell reads completely before it runs any of it.
    pub(super) fn text(&self) -> Redacted<String> {
        let calls = self.lines.join("\n");
        Redacted::new(format!("(\nexport PATH={SEARCH_PATH}\n{BEGINNING}\n{FUNCTIONS}\n{calls}\nexit 0\n{END}\n)"))
    }

    pub(super) fn timeout(&self) -> Duration {
        Duration::from_secs(self.timeouts_s.saturating_add(PREPARATION_S))
    }

    fn call(&mut self, function: &str, arguments: &[&str]) {
        let words: Vec<String> = arguments.iter().map(|argument| quote(argument)).collect();
        self.lines.push(format!("{function} {}", words.join(" ")));
    }

    /// Decoding base64 takes two processes, and a recipe may have a hundred files and variables.
    fn put(&mut self, name: &str, content: &[u8]) {
        let is_plain = |text: &&str| !text.contains(|letter: char| letter.is_control() && !"\n\t".contains(letter));
        if let Some(text) = str::from_utf8(content).ok().filter(is_plain) {
            self.call("put", &[name, &text.replace('\\', r"\\").replace('\n', r"\n")]);
        } else {
            self.call("put", &[name, ""]);
            self.call("append", &[name, &STANDARD.encode(content)]);
        }
    }

    /// Returns the number of the command.
    fn add_command(&mut self, subject: Subject, command: &str, timeout_s: u64) -> String {
        let number = self.subjects.len().to_string();
        self.put(&format!("commands/{number}"), command.as_bytes());
        self.subjects.push(subject);
        self.timeouts_s = self.timeouts_s.saturating_add(timeout_s);
        number
    }

    fn add_file(&mut self, change: &CheckedChange, path: &str) {
        let is_own = |file: &&FileStep| file.path == path;
        let steps: Vec<&FileStep> = change.writers_of(path).filter_map(file_of).collect();
        for step in change.writers_of(path) {
            match &step.kind {
                StepKind::Link(link) => self.call("new_link", &[path, &link.target]),
                // Only the agent can tell the new lines, and it has its own validator for them.
                StepKind::Lines(_) if steps.is_empty() => self.call("current", &[path]),
                _ => {}
            }
        }
        if steps.first().is_some_and(|first| first.append) {
            self.call("current", &[path]);
            for earlier in change.old.steps.iter().filter_map(file_of).filter(is_own).filter(|file| file.append) {
                self.call("withdraw", &[path, &STANDARD.encode(&earlier.content)]);
            }
        }

        for file in steps {
            let name = format!("new/files{path}");
            if file.append {
                self.call("append", &[&name, &STANDARD.encode(&file.content)]);
            } else {
                self.put(&name, &file.content);
            }

            let mode = file.new_mode().map(|mode| format!("{mode:o}")).unwrap_or_default();
            let owner = file.owner.as_ref().map(|owner| {
                format!("{}:{}", owner.user.as_deref().unwrap_or("0"), owner.group.as_deref().unwrap_or("0"))
            });
            self.call("attributes", &[path, &mode, &owner.unwrap_or_default()]);
        }
    }

    fn add_vars(&mut self, change: &CheckedChange, recipe: &str) {
        let new = change.origins.rules.recipes.get(recipe).map(|rules| &rules.vars);
        for (side, vars) in [("old", change.old_vars.get(recipe)), ("new", new)] {
            for (name, value) in vars.into_iter().flatten() {
                self.put(&format!("recipes/{recipe}/{side}/vars/{name}"), value.expose().as_bytes());
            }
        }
    }

    fn add_way_back(&mut self, change: &CheckedChange, recipe: &str, installed: &InstalledRecipe) {
        self.add_vars(change, recipe);
        for path in &installed.paths {
            let recorded = change.old.steps.iter().filter_map(file_of).rfind(|file| file.path == *path && !file.append);
            if change.unrecorded.is_some() {
                self.call("installed", &[path]);
            } else if let Some(file) = recorded {
                self.put(&format!("old/files{path}"), &file.content);
            }
        }

        for check in &installed.checks {
            let number = self.add_command(Subject::WayBack(recipe.to_owned()), &check.script, check.timeout_s);
            self.call("check", &[&number, &check.timeout_s.to_string(), recipe, "revert", "old", "new"]);
        }
    }

    fn add_checks(&mut self, change: &CheckedChange, recipe: &str, scope: Scope) {
        let rules = &change.origins.rules.recipes[recipe];
        self.add_vars(change, recipe);

        let [reason, from, to] = match scope {
            Scope::Revert => ["revert", "new", "old"],
            _ if change.has_had(recipe) => ["change", "old", "new"],
            _ => ["install", "old", "new"],
        };
        for check in &rules.checks {
            let number = self.add_command(Subject::Check(recipe.to_owned()), &check.script, check.timeout_s);
            self.call("check", &[&number, &check.timeout_s.to_string(), recipe, reason, from, to]);
        }
    }

    fn add_validators(&mut self, change: &CheckedChange, paths: &[&String], scope: Scope) {
        let mut numbers = Vec::new();
        for &path in paths {
            let mut steps = change.writers_of(path).filter_map(file_of);
            let is_private = steps.any(|file| file.new_mode().is_some_and(|mode| mode & 0o004 == 0));
            let subject = Subject::Validator { path: path.clone(), is_private };
            let number = self.add_command(subject, change.origins.rules.validators[path].expose(), VALIDATOR_TIMEOUT_S);
            self.call("exists", &[&number, path]);
            numbers.push(number);
        }

        if scope == Scope::InstalledFiles {
            self.lines.push("has_view=yes".to_owned());
        } else {
            for path in change.deleted() {
                self.put(&format!("deleted{path}"), b"");
            }
            let is_ordinary = |path: &&str| !["/proc/", "/sys/", "/dev/"].iter().any(|top| path.starts_with(top));
            let changed: Vec<&str> =
                change.changed_paths().into_iter().map(String::as_str).filter(is_ordinary).collect();
            self.call("view", &changed);
        }

        for (number, path) in numbers.iter().zip(paths) {
            self.call("validate", &[number, &VALIDATOR_TIMEOUT_S.to_string(), path]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_arrive_unchanged() {
        let text = format!("a\\n \\c \\0101 %s 'ä' $(id)\t\\\n{END}\n\n");
        for content in [text.as_bytes(), b"", b"\0\xff\r\n"] {
            let mut script = Script { lines: Vec::new(), subjects: Vec::new(), timeouts_s: 0 };
            script.put("new/file", content);
            let lines = script.lines.join("\n");

            for shell in ["sh", "bash"] {
                let stage = tempfile::tempdir().unwrap();
                let command = format!("{shell} -s <<'{END}'\n{FUNCTIONS}\n{lines}\n{END}");
                std::process::Command::new("sh").args(["-c", &command]).env("stage", stage.path()).status().unwrap();
                assert_eq!(fs_err::read(stage.path().join("new/file")).unwrap(), content);
            }
        }
    }
}
