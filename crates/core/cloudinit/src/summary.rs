//! Says what the steps of an edit do, in the words of a cluster file.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Grant, GrantKind, Item, Purpose, Step, grants};

/// More packages are only counted.
const PACKAGES_SHOWN_MAX: usize = 8;

/// The steps that a run has to do, compared with those that the node has applied.
pub struct Edit<'a> {
    pub applied: &'a [Step],
    pub wanted: &'a [Step],
    /// The ids of the steps that run.
    pub running: &'a [String],
    /// The recipe of each file, by its path, and of each other item, by its name.
    pub recipes: &'a BTreeMap<String, String>,
}

impl Edit<'_> {
    /// Phrases such as `adds user bob, with sudo`, each once. Accounts come first. They contain no content of files or commands.
    pub fn summary(&self) -> Vec<String> {
        let gained = &grants(self.wanted) - &grants(self.applied);
        let (mut accounts, mut others) = (Vec::new(), Vec::new());
        let new_recipes = self.new_recipes();
        for id in self.running {
            match self.wanted.iter().find(|step| step.id.as_str() == id) {
                Some(step) => match user_of(step) {
                    Some(user) => accounts.push(self.of_user(user, &gained)),
                    None => match self.recipe_of(step).filter(|recipe| new_recipes.contains(recipe)) {
                        Some(recipe) => others.push(format!("sets up the recipe {recipe}")),
                        None => others.push(self.of_step(step)),
                    },
                },
                None => others.push(format!("runs {id}")),
            }
        }
        let mut seen = BTreeSet::new();
        accounts.into_iter().chain(others).filter(|phrase| seen.insert(phrase.clone())).collect()
    }

    /// Those of which the node has no file yet.
    fn new_recipes(&self) -> BTreeSet<&str> {
        let of_files = |steps: &[Step]| -> BTreeSet<&str> {
            steps
                .iter()
                .filter(|step| step.purpose() == Purpose::File)
                .filter_map(|step| self.recipe_of(step))
                .collect()
        };
        &of_files(self.wanted) - &of_files(self.applied)
    }

    /// `None` for the step that installs packages, which has those of the group too.
    fn recipe_of(&self, step: &Step) -> Option<&str> {
        let item = step
            .effects()
            .into_iter()
            .map(|effect| effect.item)
            .next()
            .filter(|item| !matches!(item, Item::Package(_)))?;
        item.path()
            .and_then(|path| self.recipes.get(path))
            .or_else(|| self.recipes.get(&item.to_string()))
            .map(String::as_str)
    }

    fn had(&self, item: &Item) -> bool {
        self.applied.iter().flat_map(Step::effects).any(|effect| effect.item == *item)
    }

    fn of_user(&self, user: &str, gained: &BTreeSet<Grant>) -> String {
        let rights = gained.iter().filter(|grant| grant.user == user).filter_map(|grant| match &grant.kind {
            GrantKind::Keys => Some("SSH keys".to_owned()),
            GrantKind::Sudo => Some("sudo".to_owned()),
            GrantKind::Password => Some("a password".to_owned()),
            GrantKind::Group(group) => Some(format!("the group {group}")),
            GrantKind::Account => None,
        });
        let rights = rights.collect::<Vec<_>>().join(" and ");
        match (self.had(&Item::User(user.to_owned())), rights.is_empty()) {
            (false, true) => format!("adds user {user}"),
            (false, false) => format!("adds user {user}, with {rights}"),
            (true, true) => format!("updates user {user}"),
            (true, false) => format!("gives user {user} {rights}"),
        }
    }

    fn of_step(&self, step: &Step) -> String {
        let id = step.id.as_str();
        let name = id.split_once('[').and_then(|(_, name)| name.strip_suffix(']')).unwrap_or(id);
        let before = self.applied.iter().find(|old| old.id == step.id);
        let verb = match before {
            None => "adds",
            Some(old) if old.hash == step.hash => "restores",
            Some(_) => "changes",
        };
        let items: Vec<Item> = step.effects().into_iter().map(|effect| effect.item).collect();
        match (step.purpose(), items.first()) {
            (Purpose::File, Some(Item::Absence(path))) => format!("deletes {path}"),
            (Purpose::File, Some(Item::Line { path, .. })) => {
                format!("{} lines of {path}", if before.is_none() { "edits" } else { verb })
            }
            // The node may have had the file before the cluster.
            (Purpose::File, _) if before.is_none() => format!("writes {name}"),
            (Purpose::File, _) => format!("{verb} {name}"),
            (Purpose::Folder, _) => format!("{verb} the folder {name}"),
            (Purpose::Mount, _) => format!("{verb} the mount {name}"),
            (Purpose::Account, _) => format!("{verb} group {name}"),
            (Purpose::Packages, _) => self.of_packages(id, &items),
            (Purpose::Software, _) => format!("installs {name}"),
            (Purpose::Service, Some(Item::Unit(unit))) if verb == "restores" => format!("updates the unit {unit}"),
            (Purpose::Service, Some(Item::Unit(unit))) if before.is_none() => format!("manages the unit {unit}"),
            (Purpose::Service, Some(Item::Unit(unit))) => format!("{verb} the unit {unit}"),
            (Purpose::Service, Some(Item::Ensured(name))) => format!("ensures {name}"),
            (Purpose::Service, _) => format!("reloads {name}"),
            (Purpose::Setting, Some(Item::Timezone)) => "sets the time zone".to_owned(),
            (Purpose::Setting, Some(Item::Hostname { .. })) => "sets the host name".to_owned(),
            (Purpose::Setting | Purpose::BootCommand | Purpose::Command | Purpose::End, _) => format!("runs {id}"),
        }
    }

    fn of_packages(&self, id: &str, items: &[Item]) -> String {
        match items.first() {
            Some(Item::Hold(package)) => return format!("holds the version of {package}"),
            Some(Item::AbsentPackage(package)) => return format!("removes the package {package}"),
            Some(Item::PackageFile(file)) => return format!("installs {file}"),
            Some(_) => {}
            None => return format!("runs {id}"),
        }
        let new = items.iter().filter(|item| !self.had(item));
        let new: Vec<&str> =
            new.filter_map(|item| if let Item::Package(name) = item { Some(name.as_str()) } else { None }).collect();
        // A host may have had them before the cluster.
        let names = match new.len() {
            0 => "the listed packages".to_owned(),
            1..=PACKAGES_SHOWN_MAX => new.join(", "),
            count => format!("{count} packages"),
        };
        format!("installs {names} if missing")
    }
}

