//! Plans a goal: collects its entries, their orders, and the facts that the guards need.

use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use muster_app::error::Failure;
use muster_engine::{Engine, Extent};
use muster_plan::{Plan, Policy};

use crate::context::Context;
use crate::guards::{self, Consent, Facts, Findings, Purpose, Refusal};
use crate::open::Opened;
use crate::run::goals::Initiator;
use crate::run::goals::fence::{FenceGoal, FencePlan};
use crate::run::goals::file::{FileGoal, FilePlan};
use crate::run::goals::operation::{OperationGoal, OperationPlan};
use crate::run::goals::removal::{RemovalGoal, RemovalPlan};
use crate::run::goals::repair::{RepairGoal, RepairPlan};
use crate::state::outdated::{self, Outdated};

/// What a run is to achieve.
pub enum Goal<'a> {
    Apply(FileGoal<'a>),
    Repair(RepairGoal<'a>),
    Operate(OperationGoal<'a>),
    Fence(FenceGoal<'a>),
    Remove(RemovalGoal<'a>),
}

/// A planned run that is not approved yet.
pub struct Proposal<'a> {
    pub(super) opened: &'a Opened,
    pub(super) context: &'a Context,
    pub(super) orders: Orders<'a>,
    pub(super) planning_time: Duration,
    purpose: Purpose,
    policy: Policy,
    has_lease: bool,
    outdated: Option<Outdated>,
}

pub(super) enum Orders<'a> {
    Apply(Box<FilePlan<'a>>),
    Repair(Box<RepairPlan<'a>>),
    Operate(Box<OperationPlan<'a>>),
    Fence(Box<FencePlan<'a>>),
    Remove(Box<RemovalPlan<'a>>),
}

/// Changes no machine. Unless the engine holds the lease, the result is a preview that cannot be approved.
pub fn plan<'a: 'e, 'e>(
    engine: &'e Engine,
    goal: Goal<'a>,
    context: &'a Context,
) -> BoxFuture<'e, Result<Proposal<'a>, Refusal>> {
    Box::pin(async move {
        let begun = Instant::now();
        let opened = goal.opened();
        let policy = engine.policy().clone();
        let purpose = goal.purpose(&policy);
        let has_lease = engine.generation().await.is_some();
        let outdated = outdated::get(&context.pki(&opened.name)).map_err(Refusal::NoPlan)?;

        // An outdated state can make planning fail, with an error that would hide the cause.
        let findings = Findings::default();
        let facts = Facts { cluster: &opened.name, purpose, policy: &policy, has_lease, outdated, findings };
        guards::current_state(&facts, &Consent::default())?;

        let orders = goal.orders(engine, context).await.map_err(Refusal::NoPlan)?;
        Ok(Proposal { opened, context, orders, planning_time: begun.elapsed(), purpose, policy, has_lease, outdated })
    })
}

impl<'a> Goal<'a> {
    async fn orders(self, engine: &Engine, context: &'a Context) -> Result<Orders<'a>, Failure> {
        Ok(match self {
            Self::Apply(goal) => Orders::Apply(Box::new(Box::pin(goal.plan(engine, context)).await?)),
            Self::Repair(goal) => Orders::Repair(Box::new(Box::pin(goal.plan(engine, context)).await?)),
            Self::Operate(goal) => Orders::Operate(Box::new(Box::pin(goal.plan(engine, context)).await?)),
            Self::Fence(goal) => Orders::Fence(Box::new(Box::pin(goal.plan(engine, context)).await?)),
            Self::Remove(goal) => Orders::Remove(Box::new(Box::pin(goal.plan(engine, context)).await?)),
        })
    }

    fn opened(&self) -> &'a Opened {
        match self {
            Self::Apply(FileGoal { cluster, .. })
            | Self::Repair(RepairGoal { cluster, .. })
            | Self::Operate(OperationGoal { cluster, .. })
            | Self::Fence(FenceGoal { cluster, .. }) => &cluster.opened,
            Self::Remove(goal) => goal.opened,
        }
    }

    fn purpose(&self, policy: &Policy) -> Purpose {
        match self {
            Self::Apply(goal) => match goal.extent {
                Extent::Everything if goal.is_saved_file => Purpose::UpSaved,
                Extent::Everything => Purpose::Up,
                Extent::Edits | Extent::Nodes if policy.spare => Purpose::Start,
                Extent::Edits | Extent::Nodes => Purpose::Edit,
            },
            Self::Repair(RepairGoal { has_new_files: true, .. }) => Purpose::Rebuild,
            Self::Repair(_) => Purpose::Repair,
            Self::Operate(OperationGoal { initiator: Initiator::User, .. }) => Purpose::Operate,
            Self::Operate(_) => Purpose::AutomaticOperate,
            Self::Fence(FenceGoal { initiator: Initiator::User, .. }) => Purpose::Fence,
            Self::Fence(_) => Purpose::AutomaticFence,
            Self::Remove(RemovalGoal { initiator: Initiator::User, .. }) => Purpose::Down,
            Self::Remove(_) => Purpose::Expire,
        }
    }
}

impl Proposal<'_> {
    /// The entries. An operation on named nodes has none.
    pub fn plan(&self) -> Option<&Plan> {
        self.facts().findings.plan
    }

    pub(super) fn facts(&self) -> Facts<'_> {
        Facts {
            cluster: &self.opened.name,
            purpose: self.purpose,
            policy: &self.policy,
            has_lease: self.has_lease,
            outdated: self.outdated,
            findings: match &self.orders {
                Orders::Apply(plan) => plan.findings(),
                Orders::Repair(plan) => plan.findings(),
                Orders::Operate(plan) => plan.findings(),
                Orders::Fence(plan) => plan.findings(),
                Orders::Remove(plan) => plan.findings(),
            },
        }
    }
}
