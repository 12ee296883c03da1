//! Gives a lab sites behind NAT for the cluster `lab`, and observes its tunnels.

use std::time::{Duration, Instant};

use serde_json::Value;

use crate::{Lab, NatSites, PATIENCE, Sandbox, program_for_hosts, wait_for};

pub struct Sites {
    pub sites: NatSites,
}

impl Lab<Sites> {
    pub fn new(hosts: &[&str]) -> Self {
        let program = program_for_hosts();
        let sites = NatSites::new(hosts, &program);
        let network = sites.enter();
        Self::with(Sandbox::new(program), Sites { sites }).inside(network)
    }

    pub fn describe(&self, rest: &str) {
        let config = self.sites.config();
        self.sandbox.write("cluster.yaml", &format!("cluster: lab\nssh: {{ config: {} }}\n{rest}\n", config.display()));
    }

    pub fn tunnel(&self, node: &str) -> Value {
        tunnel(&self.sandbox, node)
    }

    pub fn address(&self, node: &str) -> String {
        self.tunnel(node)["address"].as_str().unwrap().to_owned()
    }

    /// Whether a packet of the full size gets an answer.
    pub fn reaches(&self, host: &str, address: &str) -> bool {
        self.sites.try_run(host, &format!("ping -qc1 -W1 -Mdo -s1252 {address}")).code == 0
    }

    /// Returns how long it has taken.
    pub fn wait_until_reached(&self, host: &str, address: &str) -> Duration {
        let begun = Instant::now();
        wait_for(&format!("{host} to reach {address}"), PATIENCE, || {
            self.reaches(host, address).then(|| begun.elapsed())
        })
    }
}

/// The entry of a node in `muster vpn status`.
pub fn tunnel(sandbox: &Sandbox, node: &str) -> Value {
    let status = sandbox.muster(&["vpn", "status", "--json"]).success().json();
    status["nodes"].as_array().unwrap().iter().find(|found| found["name"] == node).unwrap().clone()
}
