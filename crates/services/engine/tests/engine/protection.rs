//! Tests that repairs and plans respect data whose recipe has left the file.

use std::collections::BTreeSet;

use muster_engine::Exit;
use muster_engine::compile::DeclaredData;
use muster_plan::Policy;
use muster_plan::healing::MachineReport;
use muster_types::DataKind;

use crate::support::{Mortality, TestDesiredState, TestGroup, World, name};

fn with_recipe() -> TestDesiredState {
    let data = DeclaredData { key: "shop/orders".to_owned(), kind: DataKind::Unique, files: Vec::new() };
    TestDesiredState::new(vec![TestGroup { keep: true, data: vec![data], ..TestGroup::new("db", 1) }])
}

fn without_recipe() -> TestDesiredState {
    TestDesiredState::new(vec![TestGroup { motd: "edited", ..TestGroup::new("db", 1) }])
}

#[tokio::test]
async fn healing_neither_replaces_the_machine_nor_hides_its_loss() {
    let world = World::new();
    let edited = without_recipe();
    world.up(&with_recipe()).await;
    assert_eq!(world.up(&edited).await.exit, Exit::Done);
    let machines = world.cloud.machines();

    let repair = Policy { replace: [name("db-1")].into(), spare: true, ..Policy::default() };
    world.process_with(&Mortality::default(), |config| config.policy = repair).up(&edited).await.unwrap();
    assert_eq!(world.cloud.machines(), machines);

    world.cloud.vanish(&machines[0].id);
    let health = world.process().engine.cluster_health(&edited.cluster, &BTreeSet::new()).await.unwrap();
    assert_eq!(health.statements[&name("db-1")].machine, MachineReport::MissingWithData);
    assert_eq!(world.plan(&edited).await.consent(&BTreeSet::new()).allow_destroy, [name("db-1")]);
}

/// Version 0.3 left such a record if the run that removed a recipe failed, or had nothing to configure.
#[tokio::test]
async fn a_record_with_a_claim_but_without_keep_gets_its_protection_back() {
    let world = World::new();
    let edited = without_recipe();
    world.up(&with_recipe().with(|groups| groups[0].keep = false)).await;
    assert!(!world.records(&edited).await[0].keep);

    let larger = edited.with(|groups| groups[0].machine = "large");
    assert_eq!(world.plan(&larger).await.consent(&BTreeSet::new()).allow_destroy, [name("db-1")]);

    world.up(&edited).await;
    assert!(world.records(&edited).await[0].keep);
}
