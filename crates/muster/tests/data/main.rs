//! Copies between this machine, nodes and real storage servers, with the whole program.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod access;
mod answers;
mod azure;
mod contract;
mod dataavenue;
mod kills;
mod machines;
mod model;
mod nodes;
mod recipe;
mod sweep;
mod systems;
mod tasks;
mod transfers;

use muster_testkit::lab::copies::{Copies, LARGE};

type Lab = muster_testkit::Lab<Copies>;

const NO_SFTP: &str = "echo subsystem request failed >&2; false";

/// The command of OpenSSH's SFTP server.
fn openssh(options: &str) -> String {
    format!("{} {options}", muster_testkit::storage::unpacked("lib/openssh/sftp-server").display())
}
