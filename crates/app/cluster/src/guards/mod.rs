//! Decides whether a planned run or a direct change may begin. The guards are pure: planning has collected all facts.

pub(crate) mod content;
mod direct;
pub mod plan_file;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use muster_app::code::ErrorCode;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::question::QuestionKind;
use muster_engine::{EngineError, NewerOwner};
use muster_plan::{Action, Plan, Policy, Verb};
use muster_types::{ClusterName, GroupName, NodeName, fold, fold_names};

use crate::guards::plan_file::{Made, PlanFile};
use crate::state::outdated::{self, Outdated};
use crate::versions::Undone;
pub use direct::{DirectGoal, DirectProposal, Permit};

/// The guards, in the order in which they refuse. Nobody is asked about a run that would be refused anyway.
const GUARDS: [Guard; 12] = [
    current_state,
    due_expiry,
    saved_plan,
    reviewed_hash,
    protected_data,
    few_losses,
    safe_steps,
    ownership,
    known_hosts,
    majority,
    confirmation,
    lease,
];

type Guard = fn(&Facts<'_>, &Consent) -> Result<(), Refusal>;

/// The kinds of goals that guards tell apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Up,
    /// `up --saved`.
    UpSaved,
    /// `scale`, `node replace` and `node rm`.
    Edit,
    Start,
    /// The command of a replaced tool applies new files.
    Rebuild,
    /// Healing, automatic scaling, and the maintenance by replaced tools.
    Repair,
    Operate,
    AutomaticOperate,
    Fence,
    AutomaticFence,
    Down,
    Expire,
    Direct(DirectGoal),
}

/// Everything that guards know about a run.
pub(crate) struct Facts<'a> {
    pub(crate) cluster: &'a ClusterName,
    pub(crate) purpose: Purpose,
    pub(crate) policy: &'a Policy,
    pub(crate) has_lease: bool,
    pub(crate) outdated: Option<Outdated>,
    pub(crate) findings: Findings<'a>,
}

/// The facts that the planner of a goal contributes.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub(crate) struct Findings<'a> {
    /// An operation on named nodes has no entries.
    pub(crate) plan: Option<&'a Plan>,
    /// The plan as `muster plan` shows and saves it.
    pub(crate) reviewable: Option<Made<'a>>,
    pub(crate) hazard: Option<&'a EngineError>,
    pub(crate) newer_owner: Option<NewerOwner>,
    /// Nodes on existing hosts that the state has no way to reach.
    pub(crate) unknown_hosts: &'a [NodeName],
    /// The question that follows from the steps of a direct change.
    pub(crate) question: Option<&'a str>,
    /// The protected nodes whose data a direct change may destroy.
    pub(crate) protected: &'a [NodeName],
    /// The versions of other authors that the plan takes back.
    pub(crate) undone: &'a [Undone],
    /// There are such versions, and `confirm_undo` is set.
    pub(crate) confirms_undo: bool,
    pub(crate) loses_majority: bool,
    pub(crate) has_expired: bool,
    /// The database may have lost an extension of the expiry.
    pub(crate) is_expiry_unconfirmed: bool,
}

/// What the caller has agreed to, besides the nodes that the engine's policy names. The default agrees to nothing.
#[derive(Debug, Default)]
pub struct Consent {
    /// The answer to all questions is yes. It undoes a colleague's version only together with a reviewed plan.
    pub yes: bool,
    /// The questions that the user has answered with yes.
    pub answered: Vec<Question>,
    /// The nodes that the command names for removal.
    pub removed_nodes: BTreeSet<NodeName>,
    /// The groups whose size the command sets.
    pub scaled_groups: BTreeSet<GroupName>,
    /// `--allow-destroy=COUNT`.
    pub losses_max: usize,
    /// `--expect-plan`.
    pub reviewed_hash: Option<String>,
    pub saved_plan: Option<PlanFile>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Question {
    SavedFile,
    Undo,
    /// The question that follows from the risks of a plan.
    Risks(String),
    Removal,
}

/// Why a run must not begin.
#[derive(Debug)]
pub enum Refusal {
    /// Planning has failed.
    NoPlan(Failure),
    OutdatedState,
    UnconfirmedExpiry,
    NotExpired,
    ChangedSinceSaved(Failure),
    ChangedSinceReview,
    ProtectedData(EngineError),
    ManyLosses(Vec<NodeName>),
    Hazard(Failure),
    NewerOwner(EngineError),
    UnknownHosts {
        cluster: ClusterName,
        nodes: Vec<NodeName>,
    },
    NoMajority,
    Unanswered(Question),
    /// The plan is a preview. No other guard has refused it.
    NoLease,
}

impl Purpose {
    /// Whether a user sees the plan, and can give consent to its risks.
    fn is_reviewed(self) -> bool {
        matches!(self, Self::Up | Self::UpSaved | Self::Edit | Self::Start)
    }
}

impl Consent {
    pub fn yes() -> Self {
        Self { yes: true, ..Self::default() }
    }

