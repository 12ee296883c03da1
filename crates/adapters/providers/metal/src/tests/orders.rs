//! Which disks an order names, and who gets one.

use muster_netboot::Boot;
use muster_provider::{MachineState, Provider as _};

use super::*;
use crate::boot::config;
use crate::file::definition::Mode;
use crate::hardware::Marks;

fn overwrite(serial: &str) -> BootChangeKind {
    BootChangeKind::Overwrite(Some(serial.to_owned()))
}

#[tokio::test]
async fn a_disk_with_data_is_written_only_by_name_and_only_once() {
    let (bench, key) = (Bench::new().await, BootKey::new().unwrap());
    let (id, disks) = (bench.claim("first", "disk: S1"), [disk("D1", "", ""), disk("S1", "ext4", "")]);
    for permit in [BootChangeKind::Install, overwrite("D1"), BootChangeKind::Overwrite(None)] {
        bench.permit(permit).await;
        let refused = bench.boot(&id, &[&key], &disks).await.unwrap_err();
        assert!(refused.message.contains("not blank") && refused.hint.contains("--allow-destroy=db-1"), "{refused:?}");
    }
    bench.permit(overwrite("S1")).await;
    let order = bench.boot(&id, &[&key], &disks).await.unwrap();
    assert_eq!((order.disk.unwrap().id.as_str(), order.user_data.expose().as_str()), ("S1", "user data"));
    let (id, key) = (bench.claim("second", "disk: S1"), BootKey::new().unwrap());
    assert!(bench.boot(&id, &[&key], &disks).await.unwrap_err().message.contains("not blank"));
}

#[tokio::test]
async fn lost_state_never_erases_but_an_interrupted_installation_continues() {
    let boot_with = async |mark: &str| {
        let (bench, key) = (Bench::new().await, BootKey::new().unwrap());
        bench.boot(&bench.claim("own", ""), &[&key], &[disk("S1", "gpt", mark)]).await
    };
    let [lost, own] = ["lost", "own"].map(|token| Marks::of(&ClientToken::new(token)));
    for mark in [lost.finished, lost.unfinished, own.finished] {
        let refused = boot_with(&mark).await.unwrap_err();
        assert!(refused.hint.contains("restore a backup"), "{refused:?}");
    }
    assert_eq!(boot_with(&own.unfinished).await.unwrap().disk.unwrap().content, "gpt");
}

#[tokio::test]
async fn an_installed_machine_is_never_sent_to_the_first_stage_again() {
    let (bench, key) = (Bench::new().await, BootKey::new().unwrap());
    let (id, disks) = (bench.claim("own", ""), [disk("S1", "", "")]);
    bench.boot(&id, &[&key], &disks).await.unwrap();
    while !crate::observe::last_seen(&bench.metal, &bench.metal.records.get(&id).unwrap()).await.unwrap().is_withdrawn {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(!bench.report(&key, Stage::Committed, &disks).await, "the order has ended with its run");
    assert!(bench.report(&key, Stage::Installed, &disks).await);
    // No owner has seen the end of the installation.
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert!(bench.metal.reboot(&id).await.unwrap_err().message.contains("no BMC"));
    bench.metal.start(&id).await.unwrap();
    let record = bench.metal.records.get(&id).unwrap();
    assert_eq!((record.progress, config::machine(&record).boot), (Progress::Installed, Boot::Disk));
}

#[tokio::test]
async fn two_machines_with_one_mac_address_are_an_error() {
    let (bench, keys) = (Bench::new().await, [BootKey::new().unwrap(), BootKey::new().unwrap()]);
    let id = bench.claim("own", "");
    let refused = bench.boot(&id, &[&keys[0], &keys[1]], &[disk("S1", "", "")]).await.unwrap_err();
    assert!(refused.message.contains("two machines"), "{refused:?}");
}

#[tokio::test]
async fn without_a_console_the_owner_is_told_or_the_machine_is_refused() {
    let (bench, key, disks) = (Bench::new().await, BootKey::new().unwrap(), [disk("S1", "", "")]);
    let id = bench.claim("own", "");
    bench.metal.records.update(&id, |record| record.boot.verify_console = true).unwrap();
    assert!(bench.boot(&id, &[&key], &disks).await.unwrap_err().message.contains("cannot be verified"));
    bench.metal.records.update(&id, |record| record.boot.verify_console = false).unwrap();
    bench.boot(&id, &[&key], &disks).await.unwrap();
    assert!(bench.metal.warnings.lock()[0].contains("only its MAC address was checked"));
}

#[tokio::test]
async fn a_silent_bmc_never_makes_a_machine_missing_or_stopped() {
    let bench = Bench::new().await;
    let id = bench.claim("own", "bmc: 'redfish://10.93.1.1'");
    bench
        .metal
        .records
        .update(&id, |record| (record.progress, record.attempt.is_done) = (Progress::Ready, true))
        .unwrap();
    let machines = bench.metal.list(&Tags::new()).await.unwrap();
    assert_eq!((machines.len(), machines[0].state), (1, MachineState::Running));
    assert!(machines[0].detail.as_ref().unwrap().contains("does not answer"), "{machines:?}");
}

#[tokio::test]
async fn an_installer_is_served_only_for_the_boot_that_had_consent() {
    let (bench, key) = (Bench::new().await, BootKey::new().unwrap());
    let id = bench.claim("own", "");
    bench.metal.records.update(&id, |record| record.mode = Mode::Installer).unwrap();
    let is_served = || config::machine(&bench.metal.records.get(&id).unwrap()).boot != Boot::Disk;
    bench.permit(BootChangeKind::Overwrite(None)).await;
    bench.boot(&id, &[&key], &[]).await.unwrap();
    assert!(is_served());
    assert!(bench.report(&key, Stage::Failed, &[]).await);
    tokio::time::sleep(Duration::from_millis(500)).await;
    bench.metal.start(&id).await.unwrap();
    assert!(bench.metal.wait_running(&id).await.unwrap_err().hint.contains("--allow-destroy=db-1"));
    assert!(!is_served());
}
