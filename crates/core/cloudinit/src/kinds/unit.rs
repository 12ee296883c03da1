//! Declares the state of a systemd unit, and the files whose changes restart it.

use std::time::Duration;

use muster_types::Redacted;

use crate::Source;
use crate::access::Entry;
use crate::effect::{Item, Items};
use crate::fields::Fields;
use crate::fingerprint::Fingerprint;
use crate::kinds::earlier::{Earlier, WatchedFiles};
use crate::kinds::{Declared, Execution, ListEntry, Listed, Output, Position, Purpose, Reaction, Watcher};
use crate::step::{Class, Step, StepHash};

/// The folder for the unit files and drop-ins of administrators.
const UNIT_FILES: &str = "/etc/systemd/system/";
/// `registry/mirror-client` promises that Docker, and so its containers, are not restarted for this file.
const UNWATCHED_DROP_IN: &str = "/etc/systemd/system/docker.service.d/registry-mirror.conf";
/// The types of units that can have a file; see systemd.unit(5).
const TYPES: [&str; 9] = ["service", "socket", "timer", "path", "target", "mount", "automount", "swap", "slice"];
/// systemd allows 255 bytes, and the folder of drop-ins has a longer name.
const NAME_BYTES_MAX: usize = 240;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Unit {
    /// With its type, as in `nginx.service`. It may be an alias, a template or an instance.
    pub name: String,
    pub state: UnitState,
    /// Whether a change of `files` or `software` reloads the unit instead of restarting it.
    pub reloads: bool,
    /// Whether a service that runs already is left alone at first, unless it has files or software.
    pub keeps_running: bool,
    /// Shell texts that run before each start by Muster.
    pub before: Vec<String>,
    /// Absolute and sorted.
    pub files: Vec<String>,
    /// The same as the document has them, with folders. A command that changes anything there restarts the unit.
    pub named: Vec<String>,
    /// Those of them that no step fills.
    pub unwritten: Vec<String>,
    /// The ids of the steps that install its software.
    pub software: Vec<String>,
    pub timeout: Option<Duration>,
    /// All unit files and drop-ins of the document. Only a node knows which of them an alias uses.
    pub unit_files: Vec<String>,
    /// The hashes of the steps that write its files and drop-ins.
    pub watched: Vec<StepHash>,
    /// The hashes of the steps of `software`.
    pub installed: Vec<StepHash>,
    pub watching: WatchedFiles,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnitState {
    /// Active and enabled.
    Running,
    /// Inactive and disabled.
    Stopped,
    Masked,
}

impl UnitState {
    const NAMES: [(&str, Self); 3] = [("running", Self::Running), ("stopped", Self::Stopped), ("masked", Self::Masked)];
}

/// Adds `.service` to a name without a type.
pub fn full_unit_name(name: &str) -> String {
    let has_type = name.rsplit_once('.').is_some_and(|(_, suffix)| TYPES.contains(&suffix));
    if has_type { name.to_owned() } else { format!("{name}.service") }
}

/// The unit or template that a file at this path defines, if that starts programs.
pub fn defined_unit(path: &str) -> Option<&str> {
    path.strip_prefix(UNIT_FILES).filter(|name| !name.contains('/') && starts_programs(name))
}

fn starts_programs(name: &str) -> bool {
    matches!(name.rsplit('.').next(), Some("service" | "socket" | "timer" | "path"))
}

impl Unit {
    /// A template, such as `getty@.service`, stands for those of its instances that run.
    pub fn is_template(&self) -> bool {
        self.name.contains("@.")
    }

    /// Whether it may be kept from starting until it is configured. A boot may need targets, mounts and templates.
    pub fn can_wait(&self) -> bool {
        starts_programs(&self.name) && !self.is_template()
    }

    /// Whether it is the SSH server, or its socket.
    pub fn is_sshd(&self) -> bool {
        matches!(self.name.rsplit_once('.'), Some(("ssh" | "sshd", "service" | "socket")))
    }

    /// The files of the document that define the unit under this name: its own, those of its template, their drop-ins,
    /// and those of the service that it starts.
    pub fn definitions(&self, name: &str) -> impl Iterator<Item = &String> {
        let (stem, suffix) = name.rsplit_once('.').unwrap_or((name, ""));
        let template = stem.split_inclusive('@').next().unwrap_or(stem);
        let starts_service = matches!(suffix, "timer" | "socket" | "path");
        self.unit_files.iter().filter(move |path| {
            let file = path.strip_prefix(UNIT_FILES).unwrap_or(path);
            let unit = file.split_once(".d/").map_or(file, |(unit, _)| unit);
            unit.rsplit_once('.').is_some_and(|(other_stem, other_suffix)| {
                (other_stem == stem || other_stem == template)
                    && (other_suffix == suffix || starts_service && other_suffix == "service")
            })
        })
    }

    /// Adds what another recipe says about the same unit.
    pub(crate) fn join(&mut self, other: Self) {
        fn add_new(all: &mut Vec<String>, mut more: Vec<String>) {
            more.retain(|one| !all.contains(one));
            all.extend(more);
        }
        // A restart serves both, but an entry that only wants the unit to run does not ask for one.
        let has_triggers = |unit: &Self| !unit.files.is_empty() || !unit.software.is_empty();
        self.reloads =
            (self.reloads || other.reloads) && [&*self, &other].iter().all(|unit| unit.reloads || !has_triggers(unit));
        self.keeps_running &= other.keeps_running;
        self.timeout = self.timeout.max(other.timeout);
        add_new(&mut self.before, other.before);
        add_new(&mut self.software, other.software);
        add_new(&mut self.files, other.files);
        self.files.sort();
    }

    /// Whether both would do the same with the same files.
    pub(crate) fn is_same_as(&self, other: &Self) -> bool {
        (&self.name, self.state, self.reloads) == (&other.name, other.state, other.reloads)
            && self.before == other.before
            && self.installed == other.installed
            && self.watching.is_same_as(&other.watching)
    }

    fn watched_files(&self) -> Vec<String> {
        let implied = self.definitions(&self.name).filter(|path| !self.files.contains(path));
        self.files.iter().chain(implied).cloned().collect()
    }
}

impl Declared for Unit {
    fn hash(&self) -> StepHash {
        let watched: Vec<String> = self.watched.iter().chain(&self.installed).map(StepHash::to_string).collect();
        let print = Fingerprint::new("unit")
            .text("name", &self.name)
            .flag("runs", self.state == UnitState::Running)
            .flag("masked", self.state == UnitState::Masked)
            .flag("reloads", self.reloads)
            .list("before", &self.before)
            .list("watched", &watched);
        self.watching.add_to(print).finish()
    }

    fn items(&self, _: &Step) -> Items {
        vec![(Item::Unit(self.name.clone()), None), (Item::UnitState(self.name.clone()), None)]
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

impl Listed for Unit {
    const KEYS: &[&str] = &["files", "software", "before", "on_change", "state", "keep_running", "timeout"];
    const CLASS: Class = Class::Converge;

    fn read(fields: &mut Fields, entry: ListEntry<'_>) -> Option<Self> {
        let ListEntry { tree, name, files, timeout } = entry;
        let state = fields.choice(tree, "state", &UnitState::NAMES);
        // With a pattern, `systemctl` would act on all units that match.
        let is_valid = name.len() <= NAME_BYTES_MAX
            && name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || r"._-@:\".contains(c));
        if !is_valid {
            let hint = "write the name of one unit, such as `nginx`, `backup.timer` or `getty@tty2`";
            fields.unsuitable(tree, format!("`{name}` is not the name of a unit"), hint);
        } else if name == "muster-agent.service" {
            fields.unsuitable(tree, format!("`{name}` belongs to Muster"), "remove this entry");
        }

        let before = fields.lines(tree, "before");
        Some(Self {
            name,
            state,
            keeps_running: fields.flag(tree, "keep_running", false),
            reloads: fields.choice(tree, "on_change", &[("restart", false), ("reload", true)]),
            before: if before.trim().is_empty() { Vec::new() } else { vec![before] },
            files,
            named: Vec::new(),
            unwritten: Vec::new(),
            software: fields.lines(tree, "software").lines().map(str::to_owned).collect(),
            timeout,
            unit_files: Vec::new(),
            watched: Vec::new(),
            installed: Vec::new(),
            watching: WatchedFiles::default(),
        })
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
        self.named.clone_from(&self.files);
        self.unwritten = self.files.iter().filter(|path| !earlier.has_named(path)).cloned().collect();
        let named = earlier.expand(&mut self.files, &mut self.watching);
        self.software.extend(named.into_iter().map(|step| step.id.to_string()));
        self.unit_files = earlier.files_in(UNIT_FILES);
        self.unit_files
            .retain(|path| path.starts_with(UNIT_FILES) && !path.ends_with('/') && path != UNWATCHED_DROP_IN);
        self.watched = earlier.writers(&self.watched_files(), &mut self.watching);

        if !self.software.is_empty() {
            let software = earlier.steps().iter().filter(|step| self.software.contains(&step.id.0));
            self.installed = software.map(|step| step.hash.clone()).collect();
        }
    }

    fn watcher(&self) -> Option<Watcher> {
        let trees = self.watching.trees.clone();
        let named = self.files.iter().chain(trees.iter().map(|tree| &tree.named));
        let reloaded = if self.reloads { named.cloned().collect() } else { Vec::new() };
        let before = self.before.iter().cloned().map(Redacted::new).collect();
        let on_removal = Some(Reaction::Unit { name: self.name.clone(), reloaded, before });
        Some(Watcher { files: self.watched_files(), trees, steps: self.installed.clone(), on_removal })
    }
}
