//! Stores what has left the documents of this node: what is still to be undone, and what is kept.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use muster_api::{Kept, Origins, Removal};
use muster_cloudinit::{Class, CloudConfig, Effect, Item, Purpose, Step, StepKind, Withheld, items};
use muster_types::Redacted;
use serde::{Deserialize, Serialize};

use super::reloads::Reloads;
use crate::apply::journal::{Done, Facts};
pub(super) use crate::apply::steps::kinds::copy::departure::NOT_PRUNED;
use crate::apply::steps::undo::Undoer;
use crate::apply::steps::undo::takeover::Occasion;
use crate::apply::steps::{Dependents, Machine};
use crate::node::records::{self, Loss};

const FILE: &str = "removed.json";
/// Beyond this, the oldest of the kept items are forgotten.
const KEPT_MAX: usize = 50_000;
pub(super) const MAY_DELETE_DATA: &str = "its `undo` could delete the protected data of this machine";
const FOR_DATA: &str = "the data on this machine may need it";

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(in crate::apply) struct List {
    /// Those of the current document.
    pub(super) origins: Origins,
    /// The origins of the current document are unknown, since no list was written with it.
    #[serde(default)]
    lacks_origins: bool,
    /// In the order of their steps.
    pub(super) entries: Vec<Entry>,
    #[serde(default)]
    pub(super) reloads: Reloads,
    /// The files among the entries that copies of the current document are going to take over, each with whether a command
    /// has changed it. They do not count as left.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) handed_over: BTreeMap<String, bool>,
    /// The copies that were not done when the current document began. They may have entries for other steps.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) changed_copies: BTreeSet<Item>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) effect: Effect,
    pub(super) recipe: Option<String>,
    /// Why it is kept. `None`: it is to be undone.
    pub(super) reason: Option<String>,
    /// Whether it was to be undone, and is kept only because other nodes may want it.
    #[serde(default)]
    pub(super) is_shared: bool,
    /// Whether data on the machine may need it.
    #[serde(default)]
    pub(super) is_for_data: bool,
    #[serde(default)]
    pub(super) occasion: Occasion,
}

/// The change from one document to the next.
pub(in crate::apply) struct Transition<'a> {
    pub(in crate::apply) machine: &'a Machine,
    pub(in crate::apply) old: &'a [Step],
    pub(in crate::apply) facts: &'a Facts,
    pub(in crate::apply) new: &'a CloudConfig,
    pub(in crate::apply) carried: &'a [Done],
    pub(in crate::apply) origins: &'a Origins,
}

impl List {
    pub(in crate::apply) fn path(folder: &Path) -> PathBuf {
        folder.join(FILE)
    }

    pub(in crate::apply) fn read(folder: &Path) -> io::Result<Self> {
        let list = records::read_or_set_aside(&Self::path(folder), Loss::Access)?;
        Ok(list.unwrap_or_else(|| Self { lacks_origins: true, ..Self::default() }))
    }

    pub(in crate::apply) fn lacks_origins(&self) -> bool {
        self.lacks_origins
    }

    /// Without a list, it is unknown whether the machine is protected.
    pub(in crate::apply) fn exists(folder: &Path) -> bool {
        Self::path(folder).exists()
    }

    pub(in crate::apply) fn write(&self, folder: &Path) -> io::Result<()> {
        if Self::read(folder)? == *self {
            return Ok(());
        }
        self.write_for_document(folder)
    }

    /// Also creates an empty list, which records that the machine is not protected.
    pub(in crate::apply) fn write_for_document(&self, folder: &Path) -> io::Result<()> {
        if Self::read(folder)? == *self && Self::exists(folder) {
            return Ok(());
        }
        records::write(&Self::path(folder), self)
    }

