//! Tracks the member list of a run, which templates use, and propagates changes to the nodes.

pub(crate) mod rings;
pub(crate) mod seeds;
pub(crate) mod state;
pub(crate) mod versions;
pub mod vpn;
