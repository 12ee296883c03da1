//! Runs every guard against every goal.

use std::path::Path;

use muster_engine::Preconditions;
use muster_types::{Generation, MachineId};

use super::*;
use crate::file::read::ReadOptions;

/// The columns of the table.
const PURPOSES: [Purpose; 19] = [
    Purpose::Up,
    Purpose::UpSaved,
    Purpose::Edit,
    Purpose::Start,
    Purpose::Rebuild,
    Purpose::Repair,
    Purpose::Operate,
    Purpose::AutomaticOperate,
    Purpose::Fence,
    Purpose::AutomaticFence,
    Purpose::Down,
    Purpose::Expire,
    Purpose::Direct(DirectGoal::Adjust),
    Purpose::Direct(DirectGoal::Revert),
    Purpose::Direct(DirectGoal::Service),
    Purpose::Direct(DirectGoal::Admit),
    Purpose::Direct(DirectGoal::Revoke),
    Purpose::Direct(DirectGoal::Adopt),
    Purpose::Direct(DirectGoal::Sweep),
];

/// A situation, with `x` for each goal that is refused in it, and the beginning of that refusal's `Debug` form.
/// A goal with `?` gets as far as its question.
struct Row(&'static str, &'static str, fn(&mut Case) -> &mut Case);

#[rustfmt::skip]
const TABLE: &[Row] = &[
    // Up, UpSaved, Edit, Start | Rebuild, Repair | Operate by user, controller | Fence by the same | Down, Expire
    // | Adjust, Revert, Service, Admit | Revoke, Adopt, Sweep
    Row(".... .. .. .. .. .... ...", "", |case| case),
    Row("..x. .x .x .. .. .... ...", "OutdatedState", |case| case.outdated(Outdated::Possibly)),
    Row("..xx .x .x .. .. .x.x ..x", "OutdatedState", |case| case.outdated(Outdated::Certainly)),
    Row("..x. .x .x .. .. .... ...", "OutdatedState", |case| case.outdated(Outdated::Possibly).removing(1)),
    Row("..x. xx .x .. .. .... ...", "OutdatedState", |case| case.outdated(Outdated::Possibly).removing(1).sparing()),
    Row(".... .. .. .. .x .... ...", "NotExpired", |case| case.with(|it| it.findings.has_expired = false)),
    Row(".... .. .. .. .x .... ...", "UnconfirmedExpiry",
        |case| case.with(|it| it.findings.is_expiry_unconfirmed = true)),
    Row("xxxx xx xx xx xx xxxx xxx", "ChangedSinceSaved", |case| case.saved().removing(1)),
    Row(".... .. .. .. .. .... ...", "", |case| case.removing(1).saved()),
    Row("xxxx xx xx xx xx xxxx xxx", "ChangedSinceReview", |case| case.reviewed().removing(1)),
    Row(".... .. .. .. .. .... ...", "", |case| case.removing(1).reviewed()),
    Row("xxxx xx xx xx .. xxxx xxx", "ProtectedData", |case| case.removing(1).protected()),
    Row("xxxx xx xx xx .. xxxx xxx", "ProtectedData", |case| case.removing(1).protected().allowing_losses(9).saved()),
    Row("xxxx xx xx xx .. xxxx xxx", "ProtectedData", |case| case.removing(1).protected().allowing_destroy(2)),
    Row(".... .. .. .. .. .... ...", "", |case| case.removing(1).protected().allowing_destroy(1)),
    Row("xxxx xx xx xx .. xxxx xxx", "ProtectedData", |case| case.overwriting(1)),
    Row("xxxx xx xx xx .. xxxx xxx", "ProtectedData", |case| case.overwriting(1).allowing_destroy(2)),
    Row(".... .. .. .. .. .... ...", "", |case| case.overwriting(1).allowing_destroy(1)),
    Row("xxxx .. .. .. .. .... ...", "ManyLosses", |case| case.removing(3)),
    Row("xxxx .. .. .. .. .... ...", "ManyLosses", |case| case.removing(3).allowing_losses(2)),
    Row(".... .. .. .. .. .... ...", "", |case| case.removing(3).allowing_losses(3)),
    Row(".... .. .. .. .. .... ...", "",
        |case| case.removing(3).with(|it| it.consent.scaled_groups = [group()].into())),
    Row(".... .. .. .. .. .... ...", "",
        |case| case.removing(2).with(|it| it.consent.removed_nodes = [node(1)].into())),
    Row("xxxx xx xx xx xx xxxx xxx", "Hazard", |case| case.with(|it| it.hazard = Some(lockout()))),
    Row("xxxx xx xx xx xx xxxx ...", "NewerOwner", |case| case.taken_over()),
    Row("xxxx xx xx xx xx xxxx ...", "NewerOwner", |case| case.taken_over().removing(1).without_yes()),
    Row(".... .. .. .. xx .... ...", "UnknownHosts", |case| case.with(|it| it.unknown_hosts = vec![node(1)])),
    Row(".... .. .. x. .. .... ...", "NoMajority", |case| case.with(|it| it.findings.loses_majority = true)),
    Row(".... .. .. .. x. .... ...", "Unanswered", |case| case.without_yes()),
    Row("xxxx .. .. .. x. .... ...", "Unanswered", |case| case.removing(1).without_yes()),
    Row(".... .. .. .. x. .... ...", "Unanswered", |case| case.removing(1).saved().without_yes()),
    Row("xxxx .. .. .. x. .... ...", "Unanswered",
        |case| case.with(|it| it.findings.confirms_undo = true).without_yes()),
    Row("xxxx .. .. .. .. .... ...", "Unanswered", |case| case.with(|it| it.findings.confirms_undo = true)),
    Row("xxxx xx xx xx xx xxxx xxx", "Unanswered", |case| case.asking().without_yes()),
    Row("xxxx xx xx xx xx xxxx ???", "NewerOwner", |case| case.asking().without_yes().taken_over()),
    Row(".... .. .. .. .. .... ...", "", |case| case.asking()),
    Row("xxxx xx xx xx xx xx.. .xx", "NoLease", |case| case.with(|it| it.lacks_lease = true)),
];

