//! Tracks the member list of a run, which templates use, and propagates changes to the nodes.

pub(crate) mod admissions;
pub(crate) mod networks;
pub(crate) mod rings;
pub(crate) mod seeds;
pub mod services;
pub(crate) mod settings;
pub(crate) mod state;
pub(crate) mod versions;
pub mod vpn;
