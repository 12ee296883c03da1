//! The work of `muster access`: shows and ends the access of a person, and replaces keys.

mod of_cluster;
pub mod person;
pub mod report;
pub mod rotation;
