//! Tests `up`: creating, changing and verifying clusters.

use muster_api::EventBody;
use muster_engine::Exit;
use muster_plan::{Policy, Verb};
use muster_provider::MachineState;
use muster_provider::fake::Operation;
use muster_types::Phase;
use tokio_util::sync::CancellationToken;

use crate::support::{Mortality, Process, TestDesiredState, TestGroup, Wants, World, name};

fn two_groups() -> TestDesiredState {
    let db = TestGroup::new("db", 1);
    let web = TestGroup { needs: vec!["db"], wants: Wants::Everybody, ..TestGroup::new("web", 3) };
    TestDesiredState::new(vec![db, web])
}

#[tokio::test]
async fn a_file_becomes_verified_nodes() {
    let (world, desired_state) = (World::new(), two_groups());
    let mut process = world.process();
    let outcome = process.up(&desired_state).await.unwrap();
    assert_eq!(outcome.exit, Exit::Done, "{outcome:?}");
    assert_eq!((outcome.ready(), outcome.total()), (4, 4));
    let reported = process.reported();
    let journey = [
        Phase::Planned,
        Phase::Creating,
        Phase::Booting,
        Phase::Joining,
        Phase::Configuring,
        Phase::Checking,
        Phase::Ready,
    ];
    assert_eq!(Process::phases(&reported, &name("web-2")), journey);
    assert!(matches!(reported.first(), Some(EventBody::RunStarted { .. })), "{:?}", reported.first());
    assert!(matches!(reported.last(), Some(EventBody::RunFinished { exit: 0, ready: 4, total: 4, .. })));
    let waits = |body: &EventBody| matches!(body, EventBody::Phase { node, waiting_for, .. } if *node == name("web-1") && waiting_for == "group db");
    assert!(reported.iter().any(waits), "web says what it waits for");
    world.assert_true_to(&desired_state).await;
    let motd = world.agents.memory_of("web-1").document;
    for machine in world.cloud.machines() {
        assert!(motd.contains(&format!("{}={}", machine.name, machine.addresses[0])), "{motd}");
    }
}

#[tokio::test]
async fn the_second_time_there_is_nothing_to_do() {
    let (world, desired_state) = (World::new(), two_groups());
    world.up(&desired_state).await;
    let asked = world.agents.memory_of("web-1").asked_to_apply;
    let outcome = world.up(&desired_state).await;
    assert_eq!(outcome.exit, Exit::Done);
    assert!(outcome.nodes.iter().all(|node| node.verb == Verb::Keep));
    assert_eq!(world.agents.memory_of("web-1").asked_to_apply, asked, "nothing is pushed");
    assert_eq!(world.cloud.calls_of(Operation::Create).len(), 4);
}

#[tokio::test]
async fn a_change_touches_only_the_nodes_it_concerns() {
    let (world, desired_state) = (World::new(), two_groups());
    world.up(&desired_state).await;
    let changed = desired_state.with(|groups| groups[0].motd = "good day");
    let plan = world.plan(&changed).await;
    assert_eq!((plan.summary().configure, plan.summary().keep), (1, 3), "{plan}");
    let outcome = world.up(&changed).await;
    assert_eq!(outcome.exit, Exit::Done);
    assert_eq!(world.agents.memory_of("db-1").applied.len(), 2);
    assert_eq!(world.agents.memory_of("web-1").applied.len(), 1);
    world.assert_true_to(&changed).await;
}

#[tokio::test]
async fn the_plan_for_one_edit_of_200_equal_nodes_has_at_most_ten_lines() {
    let (world, desired_state) = (World::new(), TestDesiredState::new(vec![TestGroup::new("web", 200)]));
    assert_eq!(world.up(&desired_state).await.exit, Exit::Done);
    let plan = world.plan(&desired_state.with(|groups| groups[0].motd = "good day")).await;

    let text = plan.to_string();
    assert!(text.lines().count() <= 10, "{text}");
    assert!(text.contains("web-[1-200]  configure: its configuration changed (changes /etc/motd)"), "{text}");
    assert_eq!(plan.actions().iter().filter(|action| action.steps == ["write_files[/etc/motd]"]).count(), 200);
}

#[tokio::test]
async fn a_changed_command_and_a_changed_machine_mean_replacement() {
    let (world, desired_state) = (World::new(), two_groups());
    world.up(&desired_state).await;
    let command = desired_state.with(|groups| groups[0].command = "false || true");
    let plan = world.plan(&command).await;
    assert_eq!(plan.summary().replace, 1, "{plan}");
    // The others refer to its address, which will change.
    assert_eq!(plan.summary().configure, 3, "{plan}");
    assert_eq!(world.up(&command).await.exit, Exit::Done);
    world.assert_true_to(&command).await;
    assert_eq!(world.cloud.made().len(), 5);
    let larger = command.with(|groups| groups[0].machine = "large");
    assert_eq!(world.up(&larger).await.exit, Exit::Done);
    world.assert_true_to(&larger).await;
    assert_eq!(world.cloud.made().len(), 6);
}

