//! Tracks the member list of a run, which templates use, and finds the rings of the gossip.

pub(crate) mod rings;
pub(crate) mod state;
pub(crate) mod versions;
