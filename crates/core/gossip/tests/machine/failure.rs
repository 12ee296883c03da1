//! Tests of probes, suspicion, death, and refutation.

use std::time::Duration;

use muster_gossip::wire::message::{Ack, Alive, Dead, IndirectPing, Message, Nack, Ping, Suspect};
use muster_gossip::wire::stream::StreamMessage;
use muster_gossip::{Evidence, MemberEvent, PeerState, Status, Tuning, Warning};

use crate::lone::{Lone, address, alive, name};

const SECOND: Duration = Duration::from_secs(1);

fn suspect(node: &str, from: &str, incarnation: u32) -> Message {
    Message::Suspect(Suspect { from: from.to_owned(), incarnation, node: node.to_owned() })
}

fn dead(node: &str, from: &str, incarnation: u32) -> Message {
    Message::Dead(Dead { from: from.to_owned(), incarnation, node: node.to_owned() })
}

#[test]
fn a_ping_is_answered_to_the_source_that_it_names() {
    let mut lone = Lone::new(|_| {});
    let ping = |node: &str, source: Vec<u8>| {
        let (source_node, source_port) = ("x".to_owned(), 99);
        Message::Ping(Ping { node: node.to_owned(), sequence: 5, source_address: source, source_node, source_port })
    };
    lone.hear(2, &ping("own", vec![10, 0, 0, 9]));
    lone.hear(2, &ping("", vec![]));
    lone.hear(2, &ping("somebody", vec![]));
    let acks = lone.sent.iter().filter(|(_, message)| matches!(message, Message::Ack(ack) if ack.sequence == 5));
    assert_eq!(acks.map(|(to, _)| to.to_string()).collect::<Vec<_>>(), ["10.0.0.9:99", "10.0.0.2:7946"]);
    assert_eq!(lone.warnings, [Warning::ForeignPing { from: address(2), name: "somebody".to_owned() }]);
}

#[test]
fn an_answered_probe_only_updates_the_coordinates() {
    let mut lone = Lone::with_others(1, |_| {});
    assert!(lone.run_until(2 * SECOND, |lone| lone.ping().is_some()));
    let (_, sequence) = lone.ping().expect("it pings");
    let payload = {
        let mut other = Lone::new(|_| {});
        other.hear(3, &Message::Ping(Ping { node: "own".to_owned(), sequence: 1, ..Ping::default() }));
        let Some((_, Message::Ack(ack))) = other.sent.first().cloned() else { panic!("it answers") };
        ack.payload
    };
    lone.now += Duration::from_millis(30);
    lone.hear(2, &Message::Ack(Ack { payload, sequence }));
    lone.run_for(Duration::from_millis(900));
    assert!(lone.connects.is_empty());
    let (own, other) = (lone.gossip.coordinate("own"), lone.gossip.coordinate("node-2"));
    let distance = own.expect("it is here").distance(other.expect("it was told"));
    assert!(distance > Duration::from_millis(1) && distance < Duration::from_millis(60), "{distance:?}");
}

/// Runs until other members are asked.
fn unanswered(tuning: Tuning) -> (Lone, u32, String) {
    let mut lone = Lone::with_others(5, |config| config.tuning = tuning);
    assert!(lone.run_until(2 * SECOND, |lone| lone.ping().is_some()));
    let (to, sequence) = lone.ping().expect("it pings");
    lone.run_for(Duration::from_millis(501));
    let asked = lone.sent.iter().filter(|(_, message)| matches!(message, Message::IndirectPing(ping) if ping.nack));
    assert_eq!(asked.count(), 3);
    let (_, connected, StreamMessage::Ping(ping)) = &lone.connects[0] else { panic!("it pings by a stream") };
    assert_eq!((connected, ping.sequence), (&to, sequence));
    let name = ping.node.clone();
    (lone, sequence, name)
}

#[test]
fn a_probe_fails_as_soon_as_no_indirect_ping_can_succeed() {
    let (mut lone, sequence, target) = unanswered(Tuning::ours());
    for helper in 0..3 {
        assert_eq!(lone.gossip.peer(&target).map(|peer| peer.state), Some(PeerState::Alive));
        lone.hear(helper, &Message::Nack(Nack { sequence }));
    }
    let (stream, ..) = lone.connects[0];
    lone.act(|gossip, now| gossip.stream_ended(now, stream, Some("connection refused")));
    assert_eq!(lone.gossip.peer(&target).map(|peer| peer.state), Some(PeerState::Suspect));
    let evidence = Evidence { helpers: 3, without_answer: 3, stream: Some("connection refused".to_owned()) };
    assert!(lone.warnings.contains(&Warning::Suspected { name: target, evidence }));
    assert_eq!(lone.gossip.stats().health_score, 0, "all helpers answered, so it is not us");
}

#[test]
fn silent_helpers_raise_this_member_s_health_score() {
    let (mut lone, _, target) = unanswered(Tuning::serf());
    lone.run_for(Duration::from_millis(600));
    assert_eq!(lone.gossip.peer(&target).map(|peer| peer.state), Some(PeerState::Suspect));
    assert_eq!(lone.gossip.stats().health_score, 3);
}