#[tokio::test]
async fn scaling_up_and_down_moves_only_what_has_to_move() {
    let (world, desired_state) = (World::new(), two_groups());
    world.up(&desired_state).await;
    let more = desired_state.with(|groups| groups[1].count = 5);
    assert_eq!(world.up(&more).await.total(), 6);
    world.assert_true_to(&more).await;
    let fewer = desired_state.with(|groups| groups[1].count = 1);
    let outcome = world.up(&fewer).await;
    assert_eq!(outcome.exit, Exit::Done, "{outcome:?}");
    assert_eq!(outcome.removed.len(), 4);
    world.assert_true_to(&fewer).await;
    let survivors: Vec<String> = world.cloud.machines().iter().map(|machine| machine.id.to_string()).collect();
    assert!(survivors.contains(&"fake-1".to_owned()), "db-1 was never touched: {survivors:?}");
}

#[tokio::test]
async fn what_is_stopped_paused_or_gone_comes_back() {
    let (world, desired_state) = (World::new(), TestDesiredState::new(vec![TestGroup::new("web", 4)]));
    world.up(&desired_state).await;
    let machine = |node: &str| world.cloud.machines().into_iter().find(|found| found.name.as_str() == node).unwrap();
    let provider = world.cloud.provider();
    muster_provider::PowerOff::stop(&provider, &machine("web-1").id).await.unwrap();
    muster_provider::Faults::pause(&provider, &machine("web-2").id).await.unwrap();
    world.cloud.crash(&machine("web-3").id, MachineState::Failed, "out of memory");
    world.cloud.vanish(&machine("web-4").id);
    let plan = world.plan(&desired_state).await;
    assert_eq!((plan.summary().start, plan.summary().create), (3, 1), "{plan}");
    assert_eq!(world.up(&desired_state).await.exit, Exit::Done);
    world.assert_true_to(&desired_state).await;
}

#[tokio::test]
async fn a_node_that_is_asked_for_is_replaced() {
    let (world, desired_state) = (World::new(), TestDesiredState::new(vec![TestGroup::new("web", 2)]));
    world.up(&desired_state).await;
    let policy = Policy { replace: [name("web-2")].into(), ..Policy::default() };
    let process = world.process_with(&Mortality::default(), |config| config.policy = policy);
    assert_eq!(process.up(&desired_state).await.unwrap().exit, Exit::Done);
    world.assert_true_to(&desired_state).await;
    assert_eq!(world.cloud.made().len(), 3);
}

#[tokio::test]
async fn a_plan_that_would_now_destroy_more_is_not_executed() {
    let (world, desired_state) = (World::new(), TestDesiredState::new(vec![TestGroup::new("web", 2)]));
    world.up(&desired_state).await;
    let fewer = desired_state.with(|groups| groups[0].count = 1);
    // Approved without the lease; meanwhile another process adds a node.
    let early = world.process();
    let approved = early.engine.plan(&fewer).await.unwrap();
    world.up(&desired_state.with(|groups| groups[0].count = 3)).await;
    let error = early.engine.up(&fewer, approved, CancellationToken::new()).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "the cluster has changed since the plan was approved; a new plan would also remove web-3"
    );
    assert_eq!(world.cloud.machines().len(), 3);
}

#[tokio::test]
async fn an_interrupted_run_accounts_for_every_node_and_is_taken_up() {
    let (world, desired_state) = (World::new(), two_groups());
    let gate = muster_provider::fake::Gate::new();
    world.cloud.inject_for(&name("db-1"), Operation::Create, muster_provider::fake::Fault::Hold(gate.clone()), 1);
    let process = world.process();
    let plan = process.engine.plan(&desired_state).await.unwrap();
    let token = CancellationToken::new();
    let run = process.engine.up(&desired_state, plan, token.clone());
    let interrupt = async {
        gate.arrived(1).await;
        token.cancel();
    };
    let (outcome, ()) = tokio::join!(run, interrupt);
    let outcome = outcome.unwrap();
    assert_eq!((outcome.exit, outcome.total()), (Exit::Interrupted, 4));
    assert_eq!(outcome.nodes[0].phase, Phase::Creating);
    gate.open();
    assert_eq!(world.up(&desired_state).await.exit, Exit::Done);
    world.assert_true_to(&desired_state).await;
    assert_eq!(world.cloud.made().len(), 4);
}
