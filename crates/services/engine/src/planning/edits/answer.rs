//! Describes what a machine has said about its next document.

use std::collections::BTreeSet;

use muster_api::{Observed, Preview};
use muster_cloudinit::edit::{Found, UsedHost};
use muster_cloudinit::{Grant, StepHash};

pub(crate) enum Answer {
    Unasked,
    Preview(Box<NodePreview>),
    /// It would refuse the whole document.
    Refused {
        message: String,
        hint: &'static str,
    },
    /// It was asked in vain.
    Unknown {
        cause: String,
    },
}

pub(crate) struct NodePreview {
    pub(crate) reply: Preview,
    /// The steps that would not run.
    pub(crate) skipped: BTreeSet<StepHash>,
    /// How a host that is added compares with each step.
    pub(crate) observed: Option<Observed>,
}

impl Answer {
    pub(crate) fn preview(&self) -> Option<&NodePreview> {
        if let Self::Preview(preview) = self { Some(preview) } else { None }
    }

    /// Messages with their hints.
    pub(crate) fn refusals(&self) -> Vec<(&str, &str)> {
        match self {
            Self::Preview(preview) => {
                preview.reply.refusals.iter().map(|it| (it.message.as_str(), it.hint.as_str())).collect()
            }
            Self::Refused { message, hint } => vec![(message.as_str(), *hint)],
            Self::Unasked | Self::Unknown { .. } => Vec::new(),
        }
    }

    /// Empty unless a host that is added has answered.
    pub(crate) fn used_host(&self) -> UsedHost {
        self.preview().and_then(|preview| preview.observed.as_ref()).map(findings).unwrap_or_default()
    }
}

impl NodePreview {
    pub(crate) fn revoked(&self) -> Vec<Grant> {
        self.reply.revoked.iter().filter_map(|line| Grant::parse(line)).collect()
    }
}

pub(crate) fn findings(observed: &Observed) -> UsedHost {
    let mut host = UsedHost::default();
    for (id, differences) in &observed.steps {
        // A node names the step instead of a path if it could not compare it, or has left differences out.
        if differences.iter().any(|difference| difference.path == *id) {
            continue;
        }
        let found = if differences.is_empty() {
            Found::Same
        } else if differences.iter().all(|difference| difference.lacks.is_some()) {
            Found::Missing
        } else {
            Found::Different
        };
        host.steps.insert(id.clone(), found);
        host.lacking.extend(differences.iter().filter_map(|difference| difference.lacks.clone()));
    }
    host
}
