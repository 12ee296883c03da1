//! Clusters whose groups are on different providers. Crashes of them are in `crash.rs`.

use std::collections::BTreeSet;
use std::time::Duration;

use muster_api::EventBody;
use muster_engine::{EngineError, Exit, Level, NodeOperation, NodeOrder};
use muster_plan::healing::MachineReport;
use muster_plan::{Policy, Verb};
use muster_provider::fake::{FakeCloud, Fault, Operation};
use muster_provider::{MachineState, PrivateNetwork, Status};
use muster_store::{ClusterRecord, Intent, ProviderRecord, Store as _};
use muster_types::{MachineId, Phase};

use crate::support::{Mortality, TestDesiredState, TestGroup, Trouble, Wants, World, name};

/// The database is on the first provider, the web servers are on the other.
fn cluster() -> TestDesiredState {
    let db = TestGroup { follows: vec!["web"], ..TestGroup::new("db", 1) };
    let web = TestGroup { provider: "other", needs: vec!["db"], wants: Wants::Everybody, ..TestGroup::new("web", 2) };
    TestDesiredState::new(vec![db, web])
}

fn other(world: &World) -> &FakeCloud {
    world.other.as_ref().unwrap()
}

fn names(cloud: &FakeCloud) -> BTreeSet<String> {
    cloud.machines().iter().map(|machine| machine.name.to_string()).collect()
}

fn machine(cloud: &FakeCloud, node: &str) -> MachineId {
    cloud.machines().into_iter().find(|machine| machine.name.as_str() == node).unwrap().id
}

#[tokio::test]
async fn each_group_has_the_machines_of_its_provider() {
    let world = World::on_two_providers();
    let mut process = world.process();
    let outcome = process.up(&cluster()).await.unwrap();
    assert_eq!((outcome.exit, outcome.ready()), (Exit::Done, 3), "{outcome:?}");
    assert_eq!(names(&world.cloud), BTreeSet::from(["db-1".to_owned()]));
    assert_eq!(names(other(&world)), BTreeSet::from(["web-1", "web-2"].map(str::to_owned)));
    world.assert_true_to(&cluster()).await;
    // Both clouds have a machine `fake-1`.
    let ids: BTreeSet<String> =
        outcome.nodes.iter().filter_map(|node| Some(node.machine.as_ref()?.to_string())).collect();
    assert_eq!(ids, BTreeSet::from(["fake-1", "other://fake-1", "other://fake-2"].map(str::to_owned)));
    let calls = process.reported().into_iter().filter_map(|body| match body {
        EventBody::Called { order, .. } => Some(order),
        _ => None,
    });
    assert_eq!(
        calls.filter(|order| order.ends_with(" on other")).count(),
        2,
        "the log says where machines were created"
    );
    let record = world.store.cluster(&cluster().cluster).await.unwrap().unwrap();
    assert_eq!((record.provider.as_str(), record.provider_names().as_str()), ("fake", "fake, other"));
    let status = world.process().engine.status(&cluster().cluster).await.unwrap();
    assert_eq!(status.provider, "fake, other");
    assert!(status.nodes.iter().all(|node| node.phase == Phase::Ready), "{status:?}");
}

#[tokio::test]
async fn the_plan_says_where_nodes_are() {
    let world = World::on_two_providers();
    let plan = world.plan(&cluster()).await.to_string();
    assert!(plan.starts_with("Plan for cluster demo on fake, other: create 3."), "{plan}");
    assert!(plan.contains("web-[1-2]  create: new in the file (on other; after db)"), "{plan}");
}

