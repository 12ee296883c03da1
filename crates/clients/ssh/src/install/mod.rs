//! Installs the agent on a host over `ssh`, with a service that starts it at boot, and removes both.

mod copy;
mod distribution;
pub(crate) mod first_contact;
mod programs;
mod server;
mod upgrade;

use muster_stdx::AgentUnit;
use muster_types::Redacted;
use muster_types::shell::quote;

pub use first_contact::{PASSWORD_VARIABLE, PublicKey};
pub use programs::Programs;
pub use server::serve_program;

use crate::session::Session;
use crate::{Problem, SshError};

/// The agent's program on a host.
pub const PROGRAM: &str = "/usr/local/lib/muster/muster";

/// Shell functions that control the agent, also for scripts of other crates. They need no variables, and never exit the script.
pub const FUNCTIONS: &str = include_str!("functions.sh");
const INSTALL: &str = include_str!("install.sh");
/// Removes the agent; follows `FUNCTIONS`.
pub const REMOVE: &str = include_str!("remove.sh");
const START: &str = "ensure_init; start_agent";
const STATE: &str = "ensure_init; agent_runs && echo runs; cat /proc/sys/kernel/random/boot_id";
const OPENRC: &str = include_str!("muster-agent.openrc");
const SUPERVISE: &str = include_str!("supervise.sh");

/// The exit code of shells for a file that is not executable.
const NOT_EXECUTABLE: i32 = 126;

/// The state of an agent and its host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AgentState {
    pub runs: bool,
    /// Changes with each boot.
    pub boot_id: String,
}

/// Copies the agent and its bootstrap document (`muster_api::Bootstrap` as JSON) to a host, and starts it. Needs a session with
/// root's rights. Idempotent; a different program or document restarts the agent. Without a document, the existing one is kept.
pub async fn install(
    session: &Session,
    programs: &Programs,
    bootstrap: Option<&Redacted<String>>,
) -> Result<(), SshError> {
    let sent = programs.deliver(session).await?;
    let output = session.run(&script(sent, bootstrap.map_or("", |text| text.expose()))).await?;
    if output.code == NOT_EXECUTABLE {
        return Err(SshError::new(session.target(), Problem::NoExecute, PROGRAM));
    }
    output.text().map(drop)
}

/// The script that installs the agent once its program is on the host. An empty `bootstrap` keeps the existing document.
pub fn script(is_new_program: bool, bootstrap: &str) -> String {
    let unit = AgentUnit::on_host(&format!("{PROGRAM} machine-agent")).text();
    let variables = [
        ("changed", if is_new_program { "yes" } else { "no" }),
        ("bootstrap", bootstrap),
        ("unit", &unit),
        ("openrc", OPENRC),
        ("supervise", SUPERVISE),
    ];
    let variables =
        variables.iter().flat_map(|(name, value)| [(*name).to_owned(), "=".to_owned(), quote(value), "\n".to_owned()]);
    let variables: String = variables.collect();
    format!("{FUNCTIONS}{variables}{INSTALL}")
}

/// Starts an installed agent that does not run, for example after the boot of a host without a service manager.
pub async fn start(session: &Session) -> Result<(), SshError> {
    session.run(&format!("{FUNCTIONS}{START}")).await?.text().map(drop)
}

/// Starts a reboot of the host; does not wait for it.
pub async fn order_reboot(session: &Session) -> Result<(), SshError> {
    // Delays the reboot, so that the response arrives first.
    const REBOOT: &str = "if [ -d /run/systemd/system ]; then order='systemctl reboot'; else order=reboot; fi
command -v ${order%% *} >/dev/null || { echo 'the program `reboot` is missing' >&2; exit 1; }
(sleep 0.5; $order) </dev/null >/dev/null 2>&1 &";
    match session.run(REBOOT).await {
        Ok(output) => output.text().map(drop),
        Err(error) if error.problem == Problem::Lost => Ok(()),
        Err(error) => Err(error),
    }
}

pub async fn state(session: &Session) -> Result<AgentState, SshError> {
    let text = session.run(&format!("{FUNCTIONS}{STATE}")).await?.text()?;
    let runs = text.starts_with("runs\n");
    Ok(AgentState { runs, boot_id: text.lines().last().unwrap_or_default().to_owned() })
}

/// Stops the agent and its processes, and removes it with its service and data. Succeeds if there is no agent; an error names what
/// could not be removed.
pub async fn remove(session: &Session) -> Result<(), SshError> {
    session.run(&format!("{FUNCTIONS}lock_host\n{REMOVE}")).await?.text().map(drop)
}
