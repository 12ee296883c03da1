//! Tests that a recorded document which cannot be parsed counts as unknown, and blocks nothing.

use muster_engine::stored::{self, Applied};
use muster_engine::{Exit, holds_data};
use muster_store::{NodeRecord, Store as _, StoredText};

use crate::support::{TestDesiredState, TestGroup, World, dead_holder};

fn web(motd: &'static str) -> TestDesiredState {
    TestDesiredState::new(vec![TestGroup { motd, ..TestGroup::new("web", 1) }])
}

async fn record(world: &World) -> NodeRecord {
    world.store.nodes(&web("").cluster).await.unwrap().remove(0)
}

async fn with_unreadable_record() -> World {
    let world = World::new();
    world.up(&web("hello")).await;
    let lease = world.store.acquire(&web("").cluster, &dead_holder(), 60_000).await.unwrap();
    let damaged = NodeRecord { document: Some(StoredText::new("runcmd: [".to_owned())), ..record(&world).await };
    world.store.put_node(&damaged, lease.generation).await.unwrap();
    world.store.release(&lease).await.unwrap();
    world
}

#[tokio::test]
async fn an_edit_asks_and_then_records_a_readable_document() {
    let world = with_unreadable_record().await;
    assert!(world.plan(&web("hello")).await.is_empty());

    let plan = world.plan(&web("edited")).await;
    let entry = plan.changes().iter().find(|change| change.reason.contains("cannot be read")).unwrap();
    assert!(entry.needs_confirmation(), "{entry}");
    assert_eq!(world.up(&web("edited")).await.exit, Exit::Done);
    assert!(matches!(stored::applied(&record(&world).await), Applied::Known(_)));
}

#[tokio::test]
async fn unrecorded_volumes_protect_the_machine_but_not_from_the_removal_of_its_cluster() {
    let world = with_unreadable_record().await;
    let mut record = record(&world).await;
    assert!(!holds_data(&record));
    record.data.volumes = None;
    assert!(holds_data(&record));

    let removal = world.process().engine.plan_removal(&record.cluster).await.unwrap();
    assert_eq!(removal.plan().summary().remove, 1);
}