#[tokio::test]
async fn a_cluster_is_scaled_healed_and_removed_on_both() {
    let world = World::on_two_providers();
    world.up(&cluster()).await;
    let more = cluster().with(|groups| (groups[0].count, groups[1].count) = (2, 3));
    assert_eq!(world.up(&more).await.exit, Exit::Done);
    world.assert_true_to(&more).await;

    world.cloud.vanish(&machine(&world.cloud, "db-1"));
    other(&world).crash(&machine(other(&world), "web-1"), MachineState::Stopped, "power failure");
    let process = world.process();
    let drift = process.engine.drift(&more).await.unwrap();
    let drifted = drift.findings.iter().filter(|finding| finding.level == Level::Machines);
    let drifted: BTreeSet<&str> = drifted.map(|finding| finding.node.as_str()).collect();
    assert_eq!(drifted, BTreeSet::from(["db-1", "web-1"]), "{drift:?}");
    let health = process.engine.cluster_health(&more.cluster, &BTreeSet::new()).await.unwrap();
    assert_eq!(health.statements[&name("db-1")].machine, MachineReport::Missing);
    assert!(matches!(health.statements[&name("web-1")].machine, MachineReport::Stopped(_)));
    assert_eq!(world.up(&more).await.exit, Exit::Done);
    world.assert_true_to(&more).await;

    let nodes = BTreeSet::from([name("db-1"), name("web-2")]);
    let order = NodeOrder { operation: NodeOperation::Stop, nodes: &nodes };
    let outcome = world.process().operate(&more, order).await;
    assert_eq!(outcome.exit, Exit::Done, "{outcome:?}");
    let stopped =
        |cloud: &FakeCloud| cloud.machines().iter().filter(|found| found.state == MachineState::Stopped).count();
    assert_eq!((stopped(&world.cloud), stopped(other(&world))), (1, 1));
    assert_eq!(world.up(&more).await.exit, Exit::Done);
    world.assert_true_to(&more).await;

    assert_eq!(world.down(&more).await.exit, Exit::Done);
    world.assert_gone(&more).await;
}

#[tokio::test]
async fn a_group_moves_to_another_provider_and_the_old_one_is_still_asked() {
    let world = World::on_two_providers();
    let before = cluster().with(|groups| groups[1].provider = "fake");
    world.up(&before).await;
    let plan = world.plan(&cluster()).await;
    assert_eq!((plan.summary().replace, plan.is_destructive()), (2, true), "{plan}");
    assert_eq!(world.up(&cluster()).await.exit, Exit::Done);
    world.assert_true_to(&cluster()).await;
    assert_eq!(names(&world.cloud), BTreeSet::from(["db-1".to_owned()]));

    let away = cluster().with(|groups| groups[0].provider = "other");
    assert_eq!(world.up(&away).await.exit, Exit::Done);
    world.assert_true_to(&away).await;
    assert_eq!(world.cloud.machines(), []);
    assert!(world.cloud.is_shared_left());
    assert_eq!(world.down(&away).await.exit, Exit::Done);
    world.assert_gone(&away).await;
}

#[tokio::test]
async fn an_outage_of_one_provider_stops_neither_status_nor_repairs_on_the_other() {
    let world = World::on_two_providers();
    world.up(&cluster()).await;
    other(&world).crash(&machine(other(&world), "web-1"), MachineState::Stopped, "power failure");
    world.cloud.inject(Operation::List, Fault::Refuse(Status::Permanent), 1_000);

    let status = world.process().engine.status(&cluster().cluster).await.unwrap();
    let db = status.nodes.iter().find(|node| node.name == name("db-1")).unwrap();
    assert!(db.phase == Phase::Ready && db.reason.contains("provider fake cannot list"), "{db:?}");
    let health = world.process().engine.cluster_health(&cluster().cluster, &BTreeSet::new()).await.unwrap();
    assert!(matches!(health.statements[&name("db-1")].machine, MachineReport::Unknown(_)));
    assert!(matches!(health.statements[&name("web-1")].machine, MachineReport::Stopped(_)));

    let only = |node: &str| Policy { only: Some(BTreeSet::from([name(node)])), spare: true, ..Policy::default() };
    let up = async |node: &'static str| {
        let process = world.process_with(&Mortality::default(), |config| config.policy = only(node));
        process.up(&cluster()).await
    };
    let outcome = up("web-1").await.unwrap();
    assert_eq!((outcome.exit, outcome.nodes[0].verb), (Exit::Done, Verb::Start), "{outcome:?}");
    let error = up("db-1").await.unwrap_err();
    assert_eq!(error.to_string(), "provider fake cannot list the cluster's machines");
    assert!(world.process().up(&cluster()).await.is_err(), "a whole run needs all providers");

    world.cloud.clear_faults();
    world.assert_true_to(&cluster()).await;
}

