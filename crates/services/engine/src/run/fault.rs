//! Defines the failure of one node, which does not affect the others.

use muster_provider::ProviderError;
use muster_stdx::chain;

use crate::EngineError;

/// How many of the last lines of output are kept with a failure.
pub(crate) const LOG_LINES_MAX: usize = 20;

/// Why a node is not ready, with everything that the user needs to fix it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Fault {
    pub(crate) reason: String,
    /// The configuration step or check that failed.
    pub(crate) step: Option<String>,
    pub(crate) log: Vec<String>,
    pub(crate) hint: String,
    pub(crate) timed_out: bool,
    /// The provider may have executed the call although it failed, so the intent stays open.
    pub(crate) uncertain: bool,
    /// The change was refused before it began, so the node works as before.
    pub(crate) is_untouched: bool,
}

impl Fault {
    pub(crate) fn new(reason: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { reason: reason.into(), hint: hint.into(), ..Self::default() }
    }

    pub(crate) fn timeout(reason: impl Into<String>, hint: impl Into<String>) -> Self {
        Self { timed_out: true, ..Self::new(reason, hint) }
    }

    pub(crate) fn provider(error: &ProviderError) -> Self {
        let hint = if error.hint.is_empty() {
            "run the same command again when the provider is available; finished work is kept".to_owned()
        } else {
            error.hint.clone()
        };
        Self::new(chain(error), hint)
    }
}

/// A failure of one node, or an error that aborts the whole run.
#[derive(Debug)]
pub(crate) enum Stop {
    Node(Box<Fault>),
    Run(Box<EngineError>),
}

impl From<Fault> for Stop {
    fn from(fault: Fault) -> Self {
        Self::Node(Box::new(fault))
    }
}

impl From<EngineError> for Stop {
    fn from(error: EngineError) -> Self {
        Self::Run(Box::new(error))
    }
}