    /// Adds what the node has done for the old document, as far as the new one lacks it.
    pub(in crate::apply) fn after(mut self, transition: &Transition<'_>) -> Self {
        let origins = Origins { recorded: None, ..transition.origins.clone() };
        let old_origins = std::mem::replace(&mut self.origins, origins);
        let is_protected = old_origins.is_protected || self.origins.is_protected;
        let lacked_origins = std::mem::take(&mut self.lacks_origins);
        let wanted = self.wanted(&transition.new.steps);
        let recipe_of = |item: &Item| old_origins.recipes.get(&item.to_string()).cloned();
        let watching = transition.watchers_of_done_steps();
        let mut leaving = Vec::new();
        for (at, step) in
            transition.old.iter().enumerate().filter(|(_, step)| transition.is_lasting(step, &old_origins))
        {
            let (path, mode) = match &step.kind {
                StepKind::File(file) => (Some(&file.path), file.new_mode()),
                StepKind::Copy(copy) => (Some(&copy.path), copy.mode),
                _ => (None, None),
            };
            let recipe = path.and_then(|path| old_origins.recipes.get(path));
            let declared = path.and_then(|path| old_origins.needed_by_data.get(path)).copied();
            let is_secret = mode.is_some_and(|mode| mode & 0o104 == 0);
            let has_data =
                recipe.map_or(lacked_origins && is_protected, |recipe| old_origins.with_data.contains(recipe));
            // The settings of a file or account that is kept matter again when it returns to a document.
            let effects = transition.effects(step, watching.contains(&at));
            for mut effect in effects.into_iter().filter(|effect| !wanted.contains(&effect.item)) {
                if let Some(text) = old_origins.commands.get(&effect.step) {
                    effect.step = format!("{} (`{text}`)", effect.step);
                }
                let is_for_data = match effect.item {
                    Item::File(_) | Item::Copy { .. } => {
                        has_data && declared.unwrap_or(is_secret) && !effect.item.is_list_of_rights()
                    }
                    Item::Mount(_) => is_protected && may_hold_data(step),
                    _ => false,
                };
                leaving.push(Entry {
                    recipe: recipe
                        .cloned()
                        .or_else(|| recipe_of(&effect.item))
                        .or_else(|| recipe_of(&Item::Reload(step.id.to_string()))),
                    effect,
                    reason: is_for_data.then(|| FOR_DATA.to_owned()),
                    is_shared: false,
                    is_for_data,
                    occasion: self.occasion(),
                });
            }
        }
        self.add_all(leaving);
        self.note_copies(transition, &wanted);
        for item in old_origins.units.iter().cloned().map(Item::Unit).filter(|item| item.has_left(&wanted)) {
            let effect = Effect { item, step: "starts".to_owned(), value: None };
            let recipe = recipe_of(&effect.item);
            self.add(Entry { occasion: self.occasion(), ..Entry::due(effect, recipe) });
        }
        for (port, what) in
            old_origins.open_ports.clone().into_iter().filter(|(port, _)| Item::Port(*port).has_left(&wanted))
        {
            let effect = Effect { item: Item::Port(port), step: String::new(), value: Some(Redacted::new(what)) };
            let recipe = recipe_of(&effect.item);
            self.add(Entry::due(effect, recipe));
        }

        let with_lines: BTreeSet<&str> =
            wanted.iter().filter(|item| matches!(item, Item::Line { .. })).filter_map(Item::path).collect();
        let others = wanted.iter().filter(|item| !matches!(item, Item::Link(_)));
        let places: BTreeSet<&str> = others.filter_map(Item::place).collect();
        for entry in &mut self.entries {
            let item = &entry.effect.item;
            if is_protected && item.is_command() && !item.is_port_filter() {
                entry.reason = Some(MAY_DELETE_DATA.to_owned());
            }
            let is_pruned = transition.new.prunes && !self.origins.left_earlier.contains(&item.to_string());
            let is_in_way = match item {
                // Another step would write through it, or work on its result.
                Item::Link(path) => places.contains(path.as_str()),
                Item::Line { path, .. } => with_lines.contains(path.as_str()),
                Item::Hold(name) => {
                    wanted.contains(&Item::Package(name.clone())) || wanted.contains(&Item::AbsentPackage(name.clone()))
                }
                _ => false,
            };
            if !is_pruned
                && !is_in_way
                && !item.gives_access()
                && !is_of_backups(item)
                && !matches!(item, Item::MountFlags(_))
            {
                entry.is_shared = false;
                entry.reason.get_or_insert_with(|| NOT_PRUNED.to_owned());
            }
        }
        self.note_reloads(transition, &old_origins);
        self
    }

    /// The origins with which the current document is applied again after another one. What is kept now stays kept.
    pub(in crate::apply) fn origins_for_return(self) -> Origins {
        // The record of a tree says which of its leftovers are kept.
        let is_kept = |entry: &&Entry| entry.reason.is_some() && !matches!(entry.effect.item, Item::Leftovers(_));
        let kept = self.entries.iter().filter(is_kept);
        let left_earlier = kept.map(|entry| entry.effect.item.to_string()).collect();
        Origins { left_earlier, approved: BTreeSet::new(), is_revert: false, ..self.origins }
    }

    /// That of the items which the current document lacks.
    pub(super) fn occasion(&self) -> Occasion {
        if self.origins.is_revert { Occasion::Return } else { Occasion::Edit }
    }

    /// A file that leaves a former document since its access has ended must not return as the host had it.
    pub(in crate::apply) fn end_access_of(&mut self, withheld: &Withheld) {
        let subjects = withheld.subjects();
        for entry in &mut self.entries {
            if entry.effect.item.path().is_some_and(|path| subjects.contains(path)) {
                entry.occasion = Occasion::Edit;
            }
        }
    }