#[tokio::test]
async fn nodes_in_separate_networks_are_refused_before_anything_is_created() {
    let world = World::on_two_providers();
    let network = |id: &str| PrivateNetwork { id: id.to_owned(), description: "a private network".to_owned() };
    other(&world).change_properties(|properties| properties.private_network = Some(network("a")));
    let process = world.process();
    let error = process.up(&cluster()).await.unwrap_err();
    let expected = "db-1 on fake cannot be connected with web-1 on other: machines of other are in a private network";
    assert_eq!((error.to_string().as_str(), error.exit_code()), (expected, 65));
    assert!(error.hint().contains("one provider"));
    let plan = process.engine.plan(&cluster()).await.unwrap();
    assert_eq!(plan.summary().create, 3);
    assert_eq!(process.engine.obstacle(&plan).await.unwrap().to_string(), expected, "`plan` says it, too");
    assert_eq!(world.made().len(), 0);

    world.cloud.change_properties(|properties| properties.private_network = Some(network("b")));
    assert!(matches!(world.process().up(&cluster()).await, Err(EngineError::Unconnected { .. })));
    world.cloud.change_properties(|properties| properties.private_network = Some(network("a")));
    assert_eq!(world.up(&cluster()).await.exit, Exit::Done, "providers can share a private network");
}

#[tokio::test]
async fn a_node_that_does_not_reach_the_other_provider_is_not_configured() {
    let world = World::on_two_providers();
    world.agents.trouble("web-1", Trouble::CutOff, 1_000_000);
    let process = world.process_with(&Mortality::default(), |config| config.limits.reach = Duration::from_secs(1));
    let outcome = process.up(&cluster()).await.unwrap();
    let failed = outcome.nodes.iter().find(|node| node.name == name("web-1")).unwrap();
    let expected = "web-1 on other cannot reach db-1 on fake: no answer from 10.64.0.1";
    assert!(failed.reason.contains(expected), "{}", failed.reason);
    assert!(failed.hint.starts_with("allow TCP and UDP port"), "{}", failed.hint);
    assert_eq!(world.agents.memory_of("web-1").asked_to_apply, 0);
}

#[tokio::test]
async fn an_address_that_two_providers_give_is_reported() {
    let world = World::new().with_other(FakeCloud::new());
    let outcome = world.up(&cluster()).await;
    let failed = outcome.nodes.iter().find(|node| node.phase == Phase::Failed).unwrap();
    assert_eq!(failed.reason, "it has the same address as db-1 on another provider: 10.64.0.1");
}

/// As they were written before a cluster could have several providers.
const OLD_CLUSTER: &str = r#"{"name":"demo","revision":0,"provider":"fake","settings":"subnet: 10.77.0.0/16","owner_tag":"demo-1","file":"demo.yaml","reading":{"definitions":null,"image":null,"profiles":[],"name":null},"created_at":"1970-01-01T00:00:00Z","removing":false,"scaled":{},"leaving":[],"term":null}"#;
const OLD_INTENT: &str =
    r#"{"id":"t1","cluster":"demo","node":"web-1","action":"create","machine":null,"begun_at":"1970-01-01T00:00:00Z"}"#;

#[test]
fn records_of_earlier_versions_are_read_and_written_unchanged() {
    let record: ClusterRecord = serde_json::from_str(OLD_CLUSTER).unwrap();
    let provider = ProviderRecord { name: "fake", settings: Some("subnet: 10.77.0.0/16") };
    assert_eq!(record.providers().collect::<Vec<_>>(), [provider]);
    // Its file is read again with the provider that it had.
    assert_eq!(record.reading.provider.overriding(&record.provider).as_deref(), Some("fake"));
    assert_eq!(serde_json::to_string(&record).unwrap(), OLD_CLUSTER);
    let intent: Intent = serde_json::from_str(OLD_INTENT).unwrap();
    assert_eq!(serde_json::to_string(&intent).unwrap(), OLD_INTENT);
}
