//! Declares a command that makes files take effect.

use std::fmt;
use std::time::Duration;

use muster_doc::{Tree, codes};
use muster_types::Redacted;

use crate::Source;
use crate::access::Entry;
use crate::effect::{Item, Items};
use crate::fields::{Fields, present};
use crate::fingerprint::Fingerprint;
use crate::kinds::earlier::{Earlier, WatchedFiles};
use crate::kinds::unit::full_unit_name;
use crate::kinds::{Declared, Execution, ListEntry, Listed, Output, Position, Purpose, Reaction, Watcher};
use crate::read::shell;
use crate::step::{Class, Step, StepHash};

/// Longest name of a reload step.
const NAME_LENGTH_MAX: usize = 64;

/// The beginnings of commands that only make software read its files.
const RELOADING: [&str; 8] = [
    "nft -f ",
    "nginx -s reload",
    "nginx -t",
    "sysctl ",
    "systemctl daemon-reload",
    "systemctl reload",
    "systemctl restart ",
    "systemctl try-",
];

/// A command that runs once at first, and again whenever one of its files has been written since its last run.
#[derive(Clone, PartialEq, Eq)]
pub struct Reload {
    /// Files from `write_files`, absolute and sorted.
    pub files: Vec<String>,
    /// Shell text, as in `Command`.
    pub text: String,
    /// Time limit; `None` means the default of the executor.
    pub timeout: Option<Duration>,
    /// The hashes of the steps that write these files.
    pub watched: Vec<StepHash>,
    /// The hashes of the steps that install software at the paths which it names.
    pub installed: Vec<StepHash>,
    /// Whether it also runs after it has left together with its files.
    pub runs_on_removal: bool,
    pub watching: WatchedFiles,
    /// The full name of the unit that has to be started or restarted first.
    pub after: Option<String>,
    /// The units that share files with it, and that it does not need. They restart after it.
    pub precedes: Vec<String>,
}

impl Reload {
    /// A reload that Muster adds for files of its own.
    pub(crate) fn of_files(files: Vec<String>, text: String) -> Self {
        Self {
            files,
            text,
            timeout: None,
            watched: Vec::new(),
            installed: Vec::new(),
            runs_on_removal: false,
            watching: WatchedFiles::default(),
            after: None,
            precedes: Vec::new(),
        }
    }

    /// Whether it talks to this unit, which must then be running.
    pub(crate) fn needs(&self, unit: &str) -> bool {
        let stem = unit.split(['.', '@']).next().unwrap_or(unit);
        let orders_unit = |line: &str| line.split_once("systemctl ").is_some_and(|(_, rest)| rest.contains(stem));
        self.after.as_deref() == Some(unit) || only_reloads(&self.text) || self.text.lines().any(orders_unit)
    }

    /// Whether both would do the same with the same files.
    pub(crate) fn is_same_as(&self, other: &Self) -> bool {
        self.text == other.text && self.installed == other.installed && self.watching.is_same_as(&other.watching)
    }
}

impl fmt::Debug for Reload {
    /// Leaves out the sums, which only repeat what `watched` says.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { files, text, timeout, watched, installed, runs_on_removal, watching, after, precedes } = self;
        let mut fields = f.debug_struct("Reload");
        fields.field("files", files).field("text", text).field("timeout", timeout).field("watched", watched);
        if !watching.trees.is_empty() {
            fields.field("trees", &watching.trees);
        }
        if after.is_some() || !precedes.is_empty() {
            fields.field("after", after).field("precedes", precedes);
        }
        fields.field("installed", installed).field("runs_on_removal", runs_on_removal).finish()
    }
}

impl Declared for Reload {
    /// Includes the hashes of the steps that write the files, so that a change to a file changes this step.
    fn hash(&self) -> StepHash {
        let watched: Vec<String> = self.watched.iter().chain(&self.installed).map(StepHash::to_string).collect();
        let print =
            Fingerprint::new("reload").text("text", &self.text).list("files", &self.files).list("watched", &watched);
        self.watching.add_to(print).finish()
    }