#[test]
fn a_member_that_answers_only_on_streams_is_alive_with_a_warning() {
    let (mut lone, sequence, target) = unanswered(Tuning::ours());
    let (stream, ..) = lone.connects[0];
    lone.receive(stream, &StreamMessage::Ack(Ack { payload: Vec::new(), sequence }));
    assert!(lone.warnings.contains(&Warning::StreamOnly { name: target.clone() }));
    let peer = |lone: &Lone| lone.gossip.peer(&target).map(|peer| (peer.state, peer.stream_only)).expect("it is known");
    assert_eq!(peer(&lone), (PeerState::Alive, Some(lone.now)));
    // Until it answers a packet again.
    while peer(&lone).1.is_some() {
        lone.clear();
        assert!(lone.run_until(2 * SECOND, |lone| lone.ping().is_some()));
        let (_, sequence) = lone.ping().expect("it pings");
        lone.hear(2, &Message::Ack(Ack { payload: Vec::new(), sequence }));
    }
}

#[test]
fn a_refusal_of_packets_asks_others_at_once() {
    let mut lone = Lone::with_others(5, |_| {});
    assert!(lone.run_until(2 * SECOND, |lone| lone.ping().is_some()));
    let (to, _) = lone.ping().expect("it pings");
    lone.act(|gossip, now| gossip.refused(now, to));
    assert_eq!(lone.connects.len(), 1);
}

#[test]
fn a_refused_ping_is_reported_to_its_requester_at_once() {
    let mut lone = Lone::with_others(3, |_| {});
    let request = IndirectPing {
        nack: true,
        node: "node-3".to_owned(),
        port: 7946,
        sequence: 77,
        target: vec![10, 0, 0, 3],
        ..IndirectPing::default()
    };
    lone.hear(2, &Message::IndirectPing(request));
    lone.act(|gossip, now| gossip.refused(now, address(4)));
    let nack = (address(2), Message::Nack(Nack { sequence: 77 }));
    assert!(!lone.sent.contains(&nack));
    lone.act(|gossip, now| gossip.refused(now, address(3)));
    assert!(lone.sent.contains(&nack));
}

#[test]
fn confirmations_shorten_the_suspicion() {
    // With ten members a suspicion lasts 24 s, with two confirmations 4 s. This member's own probe counts as one.
    for (confirmations, least, most) in [(0, 10, 25), (2, 3, 5)] {
        let mut lone = Lone::with_others(9, |_| {});
        lone.hear(3, &suspect("node-2", "node-3", 1));
        for number in 0..confirmations {
            lone.hear(4, &suspect("node-2", &name(4 + number), 1));
            lone.hear(4, &suspect("node-2", &name(4 + number), 1));
        }
        let begin = lone.now;
        let failed = |lone: &Lone| lone.member_events().contains(&(MemberEvent::Failed, "node-2".to_owned()));
        assert!(lone.run_until(60 * SECOND, failed));
        let took = lone.now.saturating_sub(begin);
        assert!(took > least * SECOND && took < most * SECOND, "{confirmations}: {took:?}");
        assert_eq!(lone.status("node-2"), Some(Status::Failed));
        let reported =
            lone.sent.iter().any(|(_, message)| matches!(message, Message::Dead(dead) if dead.node == "node-2"));
        assert!(
            reported || lone.run_until(SECOND, |lone| lone.sent.iter().any(|(_, m)| matches!(m, Message::Dead(_))))
        );
    }
}

#[test]
fn a_member_that_refutes_is_alive_again() {
    let mut lone = Lone::with_others(9, |_| {});
    lone.hear(3, &suspect("node-2", "node-3", 1));
    assert_eq!(lone.gossip.peer("node-2").map(|peer| peer.accusers().collect::<Vec<_>>()), Some(vec!["node-3"]));
    lone.hear(3, &Message::Alive(alive(2, 1)));
    assert_eq!(lone.gossip.peer("node-2").map(|peer| peer.state), Some(PeerState::Suspect), "nothing new");
    lone.hear(3, &Message::Alive(alive(2, 2)));
    assert_eq!(lone.gossip.peer("node-2").map(|peer| peer.state), Some(PeerState::Alive));
    lone.hear(3, &suspect("node-2", "node-3", 1));
    assert_eq!(lone.gossip.peer("node-2").map(|peer| peer.state), Some(PeerState::Alive), "an old accusation");
}

fn own_incarnations(lone: &Lone) -> Vec<u32> {
    let own = |message: &Message| match message {
        Message::Alive(alive) if alive.node == "own" => Some(alive.incarnation),
        _ => None,
    };
    lone.sent.iter().filter_map(|(_, message)| own(message)).collect()
}