/// All steps of an entry of `users` have ids that begin with `users[NAME]`.
fn user_of(step: &Step) -> Option<&str> {
    Some(step.id.as_str().strip_prefix("users[")?.split_once(']')?.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Change, diff, parse_document};

    fn summary(old: &str, new: &str) -> String {
        let [old, new] = [old, new].map(|text| parse_document(&format!("#cloud-config\n{text}")).unwrap());
        let Change::Converge(running) = diff(&old, &new) else { panic!("no step runs") };
        let running: Vec<String> = running.iter().map(ToString::to_string).collect();
        let recipes = ["/etc/app/one", "/etc/app/two"].map(|path| (path.to_owned(), "app".to_owned())).into();
        Edit { applied: &old.steps, wanted: &new.steps, running: &running, recipes: &recipes }.summary().join("; ")
    }

    #[test]
    fn edits_are_told_in_the_words_of_the_file() {
        const SUDO: &str = "users: [{ name: bob, sudo: 'ALL=(ALL) ALL' }]";
        const MOTD: &str = "write_files: [{ path: /etc/motd, content: one }]";
        const APP: &str = "write_files: [{ path: /etc/app/one, content: one }, { path: /etc/app/two, content: two }]";
        for (old, new, expected) in [
            (MOTD, APP, "sets up the recipe app"),
            (&MOTD.replace("motd", "app/one"), APP, "writes /etc/app/two"),
            ("timezone: UTC", SUDO, "adds user bob, with sudo"),
            ("users: [{ name: bob }]", SUDO, "gives user bob sudo"),
            ("users: [{ name: bob }]", "users: [{ name: bob, shell: /bin/sh }]", "updates user bob"),
            ("timezone: UTC", &format!("{MOTD}\nusers: [{{ name: ann }}]"), "adds user ann; writes /etc/motd"),
            (MOTD, &MOTD.replace("one", "two"), "changes /etc/motd"),
            ("packages: [vim]", "packages: [vim, htop]", "installs htop if missing"),
            (MOTD, "timezone: UTC", "sets the time zone"),
            ("runcmd: [date]", "runcmd: [date, echo secret]", "runs runcmd[1]"),
        ] {
            assert_eq!(summary(old, new), expected, "{new}");
        }
    }
}
