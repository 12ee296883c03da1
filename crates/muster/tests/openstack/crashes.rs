//! Runs the contract suite and the engine's crash test on the provider, while the API fails.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use muster_cloud_sim::dice::Dice;
use muster_provider::Provider;
use muster_provider::contract::{self, Fixture, Outcome};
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
fn crashes_and_api_faults_leave_no_resource_and_no_duplicate() {
    let chosen = std::env::var("MUSTER_SEED").ok().map(|seed| seed.parse::<u64>().unwrap());
    let seeds = chosen.map_or(0..count(200, 10_000), |seed| seed..seed + 1);
    for seed in seeds.clone() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        runtime.block_on(async {
            let cloud = Cloud::new(seed);
            Box::pin(muster_cloud_sim::run(seed, &cloud)).await;
            // Requests that are still under way must not create anything either.
            tokio::time::sleep(Duration::from_mins(2)).await;
            assert_eq!(cloud.simulated.server.state().leftovers(), [""; 0], "seed {seed}");
        });
    }
    figure("crash-seeds", seeds.count());
}

#[tokio::test(start_paused = true)]
async fn the_contract_holds_with_each_fault() {
    let late = Fault::GatewayTimeout(Duration::from_millis(100));
    for fault in [None, Some(late), Some(Fault::LostResponse), Some(Fault::Throttled)] {
        let results = contract::run(|| async move {
            let cloud = Arc::new(Simulated::new());
            let (server, mut calls) = (Arc::clone(&cloud.server), 0);
            server.set_faults(move |call| {
                let is_change = call.method != "GET" && call.body.get("os-getConsoleOutput").is_none();
                calls += u32::from(is_change);
                // A real limit ends when the client slows down.
                fault.filter(|fault| is_change && calls % 3 == 0 && (*fault != Fault::Throttled || calls < 20))
            });
            let open = move || cloud.provider("volume_size: 10G");
            // Throttling slows all calls down.
            Fixture {
                limit: Duration::from_hours(1),
                patience: Duration::from_mins(10),
                ..Fixture::new(open(), request(1))
            }
            .reopen(Arc::new(move || Box::pin(std::future::ready(Ok(open())))))
            .leftovers(move || server.state().leftovers())
        });
        let results = Box::pin(results).await;
        // Simulated machines have no disk and answer nothing; `commands` covers that.
        let passed = results.iter().filter(|result| result.outcome == Outcome::Passed).count();
        let has_failed = results.iter().any(|result| matches!(result.outcome, Outcome::Failed(_)));
        assert!(!has_failed && passed >= 19, "{fault:?}: {results:?}");
    }
}
