//! The document that all targets get.

use muster_api::{Condition, EVENT_VERSION, Event, EventBody};
use muster_types::{ClusterName, OneLine};
use serde::Serialize;

/// Of the text.
pub(super) const LINES_MAX: usize = 20;
pub(crate) const EVENTS_MAX: usize = 500;

#[derive(Debug, Serialize)]
pub(crate) struct Notification<'a> {
    pub(crate) version: u32,
    /// Empty for the database.
    pub(crate) cluster: &'a str,
    /// A summary, under the key that chat systems show.
    pub(crate) text: String,
    pub(crate) events: &'a [Event],
    /// The number of events that did not fit.
    pub(crate) omitted: usize,
}

impl<'a> Notification<'a> {
    /// For events in the order of time: the newest ones are kept.
    pub(crate) fn of_log(cluster: &'a ClusterName, events: &'a [Event]) -> Self {
        let (earlier, shown) = events.split_at(events.len().saturating_sub(LINES_MAX));
        let earlier =
            (!earlier.is_empty()).then(|| format!("{cluster}: {} earlier changes are in `muster logs`", earlier.len()));
        let text = earlier.into_iter().chain(lines(cluster, shown)).collect::<Vec<_>>().join("\n");
        let omitted = events.len().saturating_sub(EVENTS_MAX);
        Self { version: EVENT_VERSION, cluster: cluster.as_str(), text, events: &events[omitted..], omitted }
    }

    /// For events whose causes come first. `omitted` further ones were dropped.
    pub(crate) fn of_causes(cluster: &'a ClusterName, events: &'a [Event], omitted: usize) -> Self {
        let (shown, others) = events.split_at(events.len().min(LINES_MAX));
        let others = (!others.is_empty()).then(|| format!("{cluster}: and {} more changes", others.len() + omitted));
        let text = lines(cluster, shown).chain(others).collect::<Vec<_>>().join("\n");
        Self { version: EVENT_VERSION, cluster: cluster.as_str(), text, events, omitted }
    }

    pub(crate) fn of_text(cluster: &'a ClusterName, text: String) -> Self {
        Self { version: EVENT_VERSION, cluster: cluster.as_str(), text, events: &[], omitted: 0 }
    }
}

pub(crate) fn condition(event: &Event) -> Option<&Condition> {
    if let EventBody::Health { condition, .. } = &event.body { Some(condition) } else { None }
}

fn lines(cluster: &ClusterName, events: &[Event]) -> impl Iterator<Item = String> {
    let line = move |found: &Condition| format!("{cluster}: {:.500}", OneLine(&found.to_string()).to_string());
    events.iter().filter_map(condition).map(line)
}
