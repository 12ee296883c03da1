//! Plays the answers of servers, and compares the attempts.

use muster_api::{Condition, EVENT_VERSION, EventBody, HealthState};
use muster_types::{ResourceKind, RunId};

use super::*;

#[derive(Clone, Copy)]
enum Answer {
    Accept,
    Defer,
    Refuse,
}

struct Post {
    outbox: Outbox,
    failures: BTreeMap<&'static str, Failures>,
    now: Instant,
}

const NONE: [i64; 0] = [];

fn recipients() -> Recipients<'static> {
    [("mail", vec!["ada", "bob"])].into()
}

fn at(second: i64) -> Timestamp {
    Timestamp::from_second(second).unwrap()
}

impl Post {
    /// Each message is known by its second.
    fn with(seconds: &[i64]) -> Self {
        let mut post = Self { outbox: Outbox::default(), failures: BTreeMap::new(), now: Instant::now() };
        for second in seconds {
            post.add(*second);
        }
        post
    }

    fn add(&mut self, second: i64) {
        let condition = Condition::new(ResourceKind::Node, "a-1", HealthState::Failed, "");
        let body = EventBody::Health { condition, previous: None };
        self.outbox
            .add(vec![Event { v: EVENT_VERSION, at: at(second), run: RunId::new("health"), body }], &recipients());
    }

    /// Makes all attempts that are due after this many minutes.
    fn attempts(&mut self, minutes: u64, recipient: &'static str, answer: Answer) -> Vec<i64> {
        self.now += Duration::from_mins(minutes);
        let mut tried = Vec::new();
        while let Some(message) = self.outbox.next("mail", recipient, self.failures.get(recipient), self.now).cloned() {
            tried.push(message.at().as_second());
            if let Answer::Accept = answer {
                self.outbox.accept("mail", recipient, &message);
                self.failures.remove(recipient);
            } else {
                let error = SendError { problem: String::new(), is_refused: matches!(answer, Answer::Refuse) };
                let failures = self.failures.entry(recipient).or_insert_with(|| Failures::new(self.now));
                failures.add(&message, error, self.now);
            }
        }
        self.outbox.tidy(&recipients());
        tried
    }
}

#[test]
fn a_deferred_recipient_gets_all_messages_in_order_and_delays_no_other() {
    let mut post = Post::with(&[1, 2]);
    assert_eq!(post.attempts(0, "ada", Answer::Defer), [1]);
    assert_eq!(post.attempts(0, "bob", Answer::Accept), [1, 2]);
    assert_eq!(post.attempts(0, "ada", Answer::Accept), NONE);
    assert!(!post.outbox.is_stuck(at(3600)));
    assert_eq!(post.attempts(1, "ada", Answer::Accept), [1, 2]);
    assert_eq!(post.attempts(0, "bob", Answer::Accept), NONE);
    assert_eq!(post.outbox, Outbox::default());
}

#[test]
fn a_refused_message_blocks_no_later_one_and_does_not_follow_it() {
    let mut post = Post::with(&[1]);
    assert_eq!(post.attempts(0, "ada", Answer::Refuse), [1]);
    post.add(2);
    assert_eq!(post.attempts(0, "ada", Answer::Accept), [2]);
    assert_eq!(post.attempts(60, "ada", Answer::Accept), NONE);
}

#[test]
fn a_wrong_password_is_tried_rarely_and_loses_nothing() {
    let mut post = Post::with(&[1, 2, 3]);
    assert_eq!(post.attempts(0, "ada", Answer::Refuse), [1, 2, 3]);
    assert_eq!(post.attempts(14, "ada", Answer::Refuse), NONE);
    assert_eq!(post.attempts(1, "ada", Answer::Refuse), [1]);
    assert!(!post.outbox.is_stuck(at(600)) && post.outbox.is_stuck(at(601)));
    assert_eq!(post.attempts(15, "ada", Answer::Accept), [1, 2, 3]);
    assert!(!post.outbox.is_stuck(at(3600)));
}

#[test]
fn the_outbox_of_version_0_5_is_read() {
    let mut stored = serde_json::to_value(Post::with(&[1]).outbox).unwrap();
    let message = stored["unsent"][0].as_object_mut().unwrap();
    message.remove("served").unwrap();
    let cause = message["events"][0]["condition"].clone();
    let incident =
        serde_json::json!({ "cause": cause, "is_down": true, "effects": {}, "ended_at": null, "is_quiet": false });
    let stored = serde_json::json!({ "incidents": [incident], "unsent": stored["unsent"] });

    let mut post = Post { outbox: serde_json::from_value(stored).unwrap(), ..Post::with(&[]) };
    assert_ne!(post.outbox.incidents, Incidents::default());
    assert_eq!(post.attempts(0, "bob", Answer::Accept), [1]);
}
