//! Highly available services, with the whole program on sandbox nodes. A controller runs only where a test says so.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod daily;
mod existing;
mod faults;
mod health;
mod operation;
mod partial;
mod planned;
mod plans;
mod postgresql;
mod renewal;
mod shutdown;
mod sirikata;
mod types;

type Lab = muster_testkit::Lab<muster_testkit::lab::services::Services>;
