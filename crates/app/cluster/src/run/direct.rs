//! Plans and approves changes that a command carries out itself, without a run of the engine.

use muster_app::error::Failure;
use muster_engine::{Engine, NewerOwner};

use crate::context::Context;
use crate::open::Opened;
use crate::run::guards::{self, Consent, Facts, Findings, Purpose, Refusal};
use crate::state::outdated::{self, Outdated};

/// The kinds of direct changes that guards tell apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DirectGoal {
    /// Changes a volume or the expiry, or takes or removes a snapshot.
    Adjust,
    /// Returns nodes to a snapshot or to their previous image, with the configuration that the state has for them.
    Revert,
    /// Changes the catalog of services, under the catalog's lock instead of the lease.
    Service,
    /// Lets a person or machine into the VPN. It takes no lease, since `up` may be waiting for that machine.
    Admit,
}

/// A direct change that is not approved yet.
pub struct DirectProposal<'a> {
    goal: DirectGoal,
    engine: &'a Engine,
    opened: &'a Opened,
    has_lease: bool,
    outdated: Option<Outdated>,
    newer_owner: Option<NewerOwner>,
    question: Option<String>,
}

/// Shows that all guards have admitted a direct change. Functions that change disks or images ask for it.
pub struct Permit(());

impl DirectGoal {
    /// Collects the facts for the guards. Changes nothing.
    pub async fn plan<'a>(
        self,
        engine: &'a Engine,
        opened: &'a Opened,
        context: &Context,
    ) -> Result<DirectProposal<'a>, Failure> {
        Ok(DirectProposal {
            goal: self,
            engine,
            opened,
            has_lease: engine.generation().await.is_some(),
            outdated: outdated::get(&context.pki(&opened.name))?,
            newer_owner: Box::pin(engine.ownership(&opened.name)).await?.newer_owner,
            question: None,
        })
    }
}

impl DirectProposal<'_> {
    /// Runs all guards. Pure.
    pub fn approve(&self, consent: &Consent) -> Result<Permit, Refusal> {
        let findings =
            Findings { newer_owner: self.newer_owner, question: self.question.as_deref(), ..Findings::default() };
        let facts = Facts {
            cluster: &self.opened.name,
            purpose: Purpose::Direct(self.goal),
            policy: self.engine.policy(),
            has_lease: self.has_lease,
            outdated: self.outdated,
            findings,
        };
        guards::check(&facts, consent).map(|()| Permit(()))
    }

    /// Approves a change whose steps may call for a question. Returns `None` if the user declines.
    pub async fn review(mut self, question: Option<String>, context: &Context) -> Result<Option<Permit>, Failure> {
        self.question = question;
        let question = match self.approve(&Consent::default()) {
            Err(Refusal::Unanswered(question)) => question,
            result => return Ok(Some(result?)),
        };
        if !context.confirm(question.text())? {
            return Ok(None);
        }

        // The lease may have been lost while the question was open.
        if self.has_lease {
            self.engine.lease(&self.opened.name).await?;
        }
        Ok(Some(self.approve(&Consent { answered: vec![question], ..Consent::default() })?))
    }
}
