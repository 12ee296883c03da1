//! Decides which edits of services take effect at once, which need a restart, and in which order an update is rolled back.

use std::collections::{BTreeMap, BTreeSet};

use super::{RecordedNode, Survey};
use crate::{Catalog, Definition, Program, Service, base_name};

/// The new definitions of entries of the catalog. `None` removes the entry.
pub type Edits = BTreeMap<String, Option<Definition>>;

/// Why an entry of the catalog is edited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EditReason {
    New,
    UnfinishedUpdate,
    Program,
    Rules,
    /// Only settings have changed that need no restart.
    Settings,
    /// A command had added it, and the file defines it from now on.
    NowInFile,
}

/// What is left to do when a catalog has taken edits.
#[derive(Debug, Default)]
pub struct Edited {
    pub added: BTreeSet<String>,
    /// The services that still have their old program, in the order in which they get the new one.
    pub updates: Vec<(String, Definition)>,
}

/// New units and OCF resources may be running already, so all their nodes stop them before their first start.
#[derive(Debug)]
pub struct Adoption {
    pub adopted: Vec<String>,
    /// The new services of their groups, which would choose a node before it is known where the adopted ones run.
    pub held: BTreeSet<String>,
}

impl EditReason {
    /// `None` if the entry is as the file defines it.
    pub fn of(known: Option<&Service>, wanted: &Definition) -> Option<Self> {
        let Some(known) = known else { return Some(Self::New) };
        if known.previous.is_some() {
            Some(Self::UnfinishedUpdate)
        } else if known.definition.program != wanted.program {
            Some(Self::Program)
        } else if known.definition.rules != wanted.rules {
            Some(Self::Rules)
        } else if known.definition != *wanted {
            Some(Self::Settings)
        } else {
            (!known.from_file).then_some(Self::NowInFile)
        }
    }

    /// Whether the service may be stopped.
    pub fn interrupts(self) -> bool {
        matches!(self, Self::UnfinishedUpdate | Self::Program | Self::Rules)
    }
}

impl Catalog {
    /// Takes all of the edits apart from new programs of existing services.
    pub fn take_edits(&mut self, edits: &Edits) -> Edited {
        let stopped = stopped_on_request(&self.services);
        let mut edited = Edited::default();
        for (name, definition) in edits {
            let Some(definition) = definition else {
                self.services.remove(name);
                continue;
            };
            let service = self.services.entry(name.clone()).or_insert_with(|| {
                edited.added.insert(name.clone());
                Service { stopped: stopped.contains(base_name(name)), ..Service::new(definition.clone(), self.serial) }
            });
            if service.definition.program != definition.program || service.previous.is_some() {
                edited.updates.push((name.clone(), definition.clone()));
            }
            // The rules of all services change together, since they refer to each other.
            service.definition = Definition { program: service.definition.program.clone(), ..definition.clone() };
            service.from_file = true;
        }
        edited
    }

    /// A service that this one requires, and that the edits restart or remove.
    pub fn restarted_with<'a>(&'a self, name: &'a str, edits: &Edits) -> Option<&'a str> {
        self.all_required_by(name).into_iter().find(|other| match (edits.get(*other), self.services.get(*other)) {
            (Some(Some(new)), Some(old)) => new.program != old.definition.program,
            (edit, _) => edit.is_some(),
        })
    }

    /// The entries that return to the healthy program after a failed update: this one, and then its copies with the new program.
    pub fn rollback_order<'a>(&'a self, name: &'a str) -> Vec<&'a str> {
        let service = &self.services[name];
        let failed = &service.definition.program;
        let is_updated = |entry: &&str| {
            *entry != name && self.services[*entry].definition.program == *failed && failed != service.healthy_program()
        };
        let copies = self.entries_of(base_name(name)).map(String::as_str).filter(is_updated);
        [name].into_iter().chain(copies).collect()
    }

    /// `added` are entries of this catalog.
    pub fn adoption(&self, added: &BTreeSet<String>) -> Adoption {
        let adopted: Vec<String> =
            added.iter().filter(|name| self.services[*name].definition.can_start_unleased()).cloned().collect();
        let groups = adopted.iter().flat_map(|name| self.group_of(name));
        let new = groups.filter(|(name, service)| added.contains(*name) && !service.stopped);
        let held = new.map(|(name, _)| name.clone()).collect();
        Adoption { adopted, held }
    }
}

impl Service {
    /// The program from before an update that has not finished, or else the current one.
    pub fn healthy_program(&self) -> &Program {
        &self.previous.as_ref().unwrap_or(&self.definition).program
    }
}

impl<'a> Survey<'a> {
    /// The nodes that may be running a service of this catalog, and do not answer.
    pub fn silent_nodes_of(self, catalog: &Catalog, name: &str) -> Vec<&'a str> {
        let is_unknown = |node: &&RecordedNode| {
            catalog.services[name].allowed.contains(&node.name)
                && catalog.nodes.get(&node.name).is_some_and(|entry| !entry.off)
                && !node.is_stopped
                && !self.answers.contains_key(&node.name)
        };
        self.nodes.iter().filter(is_unknown).map(|node| node.name.as_str()).collect()
    }
}

/// The services of which a user has stopped all copies. Their new copies do not start either.
pub fn stopped_on_request(services: &BTreeMap<String, Service>) -> BTreeSet<String> {
    let mut names: BTreeSet<String> = services.keys().map(|entry| base_name(entry).to_owned()).collect();
    for (entry, _) in services.iter().filter(|(_, service)| !service.stopped || service.paused) {
        names.remove(base_name(entry));
    }
    names
}