    fn answers(&self, question: &Question) -> bool {
        // Whoever wrote `--yes` into a script could not know of the newer version.
        let is_foreseen = *question != Question::Undo || self.reviewed_hash.is_some();
        self.yes && is_foreseen || self.answered.contains(question)
    }

    fn names(&self, node: &NodeName, policy: &Policy) -> bool {
        self.removed_nodes.contains(node) || policy.replace.contains(node) || policy.allow_destroy.contains(node)
    }
}

impl Question {
    pub(crate) fn kind(&self) -> QuestionKind {
        match self {
            Self::SavedFile => QuestionKind::ApplySavedFile,
            Self::Undo => QuestionKind::UndoVersion,
            Self::Risks(_) => QuestionKind::ApplyPlan,
            Self::Removal => QuestionKind::RemoveCluster,
        }
    }

    pub fn text(&self) -> &str {
        match self {
            Self::SavedFile => "The nodes may have got a newer file than the saved one. Apply the saved one?",
            Self::Undo => Undone::QUESTION,
            Self::Risks(text) => text,
            Self::Removal => "Remove the cluster with all its data?",
        }
    }
}

pub(crate) fn check(facts: &Facts<'_>, consent: &Consent) -> Result<(), Refusal> {
    GUARDS.iter().try_for_each(|guard| guard(facts, consent))
}

/// A restored state may have an older file than the nodes, which must not be applied to them.
pub(crate) fn current_state(facts: &Facts<'_>, _: &Consent) -> Result<(), Refusal> {
    let Some(outdated) = facts.outdated else { return Ok(()) };
    let is_refused = match facts.purpose {
        Purpose::Edit | Purpose::Repair | Purpose::AutomaticOperate => true,
        // The nodes of a stopped cluster cannot be asked until they are started. The same holds for nodes that
        // need their previous image or an invitation. A sweep could take newer machines for strays.
        Purpose::Start | Purpose::Direct(DirectGoal::Revert | DirectGoal::Admit | DirectGoal::Sweep) => {
            outdated == Outdated::Certainly
        }
        Purpose::Rebuild => facts.policy.spare && facts.findings.plan.is_some_and(Plan::is_destructive),
        Purpose::Up
        | Purpose::UpSaved
        | Purpose::Operate
        | Purpose::Fence
        | Purpose::AutomaticFence
        | Purpose::Down
        | Purpose::Expire
        | Purpose::Direct(DirectGoal::Adjust | DirectGoal::Service | DirectGoal::Revoke | DirectGoal::Adopt) => false,
    };
    if is_refused { Err(Refusal::OutdatedState) } else { Ok(()) }
}

/// The cluster may have been extended before the lease was taken.
fn due_expiry(facts: &Facts<'_>, _: &Consent) -> Result<(), Refusal> {
    match facts.purpose {
        Purpose::Expire if facts.findings.is_expiry_unconfirmed => Err(Refusal::UnconfirmedExpiry),
        Purpose::Expire if !facts.findings.has_expired => Err(Refusal::NotExpired),
        _ => Ok(()),
    }
}

fn saved_plan(facts: &Facts<'_>, consent: &Consent) -> Result<(), Refusal> {
    let Some(saved) = &consent.saved_plan else { return Ok(()) };
    let made = facts.findings.reviewable.as_ref().ok_or(Refusal::ChangedSinceReview)?;
    saved.check(made).map_err(Refusal::ChangedSinceSaved)
}

fn reviewed_hash(facts: &Facts<'_>, consent: &Consent) -> Result<(), Refusal> {
    let Some(hash) = &consent.reviewed_hash else { return Ok(()) };
    let is_same = facts.findings.reviewable.as_ref().is_some_and(|made| hash.eq_ignore_ascii_case(made.plan.hash()));
    if is_same { Ok(()) } else { Err(Refusal::ChangedSinceReview) }
}

/// Protected data is deleted only if `--allow-destroy` names its node, or together with the whole cluster.
fn protected_data(facts: &Facts<'_>, consent: &Consent) -> Result<(), Refusal> {
    if matches!(facts.purpose, Purpose::Down | Purpose::Expire) {
        return Ok(());
    }

    let unnamed = facts.findings.protected.iter().filter(|node| !facts.policy.allow_destroy.contains(*node));
    let unnamed = fold_names(unnamed.map(NodeName::as_str));
    if !unnamed.is_empty() {
        return Err(Refusal::ProtectedData(EngineError::DataAtRisk {
            message: format!("protected data on {unnamed} could be lost, so nothing was changed"),
            hint: format!("if you have a backup or do not need it, add `--allow-destroy={unnamed}`"),
        }));
    }

    let Some(plan) = facts.findings.plan else { return Ok(()) };
    let mut nodes = BTreeSet::from_iter(plan.consent(&facts.policy.allow_destroy).allow_destroy);
    if facts.purpose.is_reviewed() {
        // The user has asked for a new machine, which the plan withholds.
        let spared = plan.actions().iter().filter(|action| action.protected && action.spared.is_some());
        nodes.extend(spared.map(|action| action.node.clone()).filter(|node| consent.names(node, facts.policy)));
    }
    if nodes.is_empty() {
        return Ok(());
    }
    Err(Refusal::ProtectedData(EngineError::protected(plan, Vec::from_iter(nodes))))
}

/// The loss of much of a cluster may come from a mistake in the file, so `--yes` is not enough.
fn few_losses(facts: &Facts<'_>, consent: &Consent) -> Result<(), Refusal> {
    let Some(plan) = facts.findings.plan.filter(|_| facts.purpose.is_reviewed()) else { return Ok(()) };
    let is_requested = |action: &Action| {
        let is_scaled = action.verb == Verb::Remove && consent.scaled_groups.contains(&action.group);
        is_scaled || consent.names(&action.node, facts.policy)
    };
    match plan.surprising_losses(is_requested) {
        Some(lost) if lost.len() > consent.losses_max => Err(Refusal::ManyLosses(lost.into_iter().cloned().collect())),
        _ => Ok(()),
    }
}

fn safe_steps(facts: &Facts<'_>, _: &Consent) -> Result<(), Refusal> {
    let Some(hazard) = facts.findings.hazard else { return Ok(()) };
    Err(Refusal::Hazard(hazard.into()))
}

fn ownership(facts: &Facts<'_>, _: &Consent) -> Result<(), Refusal> {
    if matches!(facts.purpose, Purpose::Direct(goal) if !goal.needs_ownership()) {
        return Ok(());
    }
    facts.findings.newer_owner.clone().map_or(Ok(()), |owner| Err(Refusal::NewerOwner(owner.error(facts.cluster))))
}

/// A removal deletes the keys, without which nobody could stop the agents on such hosts.
fn known_hosts(facts: &Facts<'_>, _: &Consent) -> Result<(), Refusal> {
    let nodes = facts.findings.unknown_hosts;
    if nodes.is_empty() || !matches!(facts.purpose, Purpose::Down | Purpose::Expire) {
        return Ok(());
    }
    Err(Refusal::UnknownHosts { cluster: facts.cluster.clone(), nodes: nodes.to_vec() })
}

/// Other operations appoint new voters first, and the controller fences only at the request of the voters.
fn majority(facts: &Facts<'_>, _: &Consent) -> Result<(), Refusal> {
    if facts.purpose == Purpose::Fence && facts.findings.loses_majority { Err(Refusal::NoMajority) } else { Ok(()) }
}

fn confirmation(facts: &Facts<'_>, consent: &Consent) -> Result<(), Refusal> {
    let mut questions = Vec::new();
    if facts.purpose == Purpose::UpSaved && facts.outdated.is_some() {
        questions.push(Question::SavedFile);
    }
    // The user has already reviewed a saved plan.
    if facts.purpose.is_reviewed() && consent.saved_plan.is_none() {
        questions.extend(facts.findings.confirms_undo.then_some(Question::Undo));
        let risks = facts.findings.plan.and_then(|plan| plan.consent(&facts.policy.allow_destroy).question);
        questions.extend(risks.map(Question::Risks));
    }
    questions.extend(facts.findings.question.map(|text| Question::Risks(text.to_owned())));
    if facts.purpose == Purpose::Down {
        questions.push(Question::Removal);
    }

    let open = questions.into_iter().find(|question| !consent.answers(question));
    open.map_or(Ok(()), |question| Err(Refusal::Unanswered(question)))
}

/// Without the lease, the cluster may have changed since the facts were collected.
fn lease(facts: &Facts<'_>, _: &Consent) -> Result<(), Refusal> {
    let needs_lease =
        !matches!(facts.purpose, Purpose::Direct(DirectGoal::Service | DirectGoal::Admit | DirectGoal::Revoke));
    if facts.has_lease || !needs_lease { Ok(()) } else { Err(Refusal::NoLease) }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        let failed = |message: &str, hint: &str| Self::new(message, hint, ExitStatus::FAILED);
        match refusal {
            Refusal::NoPlan(failure) | Refusal::ChangedSinceSaved(failure) | Refusal::Hazard(failure) => failure,
            Refusal::ProtectedData(error) | Refusal::NewerOwner(error) => error.into(),
            Refusal::OutdatedState => outdated::failure(),
            Refusal::UnconfirmedExpiry => {
                failed("the database may have lost an extension of the expiry", "set it again with `muster extend`")
            }
            Refusal::NotExpired => failed("the cluster has not expired", "`muster down` removes it now"),
            Refusal::ChangedSinceReview => failed(
                "the plan has changed since it was reviewed, so nothing was done",
                "its hash also covers files, new values of secrets and the latest version; review it again: `muster plan --diff`",
            )
            .because(ErrorCode::PlanChanged),
            Refusal::ManyLosses(nodes) => {
                let count = nodes.len();
                let names = fold_names(nodes.iter().map(NodeName::as_str));
                let message = format!(
                    "the plan removes the machines of {count} nodes, more than a third of the cluster: {names}"
                );
                let hint = format!(
                    "if this is intended, add `--allow-destroy={count}`; otherwise check the changes in the file"
                );
                Self::usage(message, hint).because(ErrorCode::ManyLosses)
            }
            Refusal::UnknownHosts { cluster, nodes } => failed(
                &format!("the hosts of {} are not known here, and may still run their agents", fold(&nodes)),
                &format!(
                    "find them with `muster state adopt --file FILE`, or leave them as they are: \
                     `muster down {cluster} --give-up`"
                ),
            )
            .because(ErrorCode::UnknownHosts),
            Refusal::NoMajority => {
                Self::usage("no majority of the voters would be left", "`muster node stop` appoints other voters first")
                    .because(ErrorCode::NoMajority)
            }
            Refusal::Unanswered(Question::Undo) => Self::usage(
                "`--yes` does not undo the newer version of another author, so nothing was changed",
                "update your files; to undo that version, leave out `--yes`, or give the hash of `muster plan` as `--expect-plan`",
            )
            .because(ErrorCode::ConfirmationRequired),
            Refusal::Unanswered(question) => {
                Self::usage(format!("this needs confirmation: {}", question.text()), "add `--yes`")
                    .because(ErrorCode::ConfirmationRequired)
            }
            Refusal::NoLease => failed("the plan was made without the cluster's lease", "report this as a bug"),
        }
    }
}
