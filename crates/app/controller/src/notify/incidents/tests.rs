//! Plays sequences of observations, and compares the messages.

use super::*;

/// Observes every 15 seconds.
#[derive(Default)]
struct Timeline {
    incidents: Incidents,
    at: Timestamp,
    conditions: Vec<Condition>,
    silent: BTreeMap<String, Timestamp>,
    is_changing: bool,
    watched_since: Timestamp,
}

impl Timeline {
    /// Takes words such as `node/web-1=failed`. The state `down` is `failed` without an answer, and `gone` removes.
    fn set(&mut self, words: &str) -> &mut Self {
        for (resource, state) in words.split(' ').map(|word| word.split_once('=').unwrap()) {
            let (kind, name) = resource.split_once('/').unwrap();
            self.conditions.retain(|known| known.resource() != resource);
            if state == "down" {
                self.silent.entry(name.to_owned()).or_insert(self.at);
            } else if kind == "node" && state == "healthy" {
                self.silent.remove(name);
            }
            if state != "gone" {
                let kind = serde_json::from_value(kind.into()).unwrap();
                let state = serde_json::from_value(state.replace("down", "failed").into()).unwrap();
                self.conditions.push(Condition { since: Some(self.at), ..Condition::new(kind, name, state, "") });
            }
        }
        self
    }

    /// The messages of this many observations.
    fn messages(&mut self, observations: usize) -> Vec<String> {
        let mut messages = Vec::new();
        for _ in 0..observations {
            let Self { at, is_changing, watched_since, .. } = *self;
            let seen = Seen { at, conditions: &self.conditions, silent: &self.silent, is_changing, watched_since };
            let changes = self.incidents.advance(seen);
            assert_eq!(self.incidents.advance(seen), []);
            let words = changes.iter().map(|change| {
                let EventBody::Health { condition, .. } = change else { panic!("{change:?}") };
                format!("{}={}", condition.resource(), condition.state.as_str())
            });
            messages.extend((!changes.is_empty()).then(|| words.collect::<Vec<_>>().join(" ")));
            self.at += SignedDuration::from_secs(15);
        }
        messages
    }
}

const NONE: [&str; 0] = [];
const LONG: usize = 100;
const HOUR: usize = 240;

#[test]
fn a_dead_host_with_its_clients_gives_one_message_and_one_at_its_end() {
    let mut timeline = Timeline::default();
    assert_eq!(timeline.set("node/web-1=failed").messages(1), NONE);
    timeline.set("node/nas-1=down network/gossip=unknown");
    assert_eq!(timeline.messages(4), ["node/nas-1=failed node/web-1=failed network/gossip=unknown"]);
    assert_eq!(timeline.set("disk/home@web-2=failed node/web-2=failed service/db=warning").messages(LONG), NONE);
    assert_eq!(timeline.set("node/web-2=healthy").messages(4), NONE);
    assert_eq!(timeline.set("node/web-2=failed volume/home@nas-1=unknown").messages(4), NONE);

    timeline.set("node/nas-1=healthy network/gossip=healthy volume/home@nas-1=healthy disk/home@web-2=gone");
    assert_eq!(timeline.messages(4), NONE);
    timeline.set("node/web-1=healthy node/web-2=healthy");
    assert_eq!(timeline.messages(4), ["node/nas-1=healthy service/db=warning"]);
    assert_eq!(timeline.set("service/db=healthy").messages(LONG), NONE);
    assert_eq!(timeline.messages(HOUR), NONE);
    assert_eq!(timeline.incidents, Incidents::default());
}

#[test]
fn other_failures_are_reported_while_a_host_is_dead() {
    let mut timeline = Timeline::default();
    assert_eq!(timeline.set("node/a-1=down").messages(2), ["node/a-1=failed"]);
    assert_eq!(timeline.set("node/b-1=failed").messages(2), NONE);
    assert_eq!(timeline.set("node/b-1=down").messages(2), ["node/b-1=failed"]);
    assert_eq!(timeline.set("disk/dev/md0@c-1=warning").messages(LONG), ["disk/dev/md0@c-1=warning"]);
    assert_eq!(timeline.set("disk/root@c-1=warning").messages(LONG), ["disk/root@c-1=warning"]);
    assert_eq!(timeline.set("disk/root@c-1=failed").messages(2), ["disk/root@c-1=failed"]);
    assert_eq!(timeline.set("node/c-1=failed").messages(2), NONE);
    assert_eq!(timeline.set("node/a-1=healthy").messages(2), ["node/a-1=healthy"]);
}

#[test]
fn an_effect_that_has_ended_hides_no_later_failure() {
    let mut timeline = Timeline::default();
    assert_eq!(timeline.set("node/a-1=down").messages(2), ["node/a-1=failed"]);
    assert_eq!(timeline.set("node/b-1=failed").messages(2), NONE);
    assert_eq!(timeline.set("node/b-1=healthy").messages(LONG), NONE);
    assert_eq!(timeline.set("node/b-1=failed").messages(2), ["node/b-1=failed"]);
}

