//! Runs the contract suite and the engine's crash test on the provider, while the API fails.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use muster_cloud_sim::dice::Dice;
use muster_cloud_sim::{for_seeds, run_contract};
use muster_provider::Provider;
use muster_provider::contract::Fixture;
use muster_testkit::{count, figure};

use crate::server::{Fault, Variation, text};
use crate::simulated::{Simulated, request};

struct Cloud {
    seed: u64,
    simulated: Simulated,
    settings: String,
    dice: Dice,
}

impl Cloud {
    fn new(seed: u64) -> Self {
        let (simulated, dice) = (Simulated::new(), Dice::new(!seed));
        let volume = dice.pick(&["", "volume_size: 10G"]);
        {
            let mut state = simulated.server.state();
            state.is_detailed = false;
            state.delay = dice.milliseconds(dice.pick(&[200, 1000, 10_000]));
            state.page_size = dice.pick(&[2, 1000, 1000]);
            state.variations.extend(dice.pick(&[
                None,
                None,
                Some(Variation::SoftDelete),
                Some(Variation::NoFloatingIps),
            ]));
        }
        Self { seed, simulated, settings: format!("image: debian-12, allow_from: [], {volume}"), dice }
    }
}

impl muster_cloud_sim::Cloud for Cloud {
    async fn open(&self) -> Arc<dyn Provider> {
        self.simulated.provider(&self.settings)
    }

    fn set_faults(&self, on: bool) {
        let server = &self.simulated.server;
        if on { server.set_random_faults(self.dice.clone()) } else { server.set_faults(|_| None) }
    }

    fn machines(&self) -> Vec<String> {
        let mut state = self.simulated.server.state();
        for kind in ["ports", "floatingips", "volumes", "security_groups"] {
            let labels: Vec<&str> = state.all(kind).iter().map(|one| text(&one["description"])).collect();
            assert_eq!(BTreeSet::from_iter(&labels).len(), labels.len(), "seed {}: duplicate {kind}", self.seed);
        }
        let existing = state.all("servers").iter().filter(|server| server["status"] != "SOFT_DELETED");
        existing.map(|server| text(&server["name"]).to_owned()).collect()
    }

    fn leftovers(&self) -> Vec<String> {
        self.simulated.server.state().leftovers()
    }
}

#[test]
#[ignore = "soak openstack"]
fn crashes_and_api_faults_leave_no_resource_and_no_duplicate() {
    let test = async |seed| {
        let cloud = Cloud::new(seed);
        Box::pin(muster_cloud_sim::run(seed, &cloud)).await;
        // Requests that are still under way must not create anything either.
        tokio::time::sleep(Duration::from_mins(2)).await;
        assert_eq!(cloud.simulated.server.state().leftovers(), [""; 0], "seed {seed}");
    };
    figure("crash-seeds", for_seeds(count(200, 1000), test));
}

#[test]
fn the_contract_holds_with_faults() {
    let test = async |seed| {
        let Cloud { simulated, settings, dice, .. } = Cloud::new(seed);
        let server = Arc::clone(&simulated.server);
        // The suite does not repeat calls as the engine does, and the provider tries each four times.
        let mut faults_left = 3;
        server.set_faults(move |call| {
            let is_console = call.body.get("os-getConsoleOutput").is_some();
            let is_create = call.method == "POST" && call.path.len() == 2;
            let late = Fault::GatewayTimeout(dice.milliseconds(if is_create { 45_000 } else { 100 }));
            let is_failing = faults_left > 0 && !is_console && dice.once_in(if call.method == "GET" { 12 } else { 4 });
            faults_left -= u8::from(is_failing);
            is_failing.then(|| dice.pick(&[late, Fault::LostResponse, Fault::Throttled]))
        });
        let open = move || simulated.provider(&settings);
        let left = Arc::clone(&server);
        let fixture = Fixture { patience: Duration::from_mins(10), ..Fixture::new(open(), request(1)) }
            .reopen(Arc::new(move || Box::pin(std::future::ready(Ok(open())))))
            .leftovers(move || left.state().leftovers());
        Box::pin(run_contract(seed, fixture)).await;
        assert_eq!(server.state().leftovers(), [""; 0], "seed {seed}");
    };
    figure("contract-seeds", for_seeds(count(100, 1000), test));
}