#[derive(Default)]
struct Case {
    actions: Vec<Action>,
    policy: Policy,
    consent: Consent,
    outdated: Option<Outdated>,
    lacks_lease: bool,
    hazard: Option<EngineError>,
    unknown_hosts: Vec<NodeName>,
    overwritten: Vec<NodeName>,
    findings: Findings<'static>,
    reality: Preconditions,
    content: crate::guards::content::Content,
}

impl Case {
    /// A run with `--yes` that every guard admits.
    fn harmless() -> Self {
        let findings = Findings { has_expired: true, ..Findings::default() };
        Self { consent: Consent::yes(), findings, ..Self::default() }
    }

    fn with(&mut self, edit: impl FnOnce(&mut Self)) -> &mut Self {
        edit(self);
        self
    }

    fn outdated(&mut self, outdated: Outdated) -> &mut Self {
        self.with(|case| case.outdated = Some(outdated))
    }

    fn removing(&mut self, count: u32) -> &mut Self {
        let removal = |index| Action {
            machine: Some(MachineId::new(format!("m{index}"))),
            ..Action::new(Verb::Remove, &node(index), group(), String::new())
        };
        self.with(|case| case.actions = (1..=count).map(removal).collect())
    }

    fn protected(&mut self) -> &mut Self {
        self.with(|case| case.actions[0].protected = true)
    }

    fn overwriting(&mut self, index: u32) -> &mut Self {
        self.with(|case| case.overwritten = vec![node(index)])
    }

    fn sparing(&mut self) -> &mut Self {
        self.with(|case| case.policy.spare = true)
    }

    fn allowing_destroy(&mut self, index: u32) -> &mut Self {
        self.with(|case| case.policy.allow_destroy = [node(index)].into())
    }

