//! Holds what a rollout watches and holds back besides the edited nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use muster_types::NodeName;

#[derive(Default)]
pub(crate) struct Safeguards {
    /// The services that ran when the plan was made, by their names in the catalog.
    pub(crate) services: BTreeMap<String, WatchedService>,
    /// The unchanged nodes that need an edited group, and were healthy.
    pub(crate) dependents: BTreeSet<NodeName>,
    /// The nodes whose removal waits for the result of the rollout.
    pub(crate) removals: BTreeSet<NodeName>,
    /// The sets of nodes that change together, and in which a check can refuse a revert.
    pub(crate) checked_sets: Vec<BTreeSet<NodeName>>,
    /// The nodes that refuse a plan which runs only because it ends access, each with its reason.
    pub(crate) refusals: BTreeMap<NodeName, String>,
    /// The nodes that such a plan leaves as they are.
    pub(crate) held: BTreeSet<NodeName>,
}

/// How a rollout judges a service on a node that it has changed.
#[derive(Debug, Clone, Copy)]
pub struct WatchedService {
    /// The service must run for this long without a restart.
    pub watch: Duration,
    /// The longest time for a restart, which a reload may cause on purpose.
    pub restart: Duration,
}

/// Gives services their new programs after the last batch. An error stops the rollout.
#[async_trait::async_trait]
pub trait ServiceUpdates: Send + Sync {
    async fn apply(&self) -> Result<(), String>;
}

impl Safeguards {
    pub(crate) fn is_in_checked_set(&self, node: &NodeName) -> bool {
        self.checked_sets.iter().any(|set| set.contains(node))
    }
}
