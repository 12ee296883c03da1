//! Groups the conditions of a cluster into failures, so that each gives one message, one each week, and one when it ends. Pure.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use muster_api::{Condition, EventBody, HealthState};
use muster_cluster::resources::notify::stored::PREFIX;
use muster_cluster::state::health_record;
use muster_types::{ResourceKind, SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};

/// A change is reported once it has lasted this long, which takes a second observation.
const SETTLE: SignedDuration = SignedDuration::from_secs(10);
/// The effects of a failure appear within this time, and end within it after a repair: health checks run at least every five
/// minutes.
const FOLLOW: SignedDuration = SignedDuration::from_mins(6);
/// A failure that returns within this time after its reported end comes and goes. It then ends after as long a time without it.
const CALM: SignedDuration = SignedDuration::from_hours(1);
const REMINDER: SignedDuration = SignedDuration::from_hours(7 * 24);

/// What the controller knows about a cluster.
#[derive(Clone, Copy)]
pub(crate) struct Seen<'a> {
    /// The end of the last observation.
    pub(crate) at: Timestamp,
    /// As they are recorded: a resource that is changing has its earlier condition.
    pub(crate) conditions: &'a [Condition],
    /// The nodes whose agents should answer and do not, each with the first such observation.
    pub(crate) silent: &'a BTreeMap<String, Timestamp>,
    /// Whether a run is changing a node.
    pub(crate) is_changing: bool,
    /// The start of this controller. Effects may have appeared unobserved before it.
    pub(crate) watched_since: Timestamp,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Incidents {
    /// The failures that were reported, and whose ends were not.
    #[serde(rename = "incidents")]
    open: Vec<Incident>,
    /// The resources whose recovery was reported within `CALM`, each with that time.
    #[serde(default)]
    recovered: BTreeMap<String, Timestamp>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Incident {
    /// As it was reported.
    cause: Condition,
    /// Whether the cause is a node that does not answer, or a cluster that cannot be observed.
    is_down: bool,
    /// The resources whose problems count as part of it, each with the time since which it has had none.
    effects: BTreeMap<String, Option<Timestamp>>,
    /// Since when the cause needs no attention.
    ended_at: Option<Timestamp>,
    /// A warning that remained after a failure. Its end is not reported.
    is_quiet: bool,
    #[serde(default)]
    comes_and_goes: bool,
    /// The time of the last message about it, from the observation that has added it.
    #[serde(default)]
    reported_at: Option<Timestamp>,
}

impl Incidents {
    /// Returns the changes for one message, causes first. The same observation gives nothing a second time.
    pub(crate) fn advance(&mut self, seen: Seen<'_>) -> Vec<EventBody> {
        for incident in &mut self.open {
            match seen.find(&incident.cause) {
                Some(now) if now.needs_attention() => incident.ended_at = None,
                None if seen.may_hide(&incident.cause) => {}
                _ => incident.ended_at = incident.ended_at.or(Some(seen.at)),
            }
            incident.effects.retain(|resource, ended_at| {
                let lasts = seen.problems().any(|problem| problem.resource() == *resource);
                *ended_at = ended_at.or(Some(seen.at)).filter(|_| !lasts);
                ended_at.is_none_or(|end| seen.at.duration_since(end).abs() < FOLLOW)
            });
        }
        self.recovered.retain(|_, at| seen.at.duration_since(*at).abs() < CALM);
        let mut changes = self.begin(seen);
        changes.extend(self.end(seen));
        changes.extend(self.remind(seen));
        changes
    }

    fn begin(&mut self, seen: Seen<'_>) -> Vec<EventBody> {
        let mut new: Vec<&Condition> = seen.problems().filter(|problem| self.is_new(problem, seen)).collect();
        new.retain(|problem| !self.add_effect(problem, seen));
        if !new.iter().any(|problem| seen.has_lasted(problem)) {
            return Vec::new();
        }

        new.sort_by_key(|it| (!seen.is_down(it), Reverse(it.state), it.kind == ResourceKind::Node, it.kind));
        let mut changes = Vec::new();
        for problem in new {
            let is_down = seen.is_down(problem);
            let known = self.open.iter().position(|incident| incident.cause.key() == problem.key());
            let previous = known.map_or(HealthState::Healthy, |known| self.open[known].cause.state);
            let mut reported = problem.clone();
            if !self.add_effect(problem, seen) {
                // A node that has only just gone down is reported too, since it may be the cause of the others.
                if !is_down && !seen.has_lasted(problem) {
                    continue;
                }
                let effects = known.map(|known| self.open.remove(known).effects).unwrap_or_default();
                let comes_and_goes = self.recovered.contains_key(&problem.resource());
                if comes_and_goes {
                    reported.cause.push_str("; this has returned, so its end is reported after an hour without it");
                }
                self.open.push(Incident { is_down, effects, comes_and_goes, ..Incident::new(problem) });
            }
            changes.push(change(reported, previous));
        }
        changes
    }

    /// Whether it was not reported, or has become worse.
    fn is_new(&self, problem: &Condition, seen: Seen<'_>) -> bool {
        self.open.iter().find(|incident| incident.cause.key() == problem.key()).is_none_or(|known| {
            (seen.is_down(problem) && !known.is_down) || (problem.is_outage() && !known.cause.is_outage())
        })
    }

    /// Adds the problem to all failures that explain it. Returns whether there is one.
    fn add_effect(&mut self, problem: &Condition, seen: Seen<'_>) -> bool {
        let mut is_explained = false;
        for incident in self.open.iter_mut().filter(|incident| incident.explains(problem, seen)) {
            incident.effects.insert(problem.resource(), None);
            is_explained = true;
        }
        is_explained
    }

    fn end(&mut self, seen: Seen<'_>) -> Vec<EventBody> {
        let (mut ended, mut remaining) = (Vec::new(), Vec::new());
        while let Some(position) = self.open.iter().position(|incident| self.is_over(incident, seen)) {
            let Incident { cause, effects, is_quiet, .. } = self.open.remove(position);
            if !is_quiet {
                let now = seen.find(&cause).cloned().unwrap_or_else(|| health_record::ended(&cause));
                ended.push(change(now, cause.state));
                self.recovered.insert(cause.resource(), seen.at);
            }
            for problem in seen.problems().filter(|problem| effects.contains_key(&problem.resource())) {
                if !self.open.iter().any(|other| other.includes(problem)) {
                    remaining.push(change(problem.clone(), problem.state));
                    self.open.push(Incident { is_quiet: !problem.is_outage(), ..Incident::new(problem) });
                }
            }
        }
        ended.extend(remaining);
        ended
    }

    /// Once a failure has had no message for a week, repeats all that last, so that they share their reminders.
    fn remind(&mut self, seen: Seen<'_>) -> Vec<EventBody> {
        let present = |incident: &Incident| seen.find(&incident.cause).filter(|now| now.needs_attention());
        let mut is_due = false;
        for incident in &mut self.open {
            let reported_at = *incident.reported_at.get_or_insert(seen.at);
            is_due |= seen.at.duration_since(reported_at).abs() >= REMINDER && present(incident).is_some();
        }
        let mut reminders = Vec::new();
        for incident in self.open.iter_mut().filter(|_| is_due) {
            let Some(now) = present(incident) else { continue };
            (incident.reported_at, incident.is_quiet) = (Some(seen.at), false);
            let since = now.since.unwrap_or(seen.at).strftime("%Y-%m-%d");
            let cause = format!("still, since {since}: {}", now.cause);
            reminders.push(change(Condition { cause, ..now.clone() }, now.state));
        }
        reminders
    }

    /// Only the return of a node is reported at once, when its effects have ended or belong to a failure that continues. Other
    /// problems, such as a disk that is nearly full, often return within minutes.
    fn is_over(&self, incident: &Incident, seen: Seen<'_>) -> bool {
        let Some(passed) = incident.ended_at.map(|end| seen.at.duration_since(end).abs()) else { return false };
        let is_awaited = |problem: &Condition| {
            problem.is_outage()
                && incident.includes(problem)
                && !self.open.iter().any(|other| other.ended_at.is_none() && other.includes(problem))
        };
        if incident.comes_and_goes {
            return passed >= CALM;
        }
        passed >= FOLLOW || (incident.is_down && passed >= SETTLE && !seen.problems().any(is_awaited))
    }
}

impl Incident {
    fn new(cause: &Condition) -> Self {
        Self {
            cause: cause.clone(),
            is_down: false,
            effects: BTreeMap::new(),
            ended_at: None,
            is_quiet: false,
            comes_and_goes: false,
            reported_at: None,
        }
    }

    fn includes(&self, problem: &Condition) -> bool {
        self.cause.key() == problem.key() || self.effects.contains_key(&problem.resource())
    }

    fn explains(&self, problem: &Condition, seen: Seen<'_>) -> bool {
        if seen.is_down(problem) || self.cause.key() == problem.key() {
            return false;
        }
        if self.includes(problem) {
            return true;
        }
        let is_on_its_node =
            self.ended_at.is_none() && node_of(problem).is_some_and(|it| Some(it) == node_of(&self.cause));
        let last_change = self.ended_at.or(self.cause.since).unwrap_or_default().max(seen.watched_since);
        let follows = may_follow(problem) && problem.since.unwrap_or(seen.at).duration_since(last_change) <= FOLLOW;
        if self.is_down {
            return is_on_its_node || follows;
        }

        // A failed unit makes the checks of its node fail, and a failed disk also its units.
        let is_storage = matches!(self.cause.kind, ResourceKind::Disk | ResourceKind::Volume | ResourceKind::Data);
        let depends = problem.kind == ResourceKind::Node || (is_storage && problem.kind != ResourceKind::Disk);
        self.cause.is_outage() && is_on_its_node && follows && depends
    }
}

impl<'a> Seen<'a> {
    /// Without those of the targets: a mail server that was down would get mail about that.
    fn problems(self) -> impl Iterator<Item = &'a Condition> {
        let is_target = |it: &Condition| it.kind == ResourceKind::File && it.name.starts_with(PREFIX);
        self.conditions.iter().filter(move |condition| condition.needs_attention() && !is_target(condition))
    }

    fn find(self, earlier: &Condition) -> Option<&'a Condition> {
        self.conditions.iter().find(|condition| condition.key() == earlier.key())
    }

    fn is_down(self, problem: &Condition) -> bool {
        let is_silent = problem.name == "*" || self.silent.contains_key(&problem.name);
        problem.kind == ResourceKind::Node && problem.is_outage() && is_silent
    }

    /// Whether the condition may be missing only because a node does not answer.
    fn may_hide(self, condition: &Condition) -> bool {
        match condition.name.rsplit_once('@') {
            _ if condition.kind == ResourceKind::Node => false,
            Some((_, node)) => self.silent.contains_key(node),
            None => !self.silent.is_empty(),
        }
    }

    fn has_lasted(self, problem: &Condition) -> bool {
        let is_down = self.is_down(problem);
        let silent_since = self.silent.get(&problem.name).copied().filter(|_| is_down);
        // A planned reboot has the same effects as a failure.
        let needed = if self.is_changing && !is_down && may_follow(problem) { FOLLOW } else { SETTLE };
        silent_since.or(problem.since).is_none_or(|since| self.at.duration_since(since) >= needed)
    }
}

fn change(condition: Condition, previous: HealthState) -> EventBody {
    EventBody::Health { condition, previous: Some(previous) }
}

/// The name by which the condition may refer to a node.
fn node_of(condition: &Condition) -> Option<&str> {
    let name = condition.name.as_str();
    match name.rsplit_once('@') {
        Some((node, _)) if condition.kind == ResourceKind::Node => Some(node),
        Some((_, node)) => Some(node),
        None => {
            use ResourceKind::{Configuration, Data, Firewall, Host, Node};
            matches!(condition.kind, Node | Host | Firewall | Data | Configuration).then_some(name)
        }
    }
}

/// Whether the failure of another node can cause it.
fn may_follow(problem: &Condition) -> bool {
    use ResourceKind::{Backup, Certificate, Disk, Expiry, File};
    let is_of_device = problem.kind == Disk && problem.name.starts_with("dev/");
    !is_of_device && !matches!(problem.kind, Certificate | Expiry | File | Backup)
}
