//! Tests failures: members that die, are cut off, or have the same name.

use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::json;

use crate::peer::{Kind, Ours, PAIRS, PATIENCE, Peer, Real, free_address, require_serf};
use crate::proxy::Proxy;

/// The profile with the fastest failure detection.
const PROFILE: &str = "local";
/// Queries are sent at the start, and answered within a second.
const DISCOVERY: Duration = Duration::from_secs(15);

async fn dies([kind, two]: [Kind; 2]) {
    let config = || json!({"profile": PROFILE});
    let mut one = Peer::start(kind, "one", config()).await;
    let two = Peer::start(two, "two", config()).await;
    let three = Peer::start(Real, "three", config()).await;
    two.join(&one).await;
    three.join(&one).await;
    two.sees("three", "alive").await;
    three.kill().await;
    one.logs(&["serf: EventMemberFailed: three 127.0.0.1"]).await;
    one.sees("three", "failed").await;
    two.sees("three", "failed").await;
    assert_eq!(two.serf("force-leave", &["three"]).await, "");
    one.sees("three", "left").await;
    two.sees("three", "left").await;
    let forget = || one.serf("force-leave", &["-prune", "three"]);
    assert_eq!(forget().await, "");
    assert!(one.forgets("three", PATIENCE).await, "one keeps the dead member");
    // The real agent may send such an order only to the dead member, or with a time that other members consider outdated.
    for _ in 0..5 {
        if kind == Ours || two.forgets("three", Duration::from_secs(5)).await {
            break;
        }
        assert_eq!(forget().await, "");
    }
    assert!(two.forgets("three", PATIENCE).await, "two keeps the dead member");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_dead_are_noticed_and_forgotten_on_demand() {
    require_serf();
    let [a, b, c] = PAIRS.map(dies);
    tokio::join!(a, b, c);
}

/// A member that stops for a while is declared failed, and returns, like one that was cut off.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_paused_member_returns() {
    require_serf();
    let config = || json!({"profile": PROFILE});
    let ours = Peer::start(Ours, "ours", config()).await;
    let real = Peer::start(Real, "real", config()).await;
    real.join(&ours).await;
    real.signal(Signal::SIGSTOP);
    ours.sees("real", "failed").await;
    real.signal(Signal::SIGCONT);
    ours.sees("real", "alive").await;
    real.sees("ours", "alive").await;
}

/// The reason for a suspicion is kept, and included in metrics.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failed_members_are_accounted_for() {
    require_serf();
    let config = || json!({"profile": PROFILE});
    let ours = Peer::start(Ours, "ours", json!({"profile": PROFILE, "metrics_addr": "127.0.0.1:0"})).await;
    let (real, doomed) = (Peer::start(Real, "real", config()).await, Peer::start(Ours, "doomed", config()).await);
    real.join(&ours).await;
    doomed.join(&ours).await;
    real.sees("doomed", "alive").await;
    doomed.kill().await;
    ours.sees("doomed", "failed").await;
    let reason = ours.handle().reason("doomed").expect("it is kept");
    assert!(reason.failed.is_some() && reason.failed > Some(reason.since), "{reason:?}");
    assert!(reason.evidence.is_some() || !reason.accusers.is_empty(), "{reason:?}");
    let figures = ours.handle().figures().await.expect("it runs");
    assert!(figures.contains("serf_members{status=\"failed\"} 1"), "{figures}");
    assert!(figures.contains("serf_detection_seconds_count 1"), "{figures}");
}

/// Two members that cannot reach each other for a while.
async fn is_cut_off([one, two]: [Kind; 2]) {
    let addresses = [free_address(), free_address()];
    let gate = Proxy::gate();
    let [front_one, front_two] =
        [Proxy::start(addresses[0], gate.clone()).await, Proxy::start(addresses[1], gate.clone()).await];
    let config =
        |proxy: &Proxy| json!({"profile": PROFILE, "advertise": proxy.address.to_string(), "reconnect_interval": "1s"});
    let one = Peer::start_at(one, "one", addresses[0], config(&front_one)).await;
    let two = Peer::start_at(two, "two", addresses[1], config(&front_two)).await;
    assert_eq!([one.address, two.address], addresses, "the proxies lead to them");
    let text = two.serf("join", &[&front_one.address.to_string()]).await;
    assert!(text.contains("Successfully joined"), "{text}");
    one.sees("two", "alive").await;
    gate.close();
    one.sees("two", "failed").await;
    two.sees("one", "failed").await;
    gate.open();
    one.sees("two", "alive").await;
    two.sees("one", "alive").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partition_heals() {
    require_serf();
    let [a, b, c] = PAIRS.map(is_cut_off);
    tokio::join!(a, b, c);
}

/// Two members know the first `twin`; the second one must stop.
async fn takes_a_name(knows: Kind, first: Kind, second: Kind) {
    let one = Peer::start(knows, "one", json!({})).await;
    let first = Peer::start(first, "twin", json!({})).await;
    first.join(&one).await;
    let mut second = Peer::start(second, "twin", json!({})).await;
    second.try_serf("join", &[&one.address.to_string()]).await;
    second.logs(&["minority in name conflict resolution, quitting"]).await;
    second.ends().await;
    assert!(one.sees("twin", "alive").await.contains(&first.address.to_string()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_with_a_duplicate_name_has_to_leave() {
    require_serf();
    tokio::join!(takes_a_name(Real, Real, Ours), takes_a_name(Ours, Real, Ours), takes_a_name(Ours, Ours, Real));
}

async fn waits_for_the_other([one, two]: [Kind; 2]) {
    let address = free_address();
    let early = json!({"retry_join": [address.to_string()], "retry_interval": "1s"});
    let mut one = Peer::start(one, "one", early).await;
    one.logs(&["retrying in 1s"]).await;
    let two = Peer::start_at(two, "two", address, json!({})).await;
    assert_eq!(two.address, address, "nobody else took it");
    two.sees("one", "alive").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn joins_are_tried_until_they_succeed() {
    require_serf();
    tokio::join!(waits_for_the_other([Ours, Real]), waits_for_the_other([Real, Ours]));
}

/// Needs multicast, which not every machine has.
async fn is_found([one, two]: [Kind; 2], cluster: &str) -> bool {
    let config = || json!({"discover": cluster});
    let first = Peer::start(one, "one", config()).await;
    let second = Peer::start(two, "two", config()).await;
    let alone = tokio::time::timeout(DISCOVERY, first.sees("two", "alive")).await.is_err();
    if !alone {
        second.sees("one", "alive").await;
    }
    !alone
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn others_are_found_by_multicast() {
    require_serf();
    let name = |pair: &str| format!("{pair}-{}", std::process::id());
    // If the real agents do not discover each other, this network has no multicast.
    if !is_found([Real, Real], &name("rr")).await {
        muster_testkit::skipped("the real agents do not find each other: no multicast here");
    }
    for (pair, kinds) in ["or", "ro", "oo"].iter().zip(PAIRS) {
        assert!(is_found(kinds, &name(pair)).await, "{kinds:?}");
    }
}
