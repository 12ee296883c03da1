//! Turns a proposal into the only value that can be executed.

use muster_app::error::Failure;

use crate::guards::{self, Consent, Refusal};
use crate::run::FilePlan;
use crate::run::planning::{Orders, Proposal};

/// A proposal that all guards have admitted.
pub struct Approved<'a>(Proposal<'a>);

/// A proposal that a guard has refused. It may be submitted again with more consent.
pub struct Refused<'a> {
    pub proposal: Proposal<'a>,
    pub refusal: Refusal,
}

/// Runs all guards. Pure.
pub fn approve<'a>(proposal: Proposal<'a>, consent: &Consent) -> Result<Approved<'a>, Box<Refused<'a>>> {
    match guards::check(&proposal.facts(), consent) {
        Ok(()) => Ok(Approved(proposal)),
        Err(refusal) => Err(Box::new(Refused { proposal, refusal })),
    }
}

impl<'a> Approved<'a> {
    pub fn proposal(&self) -> &Proposal<'a> {
        &self.0
    }

    /// Its plan, if that begins with upgrades of agents.
    pub(super) fn upgrades(&self) -> Option<&FilePlan<'a>> {
        let Orders::Apply(plan) = &self.0.orders else { return None };
        (!plan.upgrades.is_empty()).then_some(plan)
    }

    pub(super) fn into_proposal(self) -> Proposal<'a> {
        self.0
    }
}

impl From<Box<Refused<'_>>> for Failure {
    fn from(refused: Box<Refused<'_>>) -> Self {
        refused.refusal.into()
    }
}
