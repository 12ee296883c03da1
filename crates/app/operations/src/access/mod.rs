//! The work of `muster access`: shows and ends the access of a person, and replaces keys.

mod holders;
mod key_findings;
mod key_owners;
mod of_cluster;
pub mod overview;
pub mod person;
pub mod report;
pub mod rotation;
