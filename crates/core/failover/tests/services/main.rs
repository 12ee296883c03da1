//! Runs the state machine of the agents in simulated clusters.

mod faults;
mod partial;
mod stops;
mod world;

use muster_failover::Move;

use faults::Operator;
use world::{World, name};

/// Three voters with one running service.
fn cluster(seed: u64, nodes: usize) -> World {
    let mut world = World::new(seed, nodes, 3);
    world.define("a");
    settle(&mut world);
    assert_eq!(world.running("a").len(), 1);
    world
}

fn settle(world: &mut World) {
    world.publish();
    world.run(1500);
}

#[test]
fn faults_never_cause_two_instances_and_leave_exactly_one() {
    let seeds = muster_testkit::count(60, 3000);
    let mut starts = 0;
    // The last one has full disks when the repair begins.
    for seed in (0..seeds).chain([4199]) {
        let result = std::panic::catch_unwind(|| faults::run(seed));
        starts += result.unwrap_or_else(|_| panic!("repeat it with faults::run({seed})"));
    }
    assert!(starts as u64 > 4 * seeds, "the faults must move services, but there were only {starts} starts");
    muster_testkit::figure("simulated-runs", seeds);
    muster_testkit::figure("simulated-starts", starts);
}

#[test]
fn failover_takes_no_longer_than_is_printed_also_if_the_leader_fails() {
    for seed in 0..30 {
        let mut world = cluster(seed, 3);
        world.define("a").moved = Some(Move { to: name(usize::from(seed % 2 == 0)), serial: world.catalog.serial + 1 });
        settle(&mut world);
        world.run(seed * 17);
        let (node, failed_at) = (world.running("a")[0], world.now);
        world.power_off(node);
        world.run(4000);
        let took = world.starts.last().unwrap().0.checked_sub(failed_at);
        assert!(took.is_some_and(|took| took <= world.catalog.voters.failover_ms().0), "seed {seed}: {took:?}");
    }
}

#[test]
fn a_crash_is_restarted_in_place_with_growing_delays_and_then_moved() {
    let mut world = cluster(1, 3);
    let (node, crashed_at) = (world.running("a")[0], world.now);
    world.broken.insert((node, "a".to_owned()));
    world.crash(node, "a");
    world.run(3000);
    let starts: Vec<_> = world.starts[1..].iter().map(|(at, _, on)| ((at - crashed_at) / 250, *on == node)).collect();
    assert_eq!(starts, [(0, true), (1, true), (3, true), (3, false)]);
}

#[test]
fn services_keep_running_while_voters_restart_or_are_replaced() {
    let mut world = cluster(2, 6);
    let node = world.running("a")[0];
    for voter in (0..3).filter(|voter| *voter != node) {
        world.kill_agent(voter);
        world.boot(voter);
    }
    world.run(8000);
    Operator::new(vec![3, 4, 5]).finish(&mut world);
    for voter in (0..3).filter(|voter| *voter != node) {
        world.power_off(voter);
    }
    world.run(8000);
    assert_eq!((world.running("a"), world.starts.len()), (vec![node], 1));
    world.power_off(node);
    world.run(3000);
    assert_eq!(world.running("a").len(), 1);
}

#[test]
fn without_a_majority_nothing_runs_until_new_voters_are_appointed() {
    let mut world = cluster(3, 3);
    world.lose_disk(1);
    world.lose_disk(2);
    settle(&mut world);
    world.run(10_000);
    assert_eq!(world.running("a").len(), 0);
    Operator::new(vec![0, 1, 2]).finish(&mut world);
    world.run(1500);
    assert_eq!(world.running("a").len(), 1);
}

#[test]
fn a_node_that_stalls_asks_for_longer_leases() {
    let mut world = cluster(4, 3);
    let node = world.running("a")[0];
    for stall in [600, 3000, 4000] {
        world.nodes[node].stalled_until = world.now + stall;
        world.run(stall + 1000);
    }
    assert_eq!(world.starts.len(), 1);
}

#[test]
fn voters_whose_writes_take_longer_than_an_election_timeout_still_agree() {
    for seed in 0..5 {
        let mut world = World::new(seed, 3, 3);
        world.disk_ms = 1500..2500;
        world.define("a");
        world.publish();
        world.run(60_000);
        assert_eq!((world.running("a").len(), world.starts.len()), (1, 1), "seed {seed}");
    }
}

#[test]
fn a_paused_node_whose_clock_stood_still_stops_at_the_first_reply() {
    let mut world = cluster(5, 3);
    let (node, until) = (world.running("a")[0], world.now + 5000);
    let found = world.node(node);
    (found.frozen_until, found.clock_stopped_until, found.unaware_until) = (until, until, until);
    world.run(4999);
    assert_eq!(world.running("a").len(), 2);
    world.run(320);
    assert_eq!(world.running("a").len(), 1);
}

