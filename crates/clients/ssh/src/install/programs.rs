//! Finds the agent's program for each processor architecture.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use muster_provider::{ProviderError, program_for, require_static};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::distribution::Distribution;
use super::{NOT_EXECUTABLE, PROGRAM, upgrade};
use crate::session::ProgramCopy;
use crate::{Payload, Problem, Session, SshError};

const TRANSFER_TIMEOUT: Duration = Duration::from_mins(10);

/// This program, which is also the agent, and builds for other architectures next to it, such as `muster-aarch64`. Hosts that are
/// installed with the same instance get the program from each other.
pub struct Programs {
    own: PathBuf,
    /// By architecture; read when the first host needs it.
    ready: Mutex<HashMap<String, Arc<Distribution>>>,
}

impl Programs {
    pub fn new(own: impl Into<PathBuf>) -> Self {
        Self { own: own.into(), ready: Mutex::default() }
    }

    /// Refuses a program that may not start on other systems.
    pub fn check(&self) -> Result<(), ProviderError> {
        require_static(&self.own, "other hosts")
    }

    /// `machine` is what `uname -sm` prints. An error names the program that is missing or does not fit.
    pub async fn for_machine(&self, machine: &str) -> Result<Arc<Payload>, String> {
        Ok(Arc::clone(&self.distribution(machine).await?.payload))
    }

    /// Copies the matching program to a host. Needs root's rights. Returns false if the host already had it, or has a
    /// newer release, which is never replaced.
    pub async fn deliver(&self, session: &Session) -> Result<bool, SshError> {
        let found = session.run(&format!("uname -sm && {}", upgrade::print_installed_release())).await?.text()?;
        let (machine, installed) = found.split_once('\n').unwrap_or((&found, ""));
        if !upgrade::prepare(session, installed).await? {
            return Ok(false);
        }
        Box::pin(self.distribution_for(session, machine).await?.deliver(session)).await
    }

    /// Runs a hidden command of this program on a host, and returns its output. Needs root's rights. Nothing stays on
    /// the host after the connection, and `deliver` does not send the program again.
    pub async fn run(
        &self,
        session: &Session,
        command: &str,
        input: &[u8],
        limit: Duration,
    ) -> Result<String, SshError> {
        let machine = session.run("uname -sm").await?.text()?;
        let late = |what: &str| SshError::new(session.target(), Problem::Failed, format!("{what} takes too long"));
        let distribution = self.distribution_for(session, &machine).await?;
        let copy = timeout(TRANSFER_TIMEOUT, Box::pin(distribution.lend(session))).await;
        let copy = copy.map_err(|_| late("the transfer of the program"))??;

        let script = format!("{}exec {} {command}", copy.open(), ProgramCopy::OPENED);
        let output = timeout(limit, session.feed(&script, input)).await.map_err(|_| late("its answer"))??;
        if output.code == NOT_EXECUTABLE {
            return Err(SshError::new(session.target(), Problem::NoExecute, PROGRAM));
        }
        output.text()
    }

    async fn distribution_for(&self, session: &Session, machine: &str) -> Result<Arc<Distribution>, SshError> {
        let missing = |reason| SshError::new(session.target(), Problem::Architecture, reason);
        self.distribution(machine.trim()).await.map_err(missing)
    }

    async fn distribution(&self, machine: &str) -> Result<Arc<Distribution>, String> {
        let machine = machine.strip_prefix("Linux ").unwrap_or(machine);
        let mut ready = self.ready.lock().await;
        if let Some(known) = ready.get(machine) {
            return Ok(Arc::clone(known));
        }
        let path = program_for(&self.own, machine)?;
        let payload = Payload::of_file(&path).await.map_err(|error| error.to_string())?;
        let distribution = Arc::new(Distribution::new(payload));
        ready.insert(machine.to_owned(), Arc::clone(&distribution));
        Ok(distribution)
    }
}
