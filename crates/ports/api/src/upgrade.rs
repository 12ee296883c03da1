//! Defines the one protocol of owners and agents, and the bootstrap by which an owner upgrades an agent of any release.
//!
//! The routes below `/v1/` are the bootstrap, and never change incompatibly. All other routes are served below the number of
//! the protocol, so an agent with another number has none of them. See `docs/decisions/0129-one-protocol.md`.

use muster_types::upgrade::{is_newer, is_older};

use crate::{ApiError, StatusReply};

/// Raise its number with each change of a route, or of a node's document, that the other side would misread.
pub const PROTOCOL: &str = "protocol-2";

/// The code of the refusal of every route outside the bootstrap, if owner and agent have different numbers.
pub const OTHER_PROTOCOL: &str = "other_protocol";

/// The folder of an upgrade, in the agent's folder.
pub const FOLDER: &str = "upgrade";
/// In that folder: the former agent's program, or a link to it if it lies beside the installed program.
pub const FORMER: &str = "former";
/// In that folder: why the node has returned to its former agent.
pub const FAILURE: &str = "failure";

const BOOTSTRAP_PREFIX: &str = "/v1/";

/// A script that calls a function of `upgrade.sh` on a node.
pub fn script(function: &str) -> String {
    format!("folder={FOLDER} former={FORMER} failure={FAILURE}\n{}{function}", include_str!("upgrade.sh"))
}

/// The path at which an agent serves a route.
pub fn path_of(route: &str) -> String {
    if is_bootstrap(route) { route.to_owned() } else { format!("/{PROTOCOL}{route}") }
}

pub fn is_bootstrap(route: &str) -> bool {
    route.starts_with(BOOTSTRAP_PREFIX)
}

impl ApiError {
    pub fn other_protocol() -> Self {
        Self {
            code: OTHER_PROTOCOL.to_owned(),
            message: "its agent is of another release".to_owned(),
            hint: "`muster up` upgrades an older agent; for a newer one, install that release here".to_owned(),
        }
    }
}

impl StatusReply {
    /// Whether its agent accepts all requests of this program.
    pub fn speaks_protocol(&self) -> bool {
        self.protocol == PROTOCOL
    }

    /// A newer agent is never replaced by this program.
    pub fn needs_upgrade(&self) -> bool {
        is_older(&self.version) || !self.speaks_protocol() && !is_newer(&self.version)
    }
}