    fn items(&self, step: &Step) -> Items {
        vec![(Item::Reload(step.id.to_string()), step.undo.clone())]
    }

    fn access(&self) -> Vec<Entry> {
        Vec::new()
    }

    fn purpose(&self) -> Purpose {
        Purpose::Service
    }

    fn execution(&self) -> Execution {
        Execution::Script(self.timeout)
    }
}

impl Listed for Reload {
    const KEYS: &[&str] = &["files", "command", "timeout", "undo", "on_remove", "after"];
    const CLASS: Class = Class::Once { rerun: true };

    fn read(fields: &mut Fields, entry: ListEntry<'_>) -> Option<Self> {
        let ListEntry { tree, name, files, timeout } = entry;
        if let Some(place) = present(tree, "name").filter(|name| name.as_str().is_some()) {
            check_name(fields, place, &name);
        }
        match present(tree, "files") {
            None => fields.missing(tree, "an item of `reload`", "files"),
            Some(list) if list.as_seq().is_some_and(|items| items.iter().all(Tree::is_null)) => {
                let message = "a reload step has no `files`, so nothing would ever trigger it again".to_owned();
                fields.error(codes::READ_EMPTY, list.span, message, "list the files of `write_files` that trigger it");
            }
            Some(_) => {}
        }
        let runs_on_removal = fields.choice(tree, "on_remove", &[("run", true), ("skip", false)]);

        let Some(command) = present(tree, "command") else {
            fields.missing(tree, "an item of `reload`", "command");
            return None;
        };
        let text = shell(fields, "command", command).filter(|text| is_command(fields, command, text))?;
        let after = fields.optional_text(tree, "after").map(|name| full_unit_name(&name));
        Some(Self { timeout, runs_on_removal, after, ..Self::of_files(files, text) })
    }

    fn position(&self) -> Position {
        Position::InList
    }

    fn output(&self) -> Option<Output<'_>> {
        None
    }

    fn source(&self) -> Option<Source> {
        None
    }

    fn link(&mut self, earlier: &Earlier) {
        let software = earlier.expand(&mut self.files, &mut self.watching);
        self.installed = software.into_iter().map(|step| step.hash.clone()).collect();
        self.watched = earlier.writers(&self.files, &mut self.watching);
    }

    fn watcher(&self) -> Option<Watcher> {
        let on_removal = self.runs_on_removal.then(|| Reaction::Command(Redacted::new(self.text.clone())));
        let trees = self.watching.trees.clone();
        Some(Watcher { files: self.files.clone(), trees, steps: self.installed.clone(), on_removal })
    }
}

/// Whether a reload is certain to be safe to repeat, and to have no lasting effect of its own.
pub fn only_reloads(text: &str) -> bool {
    let mut commands = text.split(['&', '|', ';', '\n']).map(str::trim).filter(|command| !command.is_empty());
    commands.all(|command| RELOADING.iter().any(|start| command.starts_with(start)))
}

fn check_name(fields: &mut Fields, tree: &Tree, name: &str) {
    let is_valid = name.len() <= NAME_LENGTH_MAX
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "._@-".contains(c));
    if !is_valid {
        let message = format!("`{name}` is not a valid name for a reload step");
        let hint = "use at most 64 letters, digits, dots, dashes, underscores and @, and start with a letter or digit";
        fields.unsuitable(tree, message, hint);
    }
}

fn is_command(fields: &mut Fields, tree: &Tree, text: &str) -> bool {
    if text.trim().is_empty() {
        let message = "`command` of a reload step is empty".to_owned();
        fields.error(codes::READ_EMPTY, tree.span, message, "write a command, such as `systemctl reload nginx`");
    } else if text.contains('\0') {
        fields.unsuitable(tree, "`command` contains a NUL byte".to_owned(), "remove it: shells cannot read it");
    } else {
        return true;
    }
    false
}
