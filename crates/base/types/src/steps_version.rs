//! Numbers the forms in which agents read steps.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The version of the list of steps in a node's document.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct StepsVersion(pub u32);

impl StepsVersion {
    pub const CURRENT: Self = Self(2);

    /// Agents before 0.5 get units and software as shell scripts.
    pub fn with_scripts() -> Self {
        Self(1)
    }
}

impl Default for StepsVersion {
    fn default() -> Self {
        Self::CURRENT
    }
}