    pub(super) fn add(&mut self, entry: Entry) {
        self.add_all(vec![entry]);
    }

    /// Each takes the place of an earlier entry for the same item, at the end of the list.
    pub(super) fn add_all(&mut self, mut new: Vec<Entry>) {
        let mut items = BTreeSet::new();
        new.reverse();
        new.retain(|entry| items.insert(entry.effect.item.clone()));
        self.entries.retain(|known| !items.contains(&known.effect.item));

        let mut excess = (self.entries.len() + new.len()).saturating_sub(KEPT_MAX).min(new.len());
        self.entries.retain(|known| {
            let is_forgotten = excess > 0 && known.reason.is_some();
            excess -= usize::from(is_forgotten);
            !is_forgotten
        });
        self.entries.extend(new.into_iter().rev());
    }

    pub(super) fn remove(&mut self, item: &Item) {
        self.entries.retain(|known| known.effect.item != *item);
    }

    /// The ids of the steps that wait for the owner's next request, also after a restart of the agent.
    pub(in crate::apply) fn into_held_steps(self) -> BTreeSet<String> {
        self.origins.held
    }

    pub(in crate::apply) fn into_origins(self) -> Origins {
        self.origins
    }

    /// Whether the plan has named this item, or could not: a request that lacks `irreversible` names no items, and a
    /// revert has no plan.
    pub(in crate::apply) fn is_approved(&self, item: &Item) -> bool {
        self.origins.approved.contains(&item.to_string())
            || self.origins.is_earlier
            || self.origins.irreversible.is_none()
    }

    pub(in crate::apply) fn has(&self, item: &Item) -> bool {
        self.entries.iter().any(|entry| entry.effect.item == *item)
    }

    /// Whether it is kept, and comes from no recipe.
    pub(in crate::apply) fn keeps_own(&self, item: &Item) -> bool {
        self.entries.iter().any(|entry| entry.effect.item == *item && entry.reason.is_some() && entry.recipe.is_none())
    }

    pub(in crate::apply) fn items(&self) -> BTreeSet<&Item> {
        self.entries.iter().map(|entry| &entry.effect.item).collect()
    }

    pub(super) fn wanted(&self, steps: &[Step]) -> BTreeSet<Item> {
        let units = self.origins.units.iter().cloned().map(Item::Unit);
        items(steps).into_iter().chain(units).chain(self.origins.open_ports.keys().copied().map(Item::Port)).collect()
    }

    /// The entries that these steps do not bring back, in the order of their removal: the reverse of their steps, except
    /// that units stop before anything that they may need is removed.
    pub(super) fn left(&self, steps: &[Step]) -> Vec<Entry> {
        if self.entries.is_empty() {
            return Vec::new();
        }
        let wanted = self.wanted(steps);
        let has_left = |entry: &&Entry| match &entry.effect.item {
            Item::File(path) | Item::Addition { path, .. } if self.handed_over.contains_key(path) => false,
            item => item.has_left(&wanted),
        };
        let mut left: Vec<Entry> = self.entries.iter().rev().filter(has_left).cloned().collect();
        let has_software = left.iter().any(|entry| matches!(entry.effect.item, Item::Software { .. }));
        left.sort_by_key(|entry| match entry.effect.item {
            Item::MountFlags(_) | Item::Reload(_) | Item::Ensured(_) => 0,
            Item::Unit(_) => 1,
            Item::Port(_) | Item::Software { .. } => 3,
            Item::Folder(_) if has_software => 4,
            Item::Mount(_) if has_software => 5,
            _ => 2,
        });
        left
    }
}

/// They hold the credentials of the target, and would go on without anybody watching them.
fn is_of_backups(item: &Item) -> bool {
    matches!(item, Item::File(name) | Item::Unit(name) if muster_backup::is_own_file_or_unit(name))
}

/// Without such a mount, a service would start with an empty folder. The clients of a volume mount it on demand.
fn may_hold_data(step: &Step) -> bool {
    let StepKind::Mount(mount) = &step.kind else { return false };
    let is_of_client = mount.filesystem.starts_with("nfs") && mount.options.contains("x-systemd.automount");
    !is_of_client && !matches!(mount.filesystem.as_str(), "swap" | "tmpfs" | "ramfs")
}

