//! Observes the lasting data of the node, and keeps software from starting without it.
//!
//! Only child processes read the disks of data, and a thread of its own waits for them.

mod appearance;
mod gate;
mod guards;
mod ids;
pub(in crate::apply) mod observer;
mod place;
mod record;
pub(in crate::apply) mod routes;
mod watch;

use std::collections::BTreeSet;

use muster_api::data::Acceptance;

use place::Place;

/// What a run has yet to make sure of.
#[derive(Default)]
pub(in crate::apply) struct Gate {
    unchecked: Vec<Place>,
    acceptance: Option<Acceptance>,
    restores_ids: bool,
    /// The positions of the mounts that have run before their turn.
    pub(in crate::apply) early_mounts: BTreeSet<usize>,
}
