//! Says what the steps of an edit do, in the words of a cluster file.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use muster_types::ByteSize;

use super::{NodeEdit, by_id};
use crate::{Copied, CopyForm, Grant, GrantKind, Item, Purpose, Step, StepKind, items};

/// More packages are only counted.
const PACKAGES_SHOWN_MAX: usize = 8;

/// What an existing host has of its first document.
#[derive(Debug, Default)]
pub struct UsedHost {
    /// By the ids of the steps. One that the host could not compare is missing.
    pub steps: BTreeMap<String, Found>,
    /// The names of the items that the host lacks.
    pub lacking: BTreeSet<String>,
}

/// How a host compares with one step.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Found {
    Same,
    /// The step only adds what the host lacks.
    Missing,
    Different,
}

struct Wording<'a> {
    edit: &'a NodeEdit,
    applied: BTreeMap<&'a str, &'a Step>,
    applied_items: BTreeSet<Item>,
    recipes: &'a BTreeMap<String, String>,
    host: &'a UsedHost,
}

impl NodeEdit {
    /// Phrases such as `adds user bob, with sudo`, each once. Accounts come first, and then the files that a used host
    /// loses. They contain no content of files or commands.
    ///
    /// `running` has the ids of the steps that run. `recipes` has the recipe of each file, by its path, and of each other
    /// item, by its name. `host` is empty unless the edit adds a host that was examined.
    pub fn summary(&self, running: &[String], recipes: &BTreeMap<String, String>, host: &UsedHost) -> Vec<String> {
        let applied = self.applied_steps();
        let wording = Wording { edit: self, applied: by_id(applied), applied_items: items(applied), recipes, host };
        let new_recipes = wording.new_recipes();
        let next = by_id(&self.next.steps);

        let (mut accounts, mut replaced, mut others) = (Vec::new(), Vec::new(), Vec::new());
        for id in running {
            let Some(&step) = next.get(id.as_str()) else {
                others.push(format!("runs {id}"));
                continue;
            };
            if let Some(user) = user_of(step) {
                accounts.push(wording.of_user(user));
            } else if let Some(phrase) = wording.replacement(step) {
                replaced.push(phrase);
            } else if let Some(recipe) = wording.recipe_of(step).filter(|recipe| new_recipes.contains(recipe)) {
                others.push(format!("sets up the recipe {recipe}"));
            } else {
                others.extend(wording.of_step(step));
            }
        }
        let mut seen = BTreeSet::new();
        accounts.into_iter().chain(replaced).chain(others).filter(|phrase| seen.insert(phrase.clone())).collect()
    }
}

/// Such as `3,000 files (50 MiB)`.
pub fn describe_copy(copy: &Copied) -> String {
    let (count, bytes) = match copy.form {
        CopyForm::File => (1, copy.content.size),
        CopyForm::Tree { count, bytes } => (count, bytes),
    };
    let size = ByteSize(bytes).to_string();
    let size = match size.find(char::is_alphabetic) {
        Some(unit) => format!("{} {}iB", &size[..unit], &size[unit..]),
        None => format!("{size} bytes"),
    };
    format!("{} {} ({size})", with_commas(count), if count == 1 { "file" } else { "files" })
}

