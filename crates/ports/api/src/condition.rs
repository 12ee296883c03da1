//! The health of one resource. Status, events, metrics and notifications all derive from these conditions.

use std::fmt;

use muster_types::{ResourceKind, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The health of one resource of a cluster.
#[derive(Debug, Clone, PartialEq, Eq, JsonSchema, Serialize, Deserialize)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub struct Condition {
    pub kind: ResourceKind,
    /// Unique within its kind.
    pub name: String,
    pub state: HealthState,
    /// Why it is in this state.
    pub cause: String,
    /// What to do; empty if nothing is needed.
    pub remedy: String,
    /// When it expires, unless it is renewed or extended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Timestamp>,
    /// When it was first seen in this state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Timestamp>,
    /// The failing health checks of a node that was ready, each with its reason.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failing_checks: Vec<String>,
}

/// Ordered from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, JsonSchema, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum HealthState {
    Healthy,
    /// Stopped or drained on request.
    Inactive,
    /// Being set up, started, stopped or removed.
    Changing,
    /// It works, but needs attention.
    Warning,
    /// It could not be observed.
    Unknown,
    Failed,
}

impl Condition {
    pub fn new(kind: ResourceKind, name: impl Into<String>, state: HealthState, cause: impl Into<String>) -> Self {
        Self {
            kind,
            name: name.into(),
            state,
            cause: cause.into(),
            remedy: String::new(),
            deadline: None,
            since: None,
            failing_checks: Vec::new(),
        }
    }

    /// Healthy resources get no remedy.
    #[must_use]
    pub fn with_remedy(self, remedy: impl Into<String>) -> Self {
        if self.state == HealthState::Healthy { self } else { Self { remedy: remedy.into(), ..self } }
    }

    #[must_use]
    pub fn with_deadline(self, deadline: Option<Timestamp>) -> Self {
        Self { deadline, ..self }
    }

    /// Identifies the resource within its cluster.
    pub fn key(&self) -> (ResourceKind, &str) {
        (self.kind, &self.name)
    }

    /// `service/db`, as `muster explain` accepts it.
    pub fn resource(&self) -> String {
        format!("{}/{}", self.kind, self.name)
    }

    pub fn needs_attention(&self) -> bool {
        self.state >= HealthState::Warning
    }

    /// Whether it should work, but is not known to.
    pub fn is_outage(&self) -> bool {
        self.state >= HealthState::Unknown
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}: {}", self.resource(), self.state.as_str(), self.cause)
    }
}

impl HealthState {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Inactive => "inactive",
            Self::Changing => "changing",
            Self::Warning => "warning",
            Self::Unknown => "unknown",
            Self::Failed => "failed",
        }
    }
}
