//! The interface by which templates query the nodes of an infrastructure.

use std::collections::BTreeSet;
use std::fmt;

use muster_doc::Tree;
use parking_lot::Mutex;

/// One machine of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Instance {
    /// The node's name.
    pub node: String,
    pub node_id: String,
    /// The provider's id; empty until there is one.
    pub instance_id: String,
    /// The first one is used by others. If empty, templates that need it have to wait.
    pub addresses: Vec<String>,
    /// The private or fixed address, if it is known which one that is.
    pub private_address: Option<String>,
    /// Occopus' name of the state: `ready`, `pending`, ….
    pub state: String,
    /// The rendered resource section, for templates that read records.
    pub resource: Option<Tree>,
}

/// Instances that are created when they are requested, since most templates need only the first one.
pub type Instances<'a> = Box<dyn Iterator<Item = Instance> + 'a>;

/// Information about nodes. Must be deterministic.
pub trait Lookup: fmt::Debug + Send + Sync {
    /// The current and future instances of a node of the infrastructure, preferred ones first.
    fn instances(&self, node: &str) -> Instances<'_>;

    /// The instance with this id.
    fn instance(&self, node_id: &str) -> Option<Instance>;

    /// Whether `{#` marks any text as a template, as before `docs/decisions/0032-templates.md`.
    fn as_before(&self) -> bool {
        false
    }

    /// The content of a file that a container's template includes, relative to Occopus' working directory.
    fn include(&self, _name: &str) -> Option<String> {
        None
    }

    /// The output of a command that `cmd` runs on the owner's machine, split at spaces. A template may be rendered repeatedly, so
    /// the implementation must cache the output.
    fn command(&self, _command: &str) -> Result<String, String> {
        Err("templates may not run commands on this machine".to_owned())
    }
}

/// Replaces an address that is not known yet; results that contain it are discarded.
pub(crate) const PLACEHOLDER: &str = "0.0.0.0";

/// Instances whose addresses were requested but are not known yet, by node id.
#[derive(Debug, Default)]
pub(crate) struct Missing(Mutex<BTreeSet<String>>);

impl Missing {
    pub(crate) fn note(&self, instance: &Instance) {
        self.0.lock().insert(instance.node_id.clone());
    }

    pub(crate) fn take(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.0.lock())
    }
}
