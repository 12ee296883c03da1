//! A machine that may run another system is neither reset nor turned off without consent. Its BMC is `ipmi_sim`.

use muster_provider::Provider as _;
use muster_testkit::Rack;

use super::*;

const BMC: &str = "bmc: 'ipmi://10.94.0.11'";

async fn with_running_machine() -> (Bench, Rack) {
    let rack = Rack::start("--no-redfish --machine bmc-only");
    rack.order("on 1");
    (Bench::with(Some(&rack)).await, rack)
}

#[tokio::test]
async fn a_machine_whose_boot_has_failed_is_reset_only_by_a_plan_and_stays_on_at_its_removal() {
    let (bench, rack) = with_running_machine().await;
    let (id, events) = (bench.claim("own", BMC), rack.events(1));
    let has_failed = |record: &mut Record| {
        (record.progress, record.attempt.begun_at) = (Progress::Started, Some(Timestamp::UNIX_EPOCH));
    };
    bench.metal.records.update(&id, has_failed).unwrap();
    let changes = bench.plan(BMC, (false, false)).await.unwrap();
    assert!(changes.iter().any(|change| change.kind == BootChangeKind::Reset), "{changes:?}");

    assert!(bench.metal.reboot(&id).await.unwrap_err().hint.contains("muster up"));
    bench.metal.start(&id).await.unwrap();
    let refused = bench.metal.wait_running(&id).await.unwrap_err();
    assert!(refused.message.contains("the plan did not say that it is reset"), "{refused:?}");
    bench.metal.destroy(&id).await.unwrap();
    assert!(bench.metal.remains()[0].contains("its power stays on"), "{:?}", bench.metal.remains());
    assert_eq!((rack.events(1), rack.order("power 1").as_str()), (events, "on"));
}

#[tokio::test]
async fn a_machine_stays_untouched_if_its_boot_service_fails() {
    let (bench, rack) = with_running_machine().await;
    let (id, events) = (bench.claim("own", BMC), rack.events(1));
    bench.metal.records.update(&id, |record| record.boot.boot_from = Some("gone".to_owned())).unwrap();
    bench.permit(BootChangeKind::Reset).await;
    bench.metal.wait_running(&id).await.unwrap_err();
    assert_eq!(bench.metal.records.get(&id).unwrap().progress, Progress::Claimed);
    bench.metal.destroy(&id).await.unwrap();
    assert_eq!((rack.events(1), bench.metal.remains()), (events, Vec::new()));
}

#[tokio::test]
async fn a_silent_machine_is_tried_in_the_other_mode_unless_the_file_names_one() {
    let (mut bench, rack) = with_running_machine().await;
    bench.metal.settings.boot_timeout = Some(Duration::from_secs(3));
    for (mode, boots, is_uefi) in [(Some(settings::BootMode::Uefi), 1, Some(true)), (None, 2, None)] {
        let (id, before) = (bench.claim("own", BMC), rack.events(1).len());
        let boot = bench.metal.records.update(&id, |record| record.boot.boot_mode = mode).unwrap().boot;
        bench.permit(BootChangeKind::Reset).await;
        bench.metal.wait_running(&id).await.unwrap_err();
        assert_eq!(rack.events(1)[before..].iter().filter(|event| event.contains("device Pxe")).count(), boots);
        assert_eq!(bench.metal.bmcs.of(&boot).unwrap().unwrap().learned().is_uefi, is_uefi);
    }
    assert!(bench.metal.warnings.lock()[0].contains("`boot_mode: bios` is tried"));
}
