//! Lists fixed stories for rare circumstances, each named after the violation that it guards against.

use muster_cloud_sim::life::ProcessFault;
use muster_provider::fake::Edge;

use super::file::Group::{Db, Web};
use super::file::{Access, Edit, Layout};
use super::script::{Event, Script};
use crate::support::system::Defect;

type Story = (&'static str, fn() -> Script);

pub(super) const STORIES: &[Story] = &[
    ("returned-node-keeps-edit", || story(&[&[off(2)], &[Event::Edit(Edit::Bad(Web, Defect::Check, 3))]])),
    ("lockout-of-returned-node-stops-nothing", || story(&[&[off(3)], &[Event::Edit(Edit::Bad(Web, Defect::Sshd, 3))]])),
    ("missed-login-stays", || {
        story(&[&[END_LOGIN, Event::Edit(Edit::Bad(Db, Defect::Check, 1)), off(3), Event::Controller]])
    }),
    ("next-run-confirms-lockout", || {
        story(&[&[Event::Edit(Edit::Bad(Db, Defect::Sshd, 1)), Event::KilledAfter(1), Event::NoPause], &[]])
    }),
    ("revert-of-earlier-edit-restores-access", || {
        let killed = [Event::Edit(Edit::Good(Web)), Event::KilledAfter(2)];
        story(&[&killed, &[Event::Edit(Edit::RemoveUser), Event::Edit(Edit::Bad(Web, Defect::Check, 1))]])
    }),
    ("return-after-killed-run-has-no-batch", || {
        let killed = [Event::Edit(Edit::Good(Web)), Event::KilledAfter(2)];
        story(&[&killed, &[Event::Rollback(1), Event::Off { group: Web, number: 1, after: 2 }], &[]])
    }),
    ("replacing-login-waits-for-batch", || {
        let bad = Event::Edit(Edit::Bad(Web, Defect::Check, 3));
        let swap = [END_LOGIN, Event::Edit(Edit::ToggleAccess(Access::Login(2)))];
        story(&[&[bad, swap[0], swap[1]], &[Event::Edit(Edit::Good(Web)), swap[0], swap[1]]])
    }),
    ("missed-rollback-keeps-replacement", || {
        let [old, new] = [1, 2].map(|number| Edit::ToggleAccess(Access::Key(number)));
        let failed = [Edit::Bad(Web, Defect::Check, 1), old, new].map(Event::Edit);
        story(&[&failed, &[Event::Rollback(1), off(3), Event::Controller]])
    }),
    ("unrecorded-login-outlasts-interrupted-rollback", || {
        let killed =
            [Event::Edit(Edit::ToggleAccess(Access::Login(2))), Event::AtCall(35, ProcessFault::Dies(Edge::Before))];
        let interrupted = [Event::Rollback(1), Event::AtCall(10, ProcessFault::Interrupted), Event::Controller];
        let layout = Layout { db: 0, web: 3, web_needs_db: false, batch_max: 1 };
        Script { seed: 2629, layout, ..story(&[&killed, &interrupted]) }
    }),
    ("next-first-run-confirms-lockout", || {
        let bad = [Db, Web].map(|group| Event::Edit(Edit::Bad(group, Defect::Sshd, 1)));
        let killed = vec![bad[0], bad[1], Event::KilledAfter(1), Event::NoPause];
        Script { first_runs: Some(vec![killed, vec![]]), ..story(&[&[]]) }
    }),
];

const END_LOGIN: Event = Event::Edit(Edit::ToggleAccess(Access::Login(1)));

fn story(runs: &[&[Event]]) -> Script {
    Script {
        seed: 0,
        layout: Layout { db: 1, web: 3, web_needs_db: false, batch_max: 2 },
        access: vec![Access::Key(1), Access::Sudo, Access::Login(1)],
        first_runs: None,
        runs: runs.iter().map(|events| events.to_vec()).collect(),
    }
}

fn off(number: usize) -> Event {
    Event::Off { group: Web, number, after: 0 }
}