#[test]
fn an_effect_that_outlasts_its_cause_is_a_failure_of_its_own() {
    let mut timeline = Timeline::default();
    assert_eq!(timeline.set("node/a-1=down").messages(2), ["node/a-1=failed"]);
    assert_eq!(timeline.set("service/db=failed").messages(2), NONE);
    assert_eq!(timeline.set("node/a-1=healthy").messages(LONG), ["node/a-1=healthy service/db=failed"]);
    assert_eq!(timeline.set("service/db=gone").messages(LONG), ["service/db=inactive"]);
}

#[test]
fn short_changes_planned_work_and_failing_targets_give_no_message() {
    let mut timeline = Timeline::default();
    assert_eq!(timeline.set("node/a-1=down").messages(1), NONE);
    assert_eq!(timeline.set("node/a-1=healthy file/notify.mail=warning").messages(LONG), NONE);
    timeline.is_changing = true;
    assert_eq!(timeline.set("network/gossip=unknown").messages(8), NONE);
    assert_eq!(timeline.messages(LONG), ["network/gossip=unknown"]);
    assert_eq!(timeline.set("network/gossip=healthy").messages(1), NONE);
    assert_eq!(timeline.set("network/gossip=unknown").messages(LONG), NONE);
}

#[test]
fn neither_a_silent_node_nor_a_pause_of_the_controller_repeats_a_message() {
    let mut timeline = Timeline::default();
    assert_eq!(timeline.set("host/a-1=warning").messages(2), ["host/a-1=warning"]);
    assert_eq!(timeline.set("node/a-1=down host/a-1=gone").messages(LONG), ["node/a-1=failed"]);
    timeline.watched_since = timeline.at;
    assert_eq!(timeline.set("node/b-1=failed").messages(4), NONE);
    timeline.set("node/a-1=healthy node/b-1=healthy host/a-1=warning");
    assert_eq!(timeline.messages(LONG), ["node/a-1=healthy"]);
}

#[test]
fn a_fault_that_comes_and_goes_gives_one_message() {
    let mut timeline = Timeline::default();
    assert_eq!(timeline.set("disk/root@a-1=warning").messages(2), ["disk/root@a-1=warning"]);
    for _ in 0..10 {
        assert_eq!(timeline.set("disk/root@a-1=healthy").messages(20), NONE);
        assert_eq!(timeline.set("disk/root@a-1=warning").messages(2), NONE);
    }
    assert_eq!(timeline.set("disk/root@a-1=healthy").messages(LONG), ["disk/root@a-1=healthy"]);
}

#[test]
fn a_fault_that_returns_after_its_reported_end_ends_after_an_hour_without_it() {
    let mut timeline = Timeline::default();
    assert_eq!(timeline.set("node/a-1=down").messages(2), ["node/a-1=failed"]);
    assert_eq!(timeline.set("node/a-1=healthy").messages(2), ["node/a-1=healthy"]);
    assert_eq!(timeline.set("node/a-1=down").messages(2), ["node/a-1=failed"]);
    for _ in 0..10 {
        assert_eq!(timeline.set("node/a-1=healthy").messages(LONG), NONE);
        assert_eq!(timeline.set("node/a-1=down").messages(2), NONE);
    }
    assert_eq!(timeline.set("node/a-1=healthy").messages(LONG), NONE);
    assert_eq!(timeline.set("node/b-1=failed").messages(2), ["node/b-1=failed"]);
    assert_eq!(timeline.messages(HOUR), ["node/a-1=healthy"]);
}

#[test]
fn lasting_faults_share_one_reminder_each_week() {
    let mut timeline = Timeline::default();
    let after_days = |timeline: &mut Timeline, days: i64| {
        timeline.at += SignedDuration::from_hours(24 * days);
        timeline.messages(2)
    };
    assert_eq!(timeline.set("backup/homes=warning").messages(2), ["backup/homes=warning"]);
    assert_eq!(after_days(&mut timeline, 3), NONE);
    assert_eq!(timeline.set("disk/root@a-1=warning").messages(2), ["disk/root@a-1=warning"]);
    assert_eq!(after_days(&mut timeline, 3), NONE);
    assert_eq!(after_days(&mut timeline, 1), ["backup/homes=warning disk/root@a-1=warning"]);
    assert_eq!(after_days(&mut timeline, 6), NONE);
    assert_eq!(timeline.set("backup/homes=healthy").messages(LONG), ["backup/homes=healthy"]);
    assert_eq!(after_days(&mut timeline, 1), ["disk/root@a-1=warning"]);
}