#[test]
fn order_and_colocation_hold_through_a_drain() {
    let mut world = World::new(6, 3, 3);
    world.define("db");
    world.define("app").definition.rules.after = vec!["db".to_owned()];
    world.define("agent").definition.rules.with = Some("db".to_owned());
    world.define("agent").allowed.remove("n0");
    settle(&mut world);
    let start_of = |service: &str| world.starts.iter().find(|(_, name, _)| name == service).unwrap().0;
    assert!(start_of("db") + 10 <= start_of("app"));
    assert_eq!((world.running("db"), world.running("agent"), world.running("app")), (vec![1], vec![1], vec![0]));
    world.catalog.nodes.get_mut("n1").unwrap().drained = true;
    world.publish();
    world.run(100);
    assert_eq!((world.running("db"), world.running("agent")), (vec![2], vec![2]));
    world.define("db").stopped = true;
    settle(&mut world);
    assert_eq!(world.nodes[0].member.as_ref().unwrap().table().unassigned["agent"], "db was stopped");
}

#[test]
fn the_higher_priority_gets_the_last_node() {
    let mut world = World::new(7, 3, 3);
    for (service, priority) in [("high", 1), ("low", 0)] {
        let found = world.define(service);
        found.allowed.remove("n0");
        found.definition.rules.priority = priority;
    }
    world.define("low").definition.rules.apart = vec!["high".to_owned()];
    settle(&mut world);
    assert_eq!((world.running("high"), world.running("low")), (vec![1], vec![2]));
    world.power_off(1);
    world.run(3000);
    assert_eq!((world.running("high"), world.running("low")), (vec![2], vec![]));
    let obstacles = world.nodes[0].member.as_ref().unwrap().status(Some("low"), 0).obstacles;
    assert_eq!(obstacles["n2"].as_deref(), Some("runs high, from which it must be apart"));
}

#[test]
fn a_service_goes_where_there_is_enough_memory_and_stays_when_it_has_used_it() {
    let mut world = World::new(8, 3, 3);
    world.set_free_memory(2, 3 << 20);
    for service in ["a", "b"] {
        world.define(service).definition.rules.memory_bytes = 2 << 20;
    }
    world.publish();
    while world.starts.is_empty() {
        world.run(1);
    }
    world.set_free_memory(2, 1 << 20);
    world.run(1000);
    assert_eq!((world.running("a"), world.running("b")), (vec![2], vec![]));
}

#[test]
fn voters_cannot_start_a_service_where_the_catalog_of_the_node_forbids_it() {
    let mut world = World::new(9, 4, 3);
    world.define("a").allowed = [name(3)].into();
    world.catalog.serial += 1;
    for voter in 0..3 {
        world.give_catalog(voter);
    }
    // The same serial with another content stands for voters that do not follow the catalog.
    world.define("a").allowed = [name(0)].into();
    world.give_catalog(3);
    world.run(3000);
    assert_eq!(world.nodes[3].member.as_ref().unwrap().table().assigned["a"].node, "n3");
    assert!(world.starts.is_empty());
}

fn pair(seed: u64) -> World {
    let mut world = World::new(seed, 2, 2);
    world.define("a");
    settle(&mut world);
    assert_eq!(world.running("a"), [0]);
    world
}

#[test]
fn each_node_of_a_pair_takes_over_from_the_other_and_never_runs_beside_it() {
    for seed in 0..20 {
        let mut world = pair(seed);
        for node in [0, 1, 0] {
            world.run(seed * 13);
            world.power_off(node);
            world.run(world.catalog.voters.failover_ms().0);
            assert_eq!(world.running("a"), [1 - node], "seed {seed}");
            world.boot(node);
            world.run(3000);
        }
        world.define("a").moved = Some(Move { to: name(0), serial: world.catalog.serial + 1 });
        settle(&mut world);
        // The node that was frozen must not conclude that the other one has failed.
        world.node(1).frozen_until = world.now + 5000;
        world.run(9000);
        assert_eq!((world.running("a"), world.starts.len()), (vec![0], 5), "seed {seed}");
    }
}

#[test]
fn after_a_partition_a_pair_keeps_the_instance_with_the_higher_token() {
    let mut world = pair(1);
    (world.cut, world.may_run_twice) = ([(0, 1), (1, 0)].into(), true);
    world.run(3000);
    assert_eq!(world.running("a"), [0, 1]);
    // The first node makes more tables meanwhile.
    for service in ["b", "c", "d"] {
        world.define(service);
        world.catalog.serial += 1;
        world.give_catalog(0);
        world.run(500);
    }
    world.cut.clear();
    world.run(1000);
    assert_eq!((world.running("a"), world.running("b")), (vec![1], vec![0]));
}

#[test]
fn faults_leave_exactly_one_instance_in_a_pair() {
    for seed in 0..muster_testkit::count(30, 1000) {
        let result = std::panic::catch_unwind(|| faults::run_with(seed, 2, 2));
        result.unwrap_or_else(|_| panic!("repeat it with faults::run_with({seed}, 2, 2)"));
    }
}
