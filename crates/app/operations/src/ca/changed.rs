//! The result of a change of a CA.

use muster_app::code::ErrorCode;
use muster_app::document::Version;
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::{ExitStatus, HasStatus};
use muster_cluster::context::Context;
use schemars::JsonSchema;
use serde::Serialize;

use super::changes::OutdatedNode;
use super::views::{CaSummary, CertificateSummary};

const OUTDATED_HINT: &str = "they get it from `muster up`, `muster node start`, a controller, or this command again";

/// A CA after a change, or before its removal.
#[derive(Debug, Serialize, JsonSchema)]
pub struct ChangedCa {
    pub version: Version,
    pub authority: CaSummary,
    pub revoked: Vec<CertificateSummary>,
    /// The nodes that do not have the change.
    pub outdated: Vec<OutdatedNode>,
}

documents! {
    pub const DOCUMENTS:
    "ca-create" | "ca-import" | "ca-revoke" | "ca-rm" | "ca-rotate" => ChangedCa,
}

impl ChangedCa {
    /// Why the change is not complete.
    pub fn failure(&self) -> Option<Failure> {
        let (first, others) = self.outdated.split_first()?;
        let failure = Failure::of_nodes(&describe(first), others.len(), OUTDATED_HINT, self.status());
        Some(failure.because(ErrorCode::NodesUnreachable))
    }

    pub fn warn_of_outdated_nodes(&self, context: &Context) {
        for node in &self.outdated {
            context.reporter.warning(&describe(node));
        }
        if !self.outdated.is_empty() {
            context.reporter.hint(OUTDATED_HINT);
        }
    }
}

impl HasStatus for ChangedCa {
    fn status(&self) -> ExitStatus {
        if self.outdated.is_empty() { ExitStatus::DONE } else { ExitStatus::PARTLY }
    }
}

fn describe(node: &OutdatedNode) -> String {
    format!("{} does not have the change: {}", node.name(), node.reason)
}
