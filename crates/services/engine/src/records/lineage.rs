//! Stores the runs that a state has begun, and finds the runs on nodes that it lacks.

use std::fmt;

use muster_api::StatusReply;
use muster_api::lineage::{LastRun, Lineage};
use muster_store::{Store, StoreError};
use muster_types::{ClusterName, Generation, NodeName};

/// Among the documents of the cluster.
const NAME: &str = "lineage";

/// Shows that another state has changed the cluster, or has taken it over.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NewerOwner {
    /// Nodes have taken orders of a generation that this state has not reached.
    Generation { held: Generation, newest: Generation },
    /// This node has seen a run that this state lacks.
    Run { node: NodeName, run: LastRun },
}

impl NewerOwner {
    pub(crate) fn by_generation(held: Generation, newest: Generation) -> Option<Self> {
        (newest > held).then_some(Self::Generation { held, newest })
    }

    /// The newest of such runs. The lineage is read after the replies, so it has the runs that have begun meanwhile.
    pub(crate) fn by_run<'a, E: 'a>(
        store: &dyn Store,
        cluster: &ClusterName,
        replies: impl IntoIterator<Item = (&'a NodeName, &'a Result<StatusReply, E>)>,
    ) -> Result<Option<Self>, StoreError> {
        let seen = replies.into_iter().filter_map(|(node, reply)| Some((node, reply.as_ref().ok()?.last_run()?)));
        let mut seen: Vec<(&NodeName, LastRun)> = seen.collect();
        if seen.is_empty() {
            return Ok(None);
        }

        let lineage = read(store, cluster)?;
        seen.retain(|(_, run)| !lineage.contains(run.mark));
        let newest = seen.into_iter().rev().max_by_key(|(_, run)| run.mark.generation);
        Ok(newest.map(|(node, run)| Self::Run { node: node.clone(), run }))
    }
}

impl fmt::Display for NewerOwner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Generation { held, newest } => {
                write!(f, "nodes have taken orders of generation {newest}, but this state is at generation {held}")
            }
            Self::Run { node, run } => write!(f, "{node} has seen a run that this state lacks ({run})"),
        }
    }
}

/// Accepts whatever has happened on the nodes up to this generation, also on those that cannot be asked now. For a
/// takeover, and for a state that is known to have lost runs.
pub fn accept_up_to(store: &dyn Store, cluster: &ClusterName, generation: Generation) -> Result<(), StoreError> {
    update(store, cluster, |lineage| lineage.accept_up_to(generation)).map(drop)
}

pub(crate) fn read(store: &dyn Store, cluster: &ClusterName) -> Result<Lineage, StoreError> {
    Ok(store.documents().cluster(cluster).json(NAME)?.unwrap_or_default())
}

pub(crate) fn update(
    store: &dyn Store,
    cluster: &ClusterName,
    change: impl Fn(&mut Lineage),
) -> Result<Lineage, StoreError> {
    store.documents().cluster(cluster).update_json(NAME, |lineage: &mut Lineage| {
        change(lineage);
        lineage.clone()
    })
}