impl Wording<'_> {
    /// Those of which the node has no file yet.
    fn new_recipes(&self) -> BTreeSet<&str> {
        let of_files = |steps: &[Step]| -> BTreeSet<&str> {
            steps
                .iter()
                .filter(|step| step.purpose() == Purpose::File)
                .filter_map(|step| self.recipe_of(step))
                .collect()
        };
        &of_files(&self.edit.next.steps) - &of_files(self.edit.applied_steps())
    }

    /// `None` for the step that installs packages, which has those of the group too.
    fn recipe_of(&self, step: &Step) -> Option<&str> {
        let first = step.effects().into_iter().next();
        let item = first.map(|effect| effect.item).filter(|item| !matches!(item, Item::Package(_)))?;
        item.path()
            .and_then(|path| self.recipes.get(path))
            .or_else(|| self.recipes.get(&item.to_string()))
            .map(String::as_str)
    }

    fn found(&self, step: &Step) -> Option<Found> {
        self.host.steps.get(step.id.as_str()).copied()
    }

    /// Whether a used host is known to have this item of the step with this id.
    fn host_has(&self, id: &str, item: &Item) -> bool {
        self.host.steps.contains_key(id) && !self.host.lacking.contains(&item.to_string())
    }

    /// These are named also if they belong to a recipe.
    fn replacement(&self, step: &Step) -> Option<String> {
        match &step.kind {
            _ if self.found(step) != Some(Found::Different) => None,
            StepKind::File(file) if file.is_once => None,
            StepKind::File(file) if file.append => Some(format!("appends to {}", file.path)),
            StepKind::File(file) => Some(format!("replaces {}", file.path)),
            // A notice of the host counts the files that a tree replaces.
            StepKind::Copy(copy) if !copy.is_tree() => Some(format!("replaces {}", copy.path)),
            _ => None,
        }
    }

    fn of_user(&self, user: &str) -> String {
        let first = Grant { user: user.to_owned(), kind: GrantKind::Keys };
        let gained = self.edit.access.gained.range(first..).take_while(|grant| grant.user == user);
        let rights = gained.filter_map(|grant| match &grant.kind {
            GrantKind::Keys => Some("SSH keys".to_owned()),
            GrantKind::Sudo => Some("sudo".to_owned()),
            GrantKind::Password => Some("a password".to_owned()),
            GrantKind::Group(group) => Some(format!("the group {group}")),
            GrantKind::Account => None,
        });
        let rights = rights.collect::<Vec<_>>().join(" and ");

        let account = Item::User(user.to_owned());
        let is_of_host = self.host_has(&format!("users[{user}]"), &account);
        match (self.applied_items.contains(&account), rights.is_empty()) {
            (true, true) => format!("updates user {user}"),
            (true, false) => format!("gives user {user} {rights}"),
            (false, true) if is_of_host => format!("takes over user {user}"),
            (false, false) if is_of_host => format!("takes over user {user}, and gives it {rights}"),
            (false, true) => format!("adds user {user}"),
            (false, false) => format!("adds user {user}, with {rights}"),
        }
    }

    /// `None` if a used host has all its packages.
    fn of_step(&self, step: &Step) -> Option<String> {
        let id = step.id.as_str();
        let name = id.split_once('[').and_then(|(_, name)| name.strip_suffix(']')).unwrap_or(id);
        let items: Vec<Item> = step.effects().into_iter().map(|effect| effect.item).collect();
        let is_new = !self.applied.contains_key(id);
        let is_taken_over = match items.first() {
            Some(item @ (Item::Folder(_) | Item::Group(_))) => self.host_has(id, item),
            _ => self.found(step) == Some(Found::Same),
        };
        let verb = match (is_new, self.edit.is_changed(step)) {
            (true, _) if is_taken_over => "takes over",
            (true, _) => "adds",
            (false, true) => "changes",
            (false, false) => "restores",
        };

        Some(match (step.purpose(), items.first()) {
            _ if let StepKind::Copy(copy) = &step.kind => self.of_copy(step, copy),
            (Purpose::File, Some(Item::Absence(path))) => format!("deletes {path}"),
            (Purpose::File, Some(Item::Line { path, .. })) => {
                format!("{} lines of {path}", if is_new { "edits" } else { verb })
            }
            // The node may have had the file before the cluster.
            (Purpose::File, _) if is_new && !is_taken_over => format!("writes {name}"),
            (Purpose::File, _) => format!("{verb} {name}"),
            (Purpose::Folder, _) => format!("{verb} the folder {name}"),
            (Purpose::Mount, _) => format!("{verb} the mount {name}"),
            (Purpose::Account, _) => format!("{verb} group {name}"),
            (Purpose::Packages, _) => return self.of_packages(step, &items),
            (Purpose::Software, _) => format!("installs {name}"),
            (Purpose::Service, Some(Item::Unit(unit))) if verb == "restores" => format!("updates the unit {unit}"),
            (Purpose::Service, Some(Item::Unit(unit))) if is_new => format!("manages the unit {unit}"),
            (Purpose::Service, Some(Item::Unit(unit))) => format!("{verb} the unit {unit}"),
            (Purpose::Service, Some(Item::Ensured(name))) => format!("ensures {name}"),
            (Purpose::Service, _) => format!("reloads {name}"),
            (Purpose::Setting, Some(Item::Timezone)) => "sets the time zone".to_owned(),
            (Purpose::Setting, Some(Item::Hostname { .. })) => "sets the host name".to_owned(),
            (Purpose::Setting | Purpose::BootCommand | Purpose::Command | Purpose::End, _) => format!("runs {id}"),
        })
    }

    fn of_copy(&self, step: &Step, copy: &Copied) -> String {
        let (path, files) = (&copy.path, describe_copy(copy));
        let mut candidates = self.edit.copied_files.range(path.clone()..).take_while(|it| it.starts_with(path));
        if self.found(step) == Some(Found::Same) {
            format!("takes over {path}")
        } else if !self.edit.is_changed(step) {
            format!("restores {path}")
        } else if candidates.any(|file| Path::new(file).starts_with(path)) {
            // The node has them from single steps, and only it can tell whether any differ.
            format!("compares {path} with {files}, and copies only what differs")
        } else {
            format!("copies {files} to {path}")
        }
    }

    fn of_packages(&self, step: &Step, items: &[Item]) -> Option<String> {
        let id = step.id.as_str();
        match items.first() {
            Some(Item::Hold(package)) => return Some(format!("holds the version of {package}")),
            Some(Item::AbsentPackage(package)) => return Some(format!("removes the package {package}")),
            Some(Item::PackageFile(file)) => return Some(format!("installs {file}")),
            Some(_) => {}
            None => return Some(format!("runs {id}")),
        }
        let new = items.iter().filter(|item| !self.applied_items.contains(item) && !self.host_has(id, item));
        let new: Vec<&str> =
            new.filter_map(|item| if let Item::Package(name) = item { Some(name.as_str()) } else { None }).collect();
        if self.found(step).is_some() {
            return (!new.is_empty()).then(|| format!("installs {}", new.join(", ")));
        }

        // The machine may have had them before the cluster.
        let names = match new.len() {
            0 => "the listed packages".to_owned(),
            1..=PACKAGES_SHOWN_MAX => new.join(", "),
            count => format!("{count} packages"),
        };
        Some(format!("installs {names} if missing"))
    }
}

/// All steps of an entry of `users` have ids that begin with `users[NAME]`.
fn user_of(step: &Step) -> Option<&str> {
    Some(step.id.as_str().strip_prefix("users[")?.split_once(']')?.0)
}

fn with_commas(number: u64) -> String {
    if number < 1000 { number.to_string() } else { format!("{},{:03}", with_commas(number / 1000), number % 1000) }
}
