//! Describes the edits and faults of a story as data, and chooses them from a seed.

use muster_cloud_sim::dice::Dice;
use muster_cloud_sim::life::ProcessFault;

use super::file::{Access, Edit, Group, Layout};
use crate::support::system::Defect;

const ACCESS: [Access; 6] =
    [Access::Key(1), Access::Key(2), Access::Sudo, Access::Membership, Access::Login(1), Access::Login(2)];
const DEFECTS: [Defect; 4] = [Defect::Step, Defect::Check, Defect::Firewall, Defect::Sshd];
const RUNS_MAX: usize = 3;
/// One of so many stories is on existing hosts.
const HOSTS_ONCE_IN: u64 = 5;
/// About as many calls as a rollout with its revert makes for each node.
const CALLS_PER_NODE: usize = 16;

#[derive(Debug, Clone)]
pub(super) struct Script {
    /// Decides about delays and lost messages.
    pub(super) seed: u64,
    pub(super) layout: Layout,
    /// The access that the first file gives.
    pub(super) access: Vec<Access>,
    /// `None` for new machines. For existing hosts, the events of the runs that fail before the cluster is complete.
    pub(super) first_runs: Option<Vec<Vec<Event>>>,
    /// The events of each `up` after that.
    pub(super) runs: Vec<Vec<Event>>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Event {
    Edit(Edit),
    /// The user returns to the file from so many versions ago.
    Rollback(usize),
    /// The process dies or is interrupted at the call with this number.
    AtCall(usize, ProcessFault),
    /// The process dies as soon as the nodes have got so many documents.
    KilledAfter(usize),
    /// One of so many calls to agents loses its request or its answer.
    Losses(usize),
    /// The node has no power from so many documents on until the end of the run.
    Off {
        group: Group,
        number: usize,
        after: usize,
    },
    /// The node's machine is stopped before the run, which can start it.
    Stopped(Group, usize),
    /// The next run begins before the timers of the nodes expire.
    NoPause,
    /// After the run, a controller sends the revocations that nodes have missed.
    Controller,
}

impl Script {
    pub(super) fn random(seed: u64) -> Self {
        // The world has its own dice, which must not repeat these numbers.
        let dice = &Dice::new(!seed);
        let layout = Layout {
            db: dice.pick(&[0, 1, 1, 2]),
            web: dice.pick(&[2, 2, 3, 3, 4]),
            web_needs_db: dice.once_in(2),
            batch_max: 1 + dice.roll(3),
        };
        let access: Vec<Access> = ACCESS.into_iter().filter(|_| !dice.once_in(4)).collect();

        let mut runs = Vec::new();
        for index in 0..=dice.roll(RUNS_MAX) {
            let mut events = match dice.roll(5) {
                0 if index > 0 => Vec::new(),
                1 if index > 0 => vec![Event::Rollback(1 + dice.roll(2))],
                _ => edits(dice, layout).into_iter().map(Event::Edit).collect(),
            };
            events.extend(faults(dice, layout));
            runs.push(events);
        }
        let first_runs = (seed % HOSTS_ONCE_IN == 2).then(|| first_runs(dice, layout, seed / HOSTS_ONCE_IN));
        Self { seed, layout, access, first_runs, runs }
    }

    /// The scripts that lack one run or one event of this one.
    pub(super) fn simpler(&self) -> Vec<Self> {
        let mut scripts = Vec::new();
        for (run, events) in self.runs.iter().enumerate().rev() {
            let mut script = self.clone();
            script.runs.remove(run);
            scripts.push(script);
            for event in 0..events.len() {
                let mut script = self.clone();
                script.runs[run].remove(event);
                scripts.push(script);
            }
        }
        scripts
    }
}

/// The defects take turns, so that a few seeds have them all. Later stories add faults.
fn first_runs(dice: &Dice, layout: Layout, story: u64) -> Vec<Vec<Event>> {
    let kinds = DEFECTS.len() + 1;
    let story = usize::try_from(story).unwrap();
    let Some(&defect) = DEFECTS.get(story % kinds) else { return vec![] };
    if story < kinds {
        return vec![vec![Event::Edit(Edit::Bad(Group::Web, defect, 1))]];
    }

    let group = if layout.db > 0 && dice.once_in(3) { Group::Db } else { Group::Web };
    let bad = Event::Edit(Edit::Bad(group, defect, 1 + dice.roll(2).min(layout.count(group) - 1)));
    match dice.roll(4) {
        0 => vec![vec![bad, Event::KilledAfter(1)]],
        1 => vec![vec![bad, Event::KilledAfter(1), Event::NoPause], vec![]],
        2 => vec![vec![bad, Event::Losses(20)]],
        _ => vec![vec![bad]],
    }
}

fn edits(dice: &Dice, layout: Layout) -> Vec<Edit> {
    let mut edits = Vec::new();
    for group in Group::ALL.into_iter().filter(|group| layout.count(*group) > 0) {
        if group == Group::Db && dice.once_in(2) {
            continue;
        }
        match dice.roll(7) {
            0..=2 => edits.push(Edit::Good(group)),
            3..=5 => edits.push(Edit::Bad(group, dice.pick(&DEFECTS), 1 + dice.roll(layout.count(group)))),
            _ => {}
        }
        if dice.once_in(4) {
            edits.push(Edit::ToggleFile(group));
        }
    }
    for _ in 0..dice.roll(3) {
        edits.push(if dice.once_in(6) { Edit::RemoveUser } else { Edit::ToggleAccess(dice.pick(&ACCESS)) });
    }
    edits
}

fn faults(dice: &Dice, layout: Layout) -> Vec<Event> {
    let nodes = layout.db + layout.web;
    let call = 1 + dice.roll(nodes * CALLS_PER_NODE);
    let mut events = match dice.roll(10) {
        0..=2 => vec![Event::AtCall(call, ProcessFault::Dies(dice.edge()))],
        3 => vec![Event::AtCall(call, ProcessFault::Interrupted)],
        4 => vec![Event::KilledAfter(1 + dice.roll(nodes))],
        _ => Vec::new(),
    };
    if dice.once_in(4) {
        events.push(Event::Losses(dice.pick(&[6, 20])));
    }

    let group = if dice.roll(nodes) < layout.db { Group::Db } else { Group::Web };
    let number = 1 + dice.roll(layout.count(group));
    match dice.roll(10) {
        0 | 1 => events.push(Event::Off { group, number, after: 0 }),
        2 => events.push(Event::Off { group, number, after: 1 + dice.roll(nodes) }),
        3 => events.push(Event::Stopped(group, number)),
        _ => {}
    }

    events.extend(dice.pick(&[Some(Event::NoPause), Some(Event::Controller), Some(Event::Controller), None]));
    events
}
