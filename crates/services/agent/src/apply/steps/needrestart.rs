//! Keeps needrestart from restarting the agent, which would end its commands and stop its services.
//!
//! The agent uses no library of the system, but the programs that it starts are in its unit.

use super::context::Machine;

const SETTINGS: &str = "/etc/needrestart/needrestart.conf";
/// Like the agent's unit, it is removed with the agent.
const EXEMPTION: &str = "/etc/needrestart/conf.d/muster-agent.conf";
const TEXT: &str = "# Written by Muster's agent, whose restart would end its commands and stop its services.\n\
                    $nrconf{override_rc}{qr(^muster-agent\\.service$)} = 0;\n";

/// Does nothing on a machine without needrestart.
pub(in crate::apply) fn exempt_agent(machine: &Machine) {
    let path = machine.inside(EXEMPTION);
    if machine.inside(SETTINGS).exists()
        && !path.exists()
        && let Err(error) = muster_stdx::write_atomic(&path, TEXT.as_bytes(), 0o644)
    {
        tracing::warn!(%error, "cannot exempt the agent from needrestart");
    }
}
