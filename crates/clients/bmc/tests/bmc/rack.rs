//! Tests both protocols with the BMCs of the rack.

use muster_bmc::{Bmc, BmcError, BootDevice, Learned, Off, Power, wake_on_lan};
use muster_stdx::Backoff;
use muster_testkit::{PATIENCE, Rack, wait_for};

use crate::bmc;

fn of_rack(address: &str) -> Bmc {
    bmc(address, "rack-test", Learned::default())
}

/// Without those of the machine itself, which may come earlier or later.
fn orders(rack: &Rack, machine: usize) -> Vec<String> {
    rack.events(machine).into_iter().filter(|event| !event.starts_with("boots")).collect()
}

#[tokio::test]
async fn the_boot_device_is_set_directly_before_each_start_by_both_protocols() {
    let rack = Rack::start("--machine bmc-only,order=disk --machine bmc-only,order=disk,etag");
    let _inside = rack.network().enter();
    for (number, address) in [(1, "ipmi://10.94.0.11"), (2, "redfish://10.94.0.12")] {
        let bmc = of_rack(address);
        bmc.power_off(Off::Forced).await.unwrap();
        bmc.boot_from(BootDevice::Network).await.unwrap();
        assert_eq!(bmc.power().await.unwrap(), Power::On);
        assert!(rack.events(number).contains(&"boots, network first".to_owned()));
        bmc.power_on().await.unwrap();
        bmc.boot_from(BootDevice::Disk).await.unwrap();
        bmc.power_off(Off::Soft).await.unwrap();
        assert_eq!(bmc.power().await.unwrap(), Power::Off);
        bmc.reset().await.unwrap();
        bmc.power_off(Off::Forced).await.unwrap();
        let expected = [
            "boot device Pxe, once",
            "On",
            "boot device Hdd, once",
            "ForceRestart",
            "GracefulShutdown",
            "On",
            "ForceOff",
        ];
        assert_eq!(orders(&rack, number), expected, "{address}");
    }
    assert_eq!(of_rack("redfish://10.94.0.12").macs().await.unwrap(), [[0x52, 0x54, 0, 0x93, 0, 2]]);
    wake_on_lan("boot0", [0x52, 0x54, 0, 0x93, 0, 2]).unwrap();
    wait_for("the machine to wake", PATIENCE, || (rack.order("power 2") == "on").then_some(()));
    assert_eq!(rack.order("power 1"), "off");
}

#[tokio::test]
async fn a_dropped_boot_device_is_reported_and_the_machine_is_turned_on() {
    let rack = Rack::start("--machine bmc-only,forgets");
    let _inside = rack.network().enter();
    let (ipmi, redfish) = (of_rack("ipmi://10.94.0.11"), of_rack("redfish://10.94.0.11"));
    let results = tokio::join!(ipmi.boot_from(BootDevice::Network), redfish.boot_from(BootDevice::Network));
    assert!(
        matches!(results, (Ok(Some(BmcError::BootDeviceNotKept { .. })), Ok(Some(BmcError::BootDeviceNotKept { .. })))),
        "{results:?}"
    );
    assert_eq!(rack.order("power 1"), "on");
}

#[tokio::test]
async fn a_refused_cipher_suite_is_replaced_and_errors_of_ipmi_are_told_apart() {
    let rack = Rack::start("--no-redfish --machine bmc-only");
    let _inside = rack.network().enter();
    let right = of_rack("ipmi://10.94.0.11");
    right.power().await.unwrap();
    assert_eq!(right.learned().cipher_suite, Some(3));
    for wrong in [bmc("ipmi://10.94.0.11", "not-this", Learned::default()), of_rack("ipmi://nobody@10.94.0.11")] {
        let error = wrong.power().await.unwrap_err();
        assert!(
            matches!(error, BmcError::PasswordRefused { .. }) && !format!("{error:?}").contains("not-this"),
            "{error}"
        );
    }
    let error = of_rack("ipmi://10.94.0.11:624").power().await.unwrap_err();
    assert!(matches!(error, BmcError::Unreachable { .. }) && error.is_temporary(), "{error}");
}

#[tokio::test]
async fn a_console_is_not_taken_from_others_and_is_free_after_a_drop() {
    let rack = Rack::start("--machine bmc-only");
    let _inside = rack.network().enter();
    let (redfish, ipmi) = (of_rack("redfish://10.94.0.11"), of_rack("ipmi://10.94.0.11"));
    let mut console = redfish.console().await.unwrap();
    redfish.power_on().await.unwrap();
    assert!(matches!(ipmi.console().await, Err(BmcError::ConsoleInUse { .. })));
    let mut text = Vec::new();
    while !text.contains(&b'\n') {
        text.extend(console.read().await.unwrap());
    }
    assert!(text.starts_with(b"RACK-1 is on\r\n"), "{}", String::from_utf8_lossy(&text));
    drop(console);
    // The BMC itself would end an abandoned session only after half a minute.
    let mut backoff = Backoff::from_millis(200, 1000).tries(8);
    let mut again = loop {
        match ipmi.console().await {
            Ok(console) => break console,
            Err(error) => assert!(backoff.wait().await, "{error}"),
        }
    };
    assert!(again.read().await.is_some());
    again.close().await;
}
