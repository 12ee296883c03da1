//! What a plan says about disks.

use muster_provider::{ImageContent, WantedMachine};

use super::*;

async fn disk_change(bench: &Bench, keys: &str, (is_new, may_destroy): (bool, bool)) -> Option<BootChangeKind> {
    let (settings, content) = (Some(host(keys)), ImageContent::default());
    let wanted = WantedMachine { name: node(), is_new, is_selected: true, may_destroy, image: None, content, settings };
    let kinds = bench.metal.plan(&[wanted]).await.unwrap().changes.into_iter().map(|change| change.kind);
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
