//! Tests lost, copied and moved states, and the expiry of clusters.

use std::time::Duration;

use muster_engine::{EngineError, Exit, ExpiryChange, ExpiryReason, Extent, Overrides, WantedExpiry};
use muster_spec::Lifetime;
use muster_store::Store as _;
use muster_types::{Phase, Timestamp};
use tokio_util::sync::CancellationToken;

use crate::support::{TestDesiredState, TestGroup, Trouble, World, name};

fn web(count: u32) -> TestDesiredState {
    TestDesiredState::new(vec![TestGroup::new("web", count)])
}

/// Nodes that have taken orders of several generations.
async fn used(desired_state: &TestDesiredState) -> World {
    let world = World::new();
    for motd in ["one", "two", "three"] {
        world.up(&desired_state.clone().with(|groups| groups[0].motd = motd)).await;
    }
    world.up(desired_state).await;
    world
}

#[tokio::test]
async fn a_lost_state_is_rebuilt_from_tags_and_with_the_file_nothing_is_left_to_do() {
    let world = used(&web(2)).await.forget();
    let process = world.process();
    let adopted = process.engine.adopt(&web(2).cluster).await.unwrap();
    assert_eq!((adopted.nodes.len(), adopted.was_known, adopted.silent.len()), (2, false, 0), "{adopted:?}");
    let status = process.engine.status(&web(2).cluster).await.unwrap();
    assert!(status.nodes.iter().all(|node| node.phase == Phase::Ready && node.group.as_str() == "web"), "{status:?}");
    assert!(world.records(&web(2)).await.iter().all(|record| !record.machine_hash.is_empty()));
    let plan = process.engine.plan(&web(2)).await.unwrap();
    assert_eq!((plan.summary().configure, plan.summary().replace), (2, 0), "what they were given is not known: {plan}");
    process.engine.recall(&web(2)).await.unwrap();
    assert!(process.engine.plan(&web(2)).await.unwrap().is_empty());
    drop(process);
    world.assert_true_to(&web(2)).await;
}

#[tokio::test]
async fn up_takes_over_machines_that_its_state_does_not_know_whatever_orders_they_have_taken() {
    let world = used(&web(2)).await.forget();
    assert_eq!(world.up(&web(2).with(|groups| groups[0].motd = "new")).await.exit, Exit::Done);
    assert_eq!(world.cloud.made().len(), 2);
}

#[tokio::test]
async fn a_replaced_owner_gets_an_error_and_changes_nothing() {
    let old = used(&web(2)).await;
    let new = old.beside();
    new.process().engine.adopt(&web(2).cluster).await.unwrap();
    let changed = web(2).with(|groups| groups[0].motd = "late");
    let error = old.process().up(&changed).await.unwrap_err();
    assert!(matches!(error, EngineError::Outlived { .. }), "{error}");
    assert_eq!(error.exit_code(), 5);
    assert!(error.hint().contains("muster state adopt"), "{}", error.hint());
    // Adopting the cluster makes this state its owner again.
    old.process().engine.adopt(&web(2).cluster).await.unwrap();
    assert_eq!(old.up(&changed).await.exit, Exit::Done);
}

async fn living(world: &World, lifetime: Lifetime) {
    let process = world.process();
    let lifetime = Some(WantedExpiry { file: lifetime, ..WantedExpiry::default() });
    let overrides = Overrides { lifetime, extent: Extent::Everything, ..Overrides::default() };
    let plan = process.engine.plan_with(&web(1), &overrides).await.unwrap();
    process.engine.up(&web(1), plan, CancellationToken::new()).await.unwrap();
}

async fn over(world: &World) -> Option<ExpiryReason> {
    world.process().engine.over(&web(1).cluster).await.unwrap()
}

#[tokio::test]
async fn a_cluster_is_over_when_its_time_is_up_and_can_be_prolonged() {
    let world = World::new();
    world.up(&web(1)).await;
    assert_eq!(over(&world).await, None, "without an end it stays");
    living(&world, Lifetime { expires: Some(Duration::from_nanos(1)), idle: None }).await;
    assert!(matches!(over(&world).await, Some(ExpiryReason::Expired(at)) if at <= Timestamp::now()));
    let process = world.process();
    let record =
        process.engine.prolong(&web(1).cluster, ExpiryChange::By(Duration::from_hours(1))).await.unwrap().unwrap();
    drop(process);
    assert!(record.term.unwrap().ends_at.unwrap() > Timestamp::now());
    assert_eq!(over(&world).await, None);
    // An automatic run keeps the expiry; a run whose file has no expiry removes it.
    world.up(&web(1)).await;
    assert_eq!(world.store.cluster(&web(1).cluster).await.unwrap().unwrap().term, record.term);
    living(&world, Lifetime::default()).await;
    assert_eq!(world.store.cluster(&web(1).cluster).await.unwrap().unwrap().term, None);
}

#[tokio::test]
async fn idle_is_what_no_node_had_work_for_and_a_silent_node_may_have_some() {
    let world = World::new();
    living(&world, Lifetime { expires: None, idle: Some(Duration::from_nanos(1)) }).await;
    assert!(matches!(over(&world).await, Some(ExpiryReason::Idle(_))));
    world.agents.trouble("web-1", Trouble::Silence, 1);
    assert_eq!(over(&world).await, None);
    let machine = world.cloud.machines().into_iter().find(|machine| machine.name == name("web-1")).unwrap();
    world.cloud.crash(&machine.id, muster_provider::MachineState::Stopped, "put aside");
    assert_eq!(over(&world).await, None, "what is stopped was put aside");
}

#[tokio::test]
async fn a_missing_machine_may_be_a_change_that_the_state_has_lost() {
    let world = World::new();
    world.up(&web(2)).await;
    let process = world.process();
    assert!(process.engine.matches_state(&web(2).cluster).await.unwrap());
    world.cloud.vanish(&world.cloud.machines()[0].id);
    assert!(!process.engine.matches_state(&web(2).cluster).await.unwrap());
}
