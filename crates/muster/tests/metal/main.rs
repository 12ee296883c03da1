//! The provider `metal` beside a rack with real BMC servers. Only the soaks boot virtual machines.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod contract;
mod edits;
mod installers;
mod plans;
mod rack;
mod scripted;
mod soaks;

use std::time::Duration;

use muster_testkit::{Inside, Output, Rack, Running, Sandbox, assert_says};

const LONGEST: Duration = Duration::from_mins(40);
/// The start of a cluster file for the rack; the caller adds settings and closes the mapping.
const HEAD: &str =
    "cluster: rack\nprovider: metal\nsecrets: { bmc_password: { env: BMC_PASSWORD } }\nmetal: { interface: boot0";

/// The thread is the rack's owner while this exists.
struct Owner {
    /// Declared first, so that it removes its clusters while the rack runs.
    sandbox: Sandbox,
    _inside: Inside,
    rack: Rack,
}

impl Owner {
    /// `options`: those of `rack.py`.
    fn new(sandbox: Sandbox, options: &str) -> Self {
        let rack = Rack::start(options);
        let inside = rack.network().enter();
        Self { sandbox: sandbox.with_variable("BMC_PASSWORD", "rack-test".to_owned()), _inside: inside, rack }
    }

    fn start(&self, line: &str) -> Running {
        self.sandbox.start(&line.split(' ').collect::<Vec<_>>())
    }

    fn muster(&self, line: &str) -> Output {
        self.start(line).wait_within(LONGEST)
    }
}

fn host(number: u8, protocol: &str, more: &str) -> String {
    format!("{{ mac: '52:54:00:93:00:0{number}', bmc: '{protocol}://10.94.0.1{number}', {more} }}")
}
