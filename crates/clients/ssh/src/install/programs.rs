//! Finds the agent's program for each processor architecture.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

use muster_provider::{ProviderError, program_for, require_static};
use tokio::sync::Mutex;

use super::distribution::Distribution;
use super::upgrade;
use crate::{Payload, Problem, Session, SshError};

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
        let missing = |reason| SshError::new(session.target(), Problem::Architecture, reason);
        Box::pin(self.distribution(machine.trim()).await.map_err(missing)?.deliver(session)).await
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
