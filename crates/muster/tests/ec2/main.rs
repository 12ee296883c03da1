//! The provider `ec2`: in simulated time with a failing API, and as the whole program with machines that run real agents.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on has failed")]

mod access;
mod clusters;
mod controllers;
mod credentials;
mod expiry;
mod guides;
mod hosts;
#[path = "../slurm/jobs.rs"]
mod jobs;
mod occopus;
mod promotions;
mod reverts;
mod simulated;
mod sirikata;
mod updates;

use muster_testkit::PATIENCE;
use muster_testkit::ec2::Ec2Server;
use muster_testkit::{CloudMachines, Inside, Output, Sandbox, program};

/// A user with an account. The sandbox is dropped first, because it removes its clusters.
struct User {
    sandbox: Sandbox,
    _inside: Inside,
    cloud: Ec2Server,
}

fn new_sandbox() -> Sandbox {
    Sandbox::new(muster_testkit::stripped(program!(), env!("CARGO_TARGET_TMPDIR")))
}

impl User {
    fn of(sandbox: Sandbox, machines: CloudMachines) -> Self {
        let cloud = Ec2Server::start(machines);
        cloud.configure(&sandbox);
        Self { sandbox, _inside: cloud.machines().enter(), cloud }
    }

    fn new() -> Self {
        Self::of(new_sandbox(), CloudMachines::new())
    }

    /// Saves the transfers of the agent.
    fn with_image() -> Self {
        let user = Self::new();
        user.cloud.add_image_with_agent(user.sandbox.program());
        user
    }

    fn file(&self, rest: &str) {
        self.sandbox.write("cluster.yaml", &format!("cluster: demo\nprovider: ec2\n{rest}\n"));
    }

    fn muster(&self, words: &str) -> Output {
        self.sandbox.start(&words.split(' ').collect::<Vec<_>>()).wait_within(PATIENCE)
    }

    fn instance(&self, node: &str) -> muster_testkit::ec2::Resource {
        self.cloud.model().node(node).unwrap()
    }

    fn assert_nothing_left(&self) {
        assert_eq!(self.cloud.model().leftovers(), Vec::<String>::new());
    }
}
