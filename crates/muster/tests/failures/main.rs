//! Clusters when things go wrong: ownership, expiry, fault injection, and the documentation of messages.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod chaos;
mod cluster_file;
mod codes;
mod downloads;
mod ends;
mod format;
mod migration;
mod owners;
mod released;
