//! Tests resets after a power cut, with the BMCs of the rack.

use std::time::Duration;

use muster_bmc::{Credentials, Learned};
use muster_netboot::{Addressing, BootConfig, Wake};
use muster_testkit::pxe::Machine;
use muster_testkit::{PATIENCE, Rack, wait_for};
use muster_types::Redacted;

use super::{Host, ONE, TWO, output};
use crate::{config_of, mac_of};

#[test]
fn silent_machines_are_reset_a_limited_number_of_times() {
    let rack = Rack::start(&format!("--no-redfish --site-dhcp --router{}", " --machine bmc-only".repeat(4)));
    let host = Host::new(rack.network());
    let mut config = BootConfig { addressing: Addressing::Proxy, ..config_of(4) };
    for (number, machine) in (1..).zip(&mut config.machines) {
        let password = Redacted::new(if number == 3 { "wrong" } else { "rack-test" }.to_owned());
        let (bmc, credentials) =
            (format!("ipmi://10.94.0.1{number}").parse().unwrap(), Credentials { user: "admin".to_owned(), password });
        let wake = Wake {
            bmc,
            credentials,
            learned: Learned::default(),
            port: 7,
            after: Duration::from_millis(100),
            attempts: 2,
        };
        machine.wake = Some(wake);
    }
    // The site's server refuses the connection, as a running machine does whose agent is restarting.
    config.machines[1].address = [10, 93, 0, 2].into();
    // The router seems to have a firewall.
    config.machines[3].address = [10, 93, 0, 254].into();
    let rule = "table ip test { chain input { type filter hook input priority 0; ip saddr 10.93.0.254 drop; }; }";
    host.run(async { output("nft", &[rule]) });
    host.apply(&config).unwrap();
    host.until("two resets", |status| status.machines[&mac_of(ONE)].resets == 2);
    let status = host.until("the refusal", |status| status.machines[&mac_of(Machine(3))].reset_error.is_some());
    assert!(status.machines[&mac_of(Machine(3))].reset_error.as_ref().unwrap().cause.contains("refused the user"));
    host.apply(&config).unwrap();
    // A third reset would come within the time of five more lines.
    let lines = || rack.order("console 1").lines().count();
    let before = lines();
    wait_for("the console", PATIENCE, || (lines() >= before + 5).then_some(()));
    let orders: Vec<String> = rack.events(1).into_iter().filter(|event| !event.starts_with("boots")).collect();
    assert_eq!(orders, ["boot device Pxe, once", "On", "boot device Pxe, once", "ForceRestart"]);
    assert!((2..=4).all(|number| rack.events(number).is_empty()) && status.machines[&mac_of(TWO)].resets == 0);
    host.run(host.service.stop());
}
