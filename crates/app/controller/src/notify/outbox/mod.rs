//! Keeps the messages that some recipient lacks, and decides which one each recipient gets next. Pure.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use muster_api::Event;
use muster_stdx::Backoff;
use muster_types::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

use super::incidents::Incidents;
use super::notification::EVENTS_MAX;
use super::target::SendError;

const RETRY_FIRST: Duration = Duration::from_secs(5);
const RETRY_LONGEST: Duration = Duration::from_mins(1);
/// Servers lock an account whose wrong password is tried more often.
const RETRY_OF_REFUSED: Duration = Duration::from_mins(15);
/// Greylisting usually ends within this time.
const OVERDUE: SignedDuration = SignedDuration::from_mins(10);
/// Beyond this, the oldest messages are dropped.
const UNSENT_MAX: usize = 100;

/// The recipients of each target, by its name.
pub(crate) type Recipients<'a> = BTreeMap<&'a str, Vec<&'a str>>;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Outbox {
    #[serde(flatten)]
    pub(crate) incidents: Incidents,
    /// The oldest first.
    unsent: Vec<Message>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Message {
    pub(crate) events: Vec<Event>,
    pub(crate) omitted: usize,
    /// The names of those with a recipient that lacks it.
    targets: BTreeSet<String>,
    /// The targets and recipients that have accepted this message or a later one.
    #[serde(default)]
    served: BTreeSet<(String, String)>,
}

/// The failed attempts for one recipient, since its last successful one.
pub(crate) struct Failures {
    pub(crate) problem: String,
    backoff: Backoff,
    deferred_until: Instant,
    /// The times of the refused messages. Later messages pass them.
    refused: BTreeSet<Timestamp>,
    /// Then the oldest message is tried again.
    refused_until: Instant,
}

impl Outbox {
    /// Adds a message unless there are no events.
    pub(crate) fn add(&mut self, mut events: Vec<Event>, recipients: &Recipients<'_>) {
        if events.is_empty() {
            return;
        }
        let omitted = events.len().saturating_sub(EVENTS_MAX);
        events.truncate(EVENTS_MAX);
        let targets = recipients.keys().map(|name| (*name).to_owned()).collect();
        self.unsent.push(Message { events, omitted, targets, served: BTreeSet::new() });
        self.unsent.drain(..self.unsent.len().saturating_sub(UNSENT_MAX));
    }

    /// Drops the messages that none of these recipients lacks.
    pub(crate) fn tidy(&mut self, recipients: &Recipients<'_>) {
        for message in &mut self.unsent {
            let lacking = recipients.iter().filter(|(target, all)| all.iter().any(|one| message.lacks(target, one)));
            message.targets = lacking.map(|(target, _)| (*target).to_owned()).collect();
        }
        self.unsent.retain(|message| !message.targets.is_empty());
    }

    pub(crate) fn next(
        &self,
        target: &str,
        recipient: &str,
        failures: Option<&Failures>,
        now: Instant,
    ) -> Option<&Message> {
        let mut lacked = self.unsent.iter().filter(|message| message.lacks(target, recipient));
        match failures {
            Some(failures) if now < failures.deferred_until => None,
            Some(failures) if now < failures.refused_until => {
                lacked.find(|message| !failures.refused.contains(&message.at()))
            }
            _ => lacked.next(),
        }
    }

    /// The recipient has refused all earlier messages that it lacks. They would now arrive in the wrong order.
    pub(crate) fn accept(&mut self, target: &str, recipient: &str, accepted: &Message) {
        let end = self.unsent.iter().position(|message| message.events == accepted.events).map_or(0, |it| it + 1);
        for message in &mut self.unsent[..end] {
            message.served.insert((target.to_owned(), recipient.to_owned()));
        }
    }

    /// Whether a message has reached nobody for too long.
    pub(crate) fn is_stuck(&self, now: Timestamp) -> bool {
        self.unsent.iter().any(|message| message.served.is_empty() && now.duration_since(message.at()) >= OVERDUE)
    }
}

impl Message {
    fn at(&self) -> Timestamp {
        self.events.first().map(|event| event.at).unwrap_or_default()
    }

    fn lacks(&self, target: &str, recipient: &str) -> bool {
        self.targets.contains(target) && !self.served.iter().any(|(one, other)| one == target && other == recipient)
    }
}

impl Failures {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            problem: String::new(),
            backoff: Backoff::new(RETRY_FIRST, RETRY_LONGEST),
            deferred_until: now,
            refused: BTreeSet::new(),
            refused_until: now,
        }
    }

    pub(crate) fn add(&mut self, message: &Message, error: SendError, now: Instant) {
        self.problem = error.problem;
        if error.is_refused {
            self.refused.insert(message.at());
            self.refused_until = now + RETRY_OF_REFUSED;
        } else {
            self.deferred_until = now + self.backoff.pause();
        }
    }
}
