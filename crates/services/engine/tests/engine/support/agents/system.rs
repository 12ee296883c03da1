//! Holds what a simulated node has: its files, the settings that its software has loaded, and the rights of its users.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use muster_cloudinit::{Grant, GrantKind, Step, StepKind, grants, keys_of};
use muster_types::NodeName;
use tokio::time::Instant;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct System {
    pub(crate) node: NodeName,
    /// Contents, keyed by path.
    pub(crate) files: BTreeMap<String, String>,
    /// The files as their last successful reload has read them.
    pub(crate) loaded: BTreeMap<String, String>,
    pub(crate) rights: BTreeSet<Right>,
}

/// A grant, or one of its keys.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Right {
    pub(crate) grant: Grant,
    pub(crate) key: Option<String>,
}

/// What a setting in a file breaks when the file is reloaded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Defect {
    /// The reload fails, and the software keeps its former settings.
    Step,
    /// The health checks fail.
    Check,
    /// The node accepts no new connection.
    Firewall,
    /// The owner cannot log in, but reaches the agent.
    Sshd,
}

/// An entry in the history of a node.
#[derive(Debug, Clone)]
pub(crate) struct Change {
    pub(crate) at: Instant,
    pub(crate) cause: Cause,
    /// The ids of the steps that ran, and the names of the items that were removed.
    pub(crate) work: Vec<String>,
    pub(crate) after: Arc<System>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    Document,
    Revocation,
    OrderedRevert,
    /// Nobody has confirmed the trial.
    TimedRevert,
}

impl Defect {
    /// The setting that has this effect on the node.
    pub(crate) fn setting(self, node: &str) -> String {
        format!("({self:?} fails on {node})")
    }
}

impl System {
    pub(crate) fn new(node: NodeName) -> Self {
        Self { node, files: BTreeMap::new(), loaded: BTreeMap::new(), rights: BTreeSet::new() }
    }

    pub(crate) fn has(&self, defect: Defect) -> bool {
        let files = if defect == Defect::Step { &self.files } else { &self.loaded };
        files.values().any(|content| content.contains(&defect.setting(self.node.as_str())))
    }

    pub(crate) fn locks_out(&self) -> bool {
        self.has(Defect::Firewall) || self.has(Defect::Sshd)
    }

    pub(crate) fn works(&self) -> bool {
        !self.has(Defect::Step) && !self.has(Defect::Check) && !self.locks_out()
    }

    /// Returns whether the step has succeeded.
    pub(super) fn run(&mut self, step: &Step) -> bool {
        match &step.kind {
            StepKind::File(file) => {
                self.files.insert(file.path.clone(), String::from_utf8_lossy(&file.content).into_owned());
            }
            StepKind::Reload(_) if self.has(Defect::Step) => return false,
            StepKind::Reload(reload) => {
                let watched = self.files.iter().filter(|(path, _)| reload.files.contains(path));
                self.loaded.extend(watched.map(|(path, content)| (path.clone(), content.clone())));
            }
            _ => self.rights.extend(rights_of(std::slice::from_ref(step))),
        }
        true
    }

    pub(super) fn has_rights_of(&self, step: &Step) -> bool {
        rights_of(std::slice::from_ref(step)).is_subset(&self.rights)
    }

    /// Ends the rights that these steps do not give.
    pub(super) fn restrict_to(&mut self, steps: &[Step]) {
        self.rights = &self.rights & &rights_of(steps);
    }
}

fn rights_of(steps: &[Step]) -> BTreeSet<Right> {
    let mut rights = BTreeSet::new();
    for grant in grants(steps) {
        if grant.kind == GrantKind::Keys {
            rights
                .extend(keys_of(steps, &grant.user).map(|key| Right { grant: grant.clone(), key: Some(key.clone()) }));
        } else {
            rights.insert(Right { grant, key: None });
        }
    }
    rights
}
