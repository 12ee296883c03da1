//! Plans and approves changes that a command carries out itself, without a run of the engine.

mod permit;

use muster_app::error::Failure;
use muster_app::question::Question;
use muster_engine::{Engine, NewerOwner};
use muster_plan::Policy;
use muster_store::Lease;
use muster_types::{ClusterName, NodeName};

use crate::context::Context;
use crate::guards::{self, Consent, Facts, Findings, Purpose, Refusal};
use crate::open::Opened;
use crate::state::outdated::{self, Outdated};

/// The kinds of direct changes that guards tell apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DirectGoal {
    /// Changes a volume, the expiry or kept items, or takes or removes a snapshot.
    Adjust,
    /// Returns nodes to a snapshot or to their previous image, with the configuration that the state has for them.
    Revert,
    /// Changes the catalog of services, under the catalog's lock instead of the lease.
    Service,
    /// Lets a person or machine into the VPN. It takes no lease, since `up` may be waiting for that machine.
    Admit,
    /// Ends access to the VPN, or on a node that has missed a run. No guard makes it wait.
    Revoke,
    /// Rebuilds the state from the machines. It is the remedy for another owner and for an outdated state.
    Adopt,
    /// Removes or forgets what belongs to no recorded node.
    Sweep,
}

/// A direct change that is not approved yet.
pub struct DirectProposal<'a> {
    goal: DirectGoal,
    cluster: &'a ClusterName,
    engine: Option<&'a Engine>,
    has_lease: bool,
    outdated: Option<Outdated>,
    newer_owner: Option<NewerOwner>,
    question: Option<Question>,
    protected: Vec<NodeName>,
}

/// Shows that all guards have admitted a direct change. Its methods make the change.
pub struct Permit(DirectGoal);

impl DirectGoal {
    /// Collects the facts for the guards. Changes nothing.
    pub async fn plan<'a>(
        self,
        engine: &'a Engine,
        opened: &'a Opened,
        context: &Context,
    ) -> Result<DirectProposal<'a>, Failure> {
        let mut proposal = DirectProposal::new(self, &opened.name);
        proposal.engine = Some(engine);
        proposal.has_lease = engine.generation().await.is_some();
        proposal.outdated = outdated::get(&context.pki(&opened.name))?;
        if self.needs_ownership() {
            proposal.newer_owner = Box::pin(engine.ownership(&opened.name)).await?.newer_owner;
        }
        Ok(proposal)
    }

    /// Plans and approves a change that asks no question.
    pub async fn permit(self, engine: &Engine, opened: &Opened, context: &Context) -> Result<Permit, Failure> {
        Ok(self.plan(engine, opened, context).await?.approve(&Consent::default())?)
    }

    /// Hubs refuse a previous owner themselves, and what is swept has no owner.
    pub(super) fn needs_ownership(self) -> bool {
        !matches!(self, Self::Revoke | Self::Adopt | Self::Sweep)
    }
}

impl<'a> DirectProposal<'a> {
    fn new(goal: DirectGoal, cluster: &'a ClusterName) -> Self {
        Self {
            goal,
            cluster,
            engine: None,
            has_lease: false,
            outdated: None,
            newer_owner: None,
            question: None,
            protected: Vec::new(),
        }
    }

    /// Plans the end of an access. It reads nothing, so it can neither wait nor fail.
    pub fn revocation(cluster: &'a ClusterName) -> Self {
        Self::new(DirectGoal::Revoke, cluster)
    }

    /// Plans a sweep under the lease of a cluster that may have neither a record nor keys.
    pub async fn sweep(lease: &'a Lease, context: &Context) -> Result<Self, Failure> {
        let cluster = &lease.cluster;
        let is_recorded = context.store()?.cluster(cluster).await?.is_some();
        let outdated = if is_recorded { outdated::get(&context.pki(cluster))? } else { None };
        Ok(Self { has_lease: true, outdated, ..Self::new(DirectGoal::Sweep, cluster) })
    }

    /// Names the protected nodes whose data the change may destroy. The engine's policy has to allow that.
    pub fn destroying(self, protected: Vec<NodeName>) -> Self {
        Self { protected, ..self }
    }

    /// Runs all guards. Pure.
    pub fn approve(&self, consent: &Consent) -> Result<Permit, Refusal> {
        let default_policy = Policy::default();
        let findings = Findings {
            newer_owner: self.newer_owner.clone(),
            question: self.question.as_ref().map(|question| question.text.as_str()),
            protected: &self.protected,
            ..Findings::default()
        };
        let facts = Facts {
            cluster: self.cluster,
            purpose: Purpose::Direct(self.goal),
            policy: self.engine.map_or(&default_policy, Engine::policy),
            has_lease: self.has_lease,
            outdated: self.outdated,
            findings,
        };
        guards::check(&facts, consent).map(|()| Permit(self.goal))
    }

    /// Approves a change whose steps may call for a question. Returns `None` if the user declines.
    pub async fn review(mut self, question: Option<Question>, context: &Context) -> Result<Option<Permit>, Failure> {
        self.question = question;
        let question = match self.approve(&Consent::default()) {
            Err(Refusal::Unanswered(question)) => question,
            result => return Ok(Some(result?)),
        };
        if let Some(asked) = &self.question
            && !context.ask(asked)?
        {
            return Ok(None);
        }

        // The lease may have been lost while the question was open.
        if let Some(engine) = self.engine.filter(|_| self.has_lease) {
            engine.lease(self.cluster).await?;
        }
        Ok(Some(self.approve(&Consent { answered: vec![question], ..Consent::default() })?))
    }
}