impl Transition<'_> {
    fn has_begun(&self, id: &str) -> bool {
        self.facts.failed.as_ref().is_some_and(|failed| failed.id == id)
            || self.facts.running.iter().any(|started| started.id == id)
    }

    /// Whether a step of the old document has run or begun.
    pub(super) fn has_reached(&self, step: &Step) -> bool {
        self.facts.has_succeeded || self.facts.done.contains_key(step.id.as_str()) || self.has_begun(step.id.as_str())
    }

    /// Whether the effects of an old step matter without it. Those of a command that may run again are replaced by its
    /// next version, and the reloads that Muster and recipes add only make files take effect.
    fn is_lasting(&self, step: &Step, origins: &Origins) -> bool {
        const RERUN: Class = Class::Once { rerun: true };
        match &step.kind {
            _ if step.undo.is_some() || step.class != RERUN => true,
            StepKind::Command(command) => {
                let is_new = |new: &Step| self.old.iter().all(|old| old.hash != new.hash);
                // A command that returns with a revert may count as done.
                let will_run = |new: &Step| self.carried.iter().all(|done| done.hash != new.hash.as_str());
                !self.new.commands(command.section).any(|new| is_new(new) && will_run(new))
            }
            StepKind::Reload(reload) => {
                let trees = reload.watching.trees.iter().map(|watched| &watched.tree);
                !reload.files.iter().chain(trees).any(|path| {
                    origins.recipes.contains_key(path)
                        || ["/etc/muster/", "/etc/ssh/"].iter().any(|own| path.starts_with(own))
                })
            }
            _ => false,
        }
    }

    /// The positions of the old steps that watch a step which is done.
    fn watchers_of_done_steps(&self) -> BTreeSet<usize> {
        let dependents = Dependents::new(self.old);
        let done = self.old.iter().filter(|step| self.facts.done.contains_key(step.id.as_str()));
        done.flat_map(|step| dependents.watchers(step)).collect()
    }

    /// What the node has of a step of the old document.
    fn effects(&self, step: &Step, watches_done_step: bool) -> Vec<Effect> {
        let id = step.id.as_str();
        let done = self.facts.done.get(id);
        let has_effects = match step.purpose() {
            Purpose::BootCommand | Purpose::Command => done.is_some(),
            // A unit is recorded before the first step. The journal forgets a reload whenever it is due again.
            Purpose::Service => step.class == Class::Converge || watches_done_step,
            // A copy may have taken files over before it has begun. Its record says what it has.
            Purpose::File if step.copy().is_some() => true,
            Purpose::File
            | Purpose::Folder
            | Purpose::Mount
            | Purpose::Account
            | Purpose::Setting
            | Purpose::Packages
            | Purpose::Software
            | Purpose::End => done.is_some() || self.has_begun(id),
        };

        let mut effects = if has_effects { step.effects() } else { Vec::new() };
        if let Some(flags) = done.and_then(|done| done.memo.mount_flags.clone())
            && let [Effect { item: Item::Mount(point), .. }] = &effects[..]
        {
            let item = Item::MountFlags(point.clone());
            effects.push(Effect { item, step: id.to_owned(), value: Some(Redacted::new(flags)) });
        }
        if let Some(appended) = done.and_then(|done| done.memo.appended.as_ref()) {
            // The file has the text that was last applied, and an edit replaces that where it is.
            let name = id.rsplit_once(']').map_or(id, |(name, _)| name);
            let continues = |done: &Done| done.id.starts_with(name) && done.memo.appended.as_ref() == Some(appended);
            effects.retain_mut(|effect| {
                let Item::Addition { sha256, .. } = &mut effect.item else { return true };
                sha256.clone_from(&appended.sha256);
                !self.carried.iter().any(continues)
            });
        }
        effects
    }
}

impl Entry {
    /// It is to be undone.
    pub(super) fn due(effect: Effect, recipe: Option<String>) -> Self {
        Self { effect, recipe, reason: None, is_shared: false, is_for_data: false, occasion: Occasion::Edit }
    }

    pub(super) fn kept_for(reason: &str, effect: Effect, recipe: Option<String>) -> Self {
        Self { reason: Some(reason.to_owned()), ..Self::due(effect, recipe) }
    }

    /// With the occasion on which it has left. A host that leaves gets back all that it had.
    pub(super) fn undoer<'a>(&self, undoer: &Undoer<'a>) -> Undoer<'a> {
        if undoer.occasion == Occasion::Return { *undoer } else { Undoer { occasion: self.occasion, ..*undoer } }
    }

    pub(super) fn kept(&self, reason: &str) -> Kept {
        let reason = match (&self.effect.item, &self.effect.value) {
            (Item::Port(_) | Item::FailedReload(_), Some(what)) => format!("{reason}: {}", what.expose()),
            (Item::Command(_), _) => format!("the effects of the former {}: {reason}", self.effect.step),
            _ => reason.to_owned(),
        };
        Kept { item: self.effect.item.to_string(), recipe: self.recipe.clone(), reason, shared_file: None }
    }
}

pub(in crate::apply) fn removal(item: &Item, effect: &str) -> Removal {
    Removal {
        item: item.to_string(),
        path: item.path().map(str::to_owned),
        effect: effect.to_owned(),
        interrupts_work: item.removal_interrupts_work(),
        opens_access: item.removal_opens_access(),
    }
}
