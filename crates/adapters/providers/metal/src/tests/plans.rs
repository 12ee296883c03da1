//! What a plan says about disks and changed settings.

use super::*;

async fn disk_change(bench: &Bench, keys: &str, flags: (bool, bool)) -> Option<BootChangeKind> {
    let kinds = bench.plan(keys, flags).await.unwrap().into_iter().map(|change| change.kind);
    kinds.into_iter().find(|kind| matches!(kind, BootChangeKind::Install | BootChangeKind::Overwrite(_)))
}

#[tokio::test]
async fn consent_covers_only_a_disk_that_the_file_or_the_plan_names() {
    let (bench, named) = (Bench::new().await, Some(BootChangeKind::Overwrite(Some("S1".to_owned()))));
    assert_eq!(disk_change(&bench, "disk: S1", (true, false)).await, Some(BootChangeKind::Install));
    assert_eq!(disk_change(&bench, "", (true, true)).await, Some(BootChangeKind::Install));
    assert_eq!(disk_change(&bench, "disk: S1", (true, true)).await, named);

    let id = bench.claim("own", "");
    bench.boot(&id, &[&BootKey::new().unwrap()], &[disk("S1", "ext4", "")]).await.unwrap_err();
    assert_eq!(disk_change(&bench, "", (false, false)).await, named);
}

#[tokio::test]
async fn an_installed_disk_is_in_the_plan_only_for_a_new_node() {
    let bench = Bench::new().await;
    let id = bench.claim("own", "");
    bench.boot(&id, &[&BootKey::new().unwrap()], &[disk("S1", "", "")]).await.unwrap();
    bench.metal.records.update(&id, |record| record.progress = Progress::Ready).unwrap();
    assert_eq!(disk_change(&bench, "disk: S2", (false, true)).await, None);
    assert_eq!(disk_change(&bench, "", (true, false)).await, Some(BootChangeKind::Overwrite(Some("S1".to_owned()))));
}

#[tokio::test]
async fn an_installed_machine_keeps_its_address_and_another_bmc_needs_consent() {
    let bench = Bench::new().await;
    let id = bench.claim("own", "");
    let change = |change: fn(&mut Record)| bench.metal.records.update(&id, change).unwrap();
    change(|record| (record.progress, record.boot.drivers) = (Progress::Ready, Some(vec!["old".to_owned()])));
    let changes = bench.plan("", (false, false)).await.unwrap();
    assert_eq!((changes.len(), &changes[0].kind), (1, &BootChangeKind::Settings));
    assert_eq!(changes[0].reason, "new value of `drivers`; its installed system keeps the old `drivers`");
    assert_eq!(bench.plan("bmc: 'redfish://10.93.1.1'", (false, false)).await.unwrap()[0].kind, BootChangeKind::Bmc);
    change(|record| record.address = Ipv4Addr::new(10, 93, 0, 9));
    assert!(bench.plan("", (false, false)).await.unwrap_err().message.contains("db-1 has 10.93.0.9"));
}
