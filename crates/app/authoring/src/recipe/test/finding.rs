//! Defines what a scenario can find wrong.

use std::fmt;

use muster_types::NodeName;
use schemars::JsonSchema;
use serde::Serialize;

/// One failure of a scenario. All fields but `message` are the same in each run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, JsonSchema)]
#[schemars(rename = "ScenarioFinding")]
pub struct Finding {
    pub code: Code,
    /// The change after which it was found: `set NAME`, `unset NAME`, `remove`, `put back` or `upgrade`.
    pub step: Option<String>,
    pub node: Option<NodeName>,
    /// A path, a unit, or a port such as `tcp/80`.
    pub subject: Option<String>,
    /// Text for people.
    pub message: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[schemars(rename = "ScenarioFindingCode")]
pub enum Code {
    /// A command failed, and the scenario could not go on.
    CommandFailed,
    /// `muster up` failed, or refused a change that it should apply.
    UpFailed,
    /// `muster up` did not refuse the change with the expected text.
    NotRefused,
    /// The plan still has something to do, or the change needs a new machine.
    NotApplied,
    /// A command of `verify`, `undone` or `removed` failed.
    VerifyFailed,
    /// A command of `load` or `work_verify` failed.
    WorkInterrupted,
    /// A node got another machine.
    MachineReplaced,
    /// A machine with data can be removed without `--allow-destroy`.
    DataUnprotected,
    /// The recipe cannot be put back without `--allow-destroy`.
    ReturnRefused,
    /// A file that left the configuration is still there.
    FileLeft,
    /// A file does not have its former content, mode and owner.
    FileChanged,
    /// A unit is active or enabled, but should not be.
    UnitLeft,
    /// A unit should be active or enabled, but is not.
    UnitMissing,
    /// A port is open, but should not be.
    PortLeft,
    /// A port should be open, but is not.
    PortMissing,
    /// A port answers a machine outside the cluster, and is declared neither as public nor as having a safe login.
    PortExposed,
    /// An entry of `ignore` in a built-in recipe matches nothing.
    IgnoreUnused,
    /// A built-in recipe ignores an open port or a running unit that is not listed as kept.
    IgnoredNotKept,
}

impl Code {
    pub(super) fn ends_scenario(self) -> bool {
        matches!(self, Self::CommandFailed | Self::UpFailed | Self::NotRefused)
    }
}

impl Finding {
    pub(super) fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, step: None, node: None, subject: None, message: message.into() }
    }

    pub(super) fn on(self, node: &NodeName) -> Self {
        Self { node: Some(node.clone()), ..self }
    }

    pub(super) fn about(self, subject: &str) -> Self {
        Self { subject: Some(subject.to_owned()), ..self }
    }
}

impl From<String> for Finding {
    fn from(output: String) -> Self {
        Self::new(Code::CommandFailed, output)
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let place = [self.step.as_deref(), self.node.as_ref().map(NodeName::as_str), self.subject.as_deref()];
        for part in place.into_iter().flatten() {
            write!(f, "{part}: ")?;
        }
        f.write_str(&self.message)
    }
}