    fn allowing_losses(&mut self, count: usize) -> &mut Self {
        self.with(|case| case.consent.losses_max = count)
    }

    fn asking(&mut self) -> &mut Self {
        self.with(|case| case.findings.question = Some("Shrink the volume?"))
    }

    fn without_yes(&mut self) -> &mut Self {
        self.with(|case| case.consent.yes = false)
    }

    fn taken_over(&mut self) -> &mut Self {
        self.with(|case| {
            case.findings.newer_owner = Some(NewerOwner::Generation { held: Generation(1), newest: Generation(2) });
        })
    }

    fn reviewed(&mut self) -> &mut Self {
        self.with(|case| case.consent.reviewed_hash = Some(case.plan().hash().to_uppercase()))
    }

    fn saved(&mut self) -> &mut Self {
        let made = Made { plan: &self.plan(), reality: &self.reality, content: &self.content };
        let place =
            crate::guards::plan_file::Place::new(Path::new("cluster.yaml"), Path::new("a.plan"), None, None).unwrap();
        let saved = PlanFile::new(place, &ReadOptions::default(), &muster_plan::Policy::default(), &made).unwrap();
        self.with(|case| case.consent.saved_plan = Some(saved))
    }

    fn plan(&self) -> Plan {
        Plan::of_removal(ClusterName::new("lab").unwrap(), "local".to_owned(), self.actions.clone())
    }

    fn run(&self, guard: Guard, purpose: Purpose) -> Result<(), Refusal> {
        let plan = &self.plan();
        let findings = Findings {
            plan: Some(plan),
            reviewable: Some(Made { plan, reality: &self.reality, content: &self.content }),
            hazard: self.hazard.as_ref(),
            unknown_hosts: &self.unknown_hosts,
            protected: &self.overwritten,
            newer_owner: self.findings.newer_owner.clone(),
            ..self.findings
        };
        let facts = Facts {
            cluster: plan.cluster(),
            purpose,
            policy: &self.policy,
            has_lease: !self.lacks_lease,
            outdated: self.outdated,
            findings,
        };
        guard(&facts, &self.consent)
    }
}

fn group() -> GroupName {
    GroupName::new("db").unwrap()
}

fn node(index: u32) -> NodeName {
    NodeName::of(&group(), index).unwrap()
}

fn lockout() -> EngineError {
    EngineError::DataAtRisk { message: "the account would be locked".to_owned(), hint: String::new() }
}

#[test]
fn every_guard_refuses_exactly_the_goals_of_the_table() {
    let mut tested = BTreeSet::new();
    for (number, Row(marks, expected, arrange)) in TABLE.iter().enumerate() {
        let mut case = Case::harmless();
        arrange(&mut case);
        let marks = marks.replace(' ', "");
        assert_eq!(marks.len(), PURPOSES.len());

        for (purpose, mark) in PURPOSES.into_iter().zip(marks.chars()) {
            let found = format!("{:?}", case.run(check, purpose));
            let expected = match mark {
                'x' => format!("Err({expected}"),
                '?' => "Err(Unanswered".to_owned(),
                _ => "Ok".to_owned(),
            };
            assert!(found.starts_with(&expected), "row {number}, {purpose:?}: {found}");
            tested.extend(GUARDS.iter().position(|guard| case.run(*guard, purpose).is_err()));
        }
    }
    assert_eq!(tested.len(), GUARDS.len(), "only these guards have a row: {tested:?}");
}

#[test]
fn an_answer_counts_only_for_its_question() {
    let mut case = Case::harmless();
    case.outdated(Outdated::Possibly).removing(1).without_yes();

    for expected in [Question::SavedFile, Question::Risks("Replace or remove the nodes above?".to_owned())] {
        let found = case.run(check, Purpose::UpSaved);
        assert!(matches!(&found, Err(Refusal::Unanswered(question)) if *question == expected), "{found:?}");
        case.consent.answered.push(expected);
    }
    case.run(check, Purpose::UpSaved).unwrap();
}