#[test]
fn this_member_refutes_its_death() {
    let mut lone = Lone::with_others(3, |_| {});
    lone.hear(2, &suspect("own", "node-2", 7));
    lone.run_for(SECOND);
    assert!(own_incarnations(&lone).contains(&8), "{:?}", own_incarnations(&lone));
    lone.hear(2, &dead("own", "node-2", 8));
    lone.run_for(SECOND);
    assert!(own_incarnations(&lone).contains(&9));
    assert_eq!(lone.status("own"), Some(Status::Alive));
    assert_eq!(lone.gossip.stats().health_score, 2);
}

/// A restarted machine begins with incarnation one, while others remember a higher one.
#[test]
fn an_old_record_of_this_member_is_overruled() {
    let mut lone = Lone::with_others(3, |_| {});
    let mut old = alive(1, 5);
    old.node = "own".to_owned();
    lone.hear(2, &Message::Alive(old));
    lone.run_for(SECOND);
    assert!(own_incarnations(&lone).contains(&6));
}

#[test]
fn pings_for_others_are_forwarded_both_ways() {
    let mut lone = Lone::with_others(2, |_| {});
    let request = |sequence| {
        Message::IndirectPing(IndirectPing {
            nack: true,
            node: "node-3".to_owned(),
            port: 7946,
            sequence,
            target: vec![10, 0, 0, 3],
            ..IndirectPing::default()
        })
    };
    lone.hear(2, &request(70));
    let (to, sequence) = lone.ping().expect("it pings for the other");
    assert_eq!(to, address(3));
    lone.hear(3, &Message::Ack(Ack { payload: vec![1], sequence }));
    assert!(lone.sent.contains(&(address(2), Message::Ack(Ack { payload: Vec::new(), sequence: 70 }))));

    lone.clear();
    lone.hear(2, &request(71));
    lone.run_for(Duration::from_millis(501));
    assert!(lone.sent.contains(&(address(2), Message::Nack(Nack { sequence: 71 }))));
}

#[test]
fn only_names_of_members_that_left_may_be_taken() {
    let mut lone = Lone::with_others(3, |_| {});
    lone.hear(2, &dead("node-2", "node-2", 1));
    lone.hear(3, &dead("node-3", "node-4", 1));
    for number in [2, 3] {
        let mut moved = alive(number, 2);
        moved.address = vec![10, 0, 1, number];
        lone.hear(4, &Message::Alive(moved));
    }
    assert_eq!(lone.gossip.peer("node-2").map(|peer| peer.address.to_string()), Some("10.0.1.2:7946".to_owned()));
    assert_eq!(lone.gossip.peer("node-3").map(|peer| peer.address.to_string()), Some("10.0.0.3:7946".to_owned()));
    assert!(lone.warnings.iter().any(|warning| matches!(warning, Warning::Conflict { name, .. } if name == "node-3")));
}

#[test]
fn with_an_owner_a_name_belongs_to_the_newest_machine() {
    let mut lone = Lone::with_others(3, |config| config.born = Some(1000));
    let moved = |number, incarnation| {
        let mut moved = alive(number, incarnation);
        moved.address = vec![10, 0, 1, number];
        Message::Alive(moved)
    };
    let address = |lone: &Lone, name: &str| lone.gossip.peer(name).map(|peer| peer.address.to_string());
    // No message said that the previous machine is gone; later its death is reported, and at last that it was alive.
    lone.hear(4, &moved(2, 2000));
    lone.hear(3, &dead("node-2", "node-2", 1));
    lone.hear(4, &Message::Alive(alive(2, 1)));
    assert_eq!(lone.status("node-2"), Some(Status::Alive));
    assert_eq!(address(&lone, "node-2").as_deref(), Some("10.0.1.2:7946"));
    assert!(lone.member_events().contains(&(MemberEvent::Update, "node-2".to_owned())));
    // A failed member returns as it was, not under a new address.
    lone.hear(4, &dead("node-3", "node-4", 5));
    lone.hear(4, &moved(3, 4));
    assert_eq!(lone.status("node-3"), Some(Status::Failed));
    // Messages about this member's own past do not refer to another machine.
    let own = |incarnation| Message::Alive(Alive { node: "own".to_owned(), ..alive(9, incarnation) });
    lone.clear();
    lone.hear(4, &own(999));
    assert_eq!(lone.warnings, []);
    lone.hear(4, &own(2000));
    assert!(matches!(&lone.warnings[..], [Warning::Conflict { name, .. }] if name == "own"), "{:?}", lone.warnings);
}

#[test]
fn the_dead_are_forgotten_by_memberlist_and_remembered_by_serf() {
    let mut lone = Lone::with_others(3, |_| {});
    lone.hear(3, &dead("node-2", "node-3", 1));
    assert!(lone.run_until(120 * SECOND, |lone| lone.gossip.peer("node-2").is_none()));
    assert!(lone.now > 30 * SECOND);
    assert_eq!(lone.status("node-2"), Some(Status::Failed));
    lone.run_for(Duration::from_hours(25));
    assert_eq!(lone.status("node-2"), None);
    assert!(lone.member_events().contains(&(MemberEvent::Reap, "node-2".to_owned())));
}
