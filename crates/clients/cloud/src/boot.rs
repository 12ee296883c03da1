//! Waits until a booting machine answers, and installs its agent if it has none.

use std::collections::HashMap;
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use muster_api::AGENT_PORT;
use muster_provider::{Machine, MachineState, ProviderError};
use muster_ssh::install::{self, PROGRAM, Programs};
use muster_ssh::{Payload, Problem, Session, SshError};
use muster_stdx::{Backoff, chain};
use muster_types::shell::quote;
use muster_types::{MachineId, Redacted};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until, timeout};

use crate::Result;
use crate::listing::CloudMachine;
use crate::routes::{Route, Routes, SSH_PORT};
use crate::scope::{Scope, if_exists, pending};

const PROBE_EVERY: Duration = Duration::from_millis(250);
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long after sshd an installed agent may start before it is started over `ssh`.
const AGENT_START: Duration = Duration::from_secs(30);
/// How long a machine may be unusable after the cloud has reported it as running.
const BOOT_TIMEOUT: Duration = Duration::from_mins(10);

/// A place in the cloud from which machines download the agent faster than the owner can send it.
#[async_trait]
pub trait Mirror: Send + Sync {
    /// Stores the program if it is not there, and returns a URL that needs no credentials.
    async fn url(&self, program: &Payload) -> Result<Redacted<String>>;
}

pub(crate) struct Boots {
    pub(crate) scope: Scope,
    pub(crate) routes: Arc<Routes>,
    pub(crate) programs: Programs,
    pub(crate) mirror: Option<Arc<dyn Mirror>>,
    /// What each machine is waited for.
    pub(crate) reasons: Mutex<HashMap<MachineId, String>>,
}

/// The progress of one boot.
struct Progress {
    sshd_since: Option<Instant>,
    logins: Backoff,
    /// For refused keys. OpenSSH counts five seconds for each, and blocks an address that owes fifteen.
    refusals: Backoff,
}

impl Boots {
    /// Probes the machine itself, which shows the end of its boot sooner than the cloud's list, and without calls.
    pub(crate) async fn wait(&self, id: &MachineId) -> Result<Machine> {
        let listing = &self.routes.listing;
        let is_down = |found: Option<&CloudMachine>| {
            !found.is_some_and(|found| matches!(found.machine.state, MachineState::Creating | MachineState::Running))
        };
        let result = tokio::select! {
            // Listing changes nothing, and an interrupted installation is repeated.
            down = listing.until(id, is_down) => down?.map(|found| found.machine).ok_or_else(|| listing.missing("wait for", id)),
            up = Box::pin(self.reach(id)) => up,
        };
        self.reasons.lock().remove(id);
        result
    }

    async fn reach(&self, id: &MachineId) -> Result<Machine> {
        let logins = Backoff::from_millis(250, 5000);
        let mut progress = Progress { sshd_since: None, logins, refusals: Backoff::from_millis(1000, 5000) };
        let mut running_since = None;
        self.set_reason(id, "the cloud to start it".to_owned());
        loop {
            let next = Instant::now() + PROBE_EVERY;
            if let Some(found) = self.routes.listing.known(id) {
                if self.attempt(&found, &mut progress).await? {
                    self.scope.documents().remove(&pending(&found.machine.token))?;
                    return Ok(Machine { state: MachineState::Running, ..found.into_listed() });
                }
                let is_running = found.machine.state == MachineState::Running;
                if is_running && running_since.get_or_insert_with(Instant::now).elapsed() > BOOT_TIMEOUT {
                    return Err(self.late(id, &progress));
                }
            }
            sleep_until(next).await;
        }
    }

    /// Returns whether the agent runs.
    async fn attempt(&self, found: &CloudMachine, progress: &mut Progress) -> Result<bool> {
        let id = &found.machine.id;
        let Some(route) = self.routes.to(found) else { return Ok(false) };
        if let Some(hosts) = &route.through
            && let Err(error) = self.routes.forwarder(hosts).await
        {
            self.set_reason(id, format!("the host that it is reached through: {error}"));
            return Ok(false);
        }
        let Some(sshd_since) = progress.sshd_since else {
            // A starting machine drops packets, and TCP repeats them only after a second. A jump host would keep a socket for
            // each attempt, and a distant machine needs the full time at some point.
            let is_starting = found.machine.state == MachineState::Creating && route.through.is_none();
            let limit = if is_starting { PROBE_EVERY } else { PROBE_TIMEOUT };
            let (agent, sshd) =
                tokio::join!(self.probe(&route, AGENT_PORT, limit), self.probe(&route, SSH_PORT, limit));
            if sshd.is_ok() {
                progress.sshd_since = Some(Instant::now());
            } else if found.machine.state == MachineState::Running {
                self.set_reason(id, format!("port {SSH_PORT} of {}", route.address));
            }
            return Ok(agent.is_ok());
        };
        let Err(silence) = self.probe(&route, AGENT_PORT, PROBE_TIMEOUT).await else { return Ok(true) };
        let is_new = self.scope.documents().contains(&pending(&found.machine.token))?;
        let has_agent = found.brings_agent || !is_new;
        if has_agent && silence == ErrorKind::ConnectionRefused && sshd_since.elapsed() < AGENT_START {
            self.set_reason(id, "its agent to start".to_owned());
            return Ok(false);
        }
        let started = match self.root(found).await {
            Ok(session) if is_new => self.install(id, &session).await,
            Ok(session) => install::start(&session).await,
            Err(error) => Err(error),
        };
        let Err(error) = started else { return Ok(true) };
        if is_new && error.problem == Problem::Denied {
            // cloud-init may still replace the host key of the image.
            if_exists(fs_err::remove_file(self.routes.logins.host_key(id)))?;
            self.set_reason(id, "cloud-init to run its user data".to_owned());
            progress.refusals.wait().await;
        } else if error.problem.is_temporary() {
            self.set_reason(id, format!("a log-in: {}", error.problem));
            progress.logins.wait().await;
        } else {
            return Err(self.failed(id, error));
        }
        Ok(false)
    }

    async fn probe(&self, route: &Route, port: u16, limit: Duration) -> std::result::Result<(), ErrorKind> {
        let opened = timeout(limit, Box::pin(self.routes.open(route, port))).await.map_err(|_| ErrorKind::TimedOut)?;
        opened.map(drop).map_err(|error| error.kind())
    }

    pub(crate) async fn root(&self, found: &CloudMachine) -> std::result::Result<Session, SshError> {
        self.routes.log_in(found).await?.as_root(None).await
    }

    pub(crate) async fn install(&self, id: &MachineId, session: &Session) -> std::result::Result<(), SshError> {
        self.set_reason(id, "the transfer of its agent".to_owned());
        if let Some(mirror) = &self.mirror
            && let Err(error) = self.download(mirror.as_ref(), session).await
        {
            tracing::warn!(machine = %id, "the agent is sent over ssh instead: {}", chain(&error));
        }
        install::install(session, &self.programs, None).await
    }

    /// The installation then finds the program in place, and checks its hash before it runs it.
    async fn download(&self, mirror: &dyn Mirror, session: &Session) -> Result<()> {
        const OPERATION: &str = "download the agent";
        let failed = |error: SshError| error.for_provider(OPERATION);
        let machine = session.run("uname -m").await.and_then(muster_ssh::Output::text).map_err(failed)?;
        let program = self.programs.for_machine(machine.trim()).await;
        let program = program.map_err(|reason| ProviderError::permanent(OPERATION, reason))?;
        let url = quote(mirror.url(&program).await?.expose());
        let script = format!(
            "printf 'url = \"%s\"\\n' {url} | curl -fsS --connect-timeout 5 --max-time 120 --create-dirs -K - -o {PROGRAM}.new \
             && chmod 755 \"$(dirname {PROGRAM})\" && mv {PROGRAM}.new {PROGRAM}"
        );
        session.run(&script).await.and_then(muster_ssh::Output::text).map(drop).map_err(failed)
    }

    pub(crate) fn failed(&self, id: &MachineId, error: SshError) -> ProviderError {
        let has_other_key = error.problem == Problem::HostKeyChanged;
        let error = error.for_provider("install the agent").machine(id);
        let file = self.routes.logins.host_key(id);
        if has_other_key {
            error.hint(format!("if you have changed it, empty the file {}", file.display()))
        } else {
            error
        }
    }

    fn set_reason(&self, id: &MachineId, reason: String) {
        self.reasons.lock().insert(id.clone(), reason);
    }

    fn late(&self, id: &MachineId, progress: &Progress) -> ProviderError {
        let reason = self.reasons.lock().get(id).cloned().unwrap_or_default();
        let message = format!("waited {} minutes for {reason}", BOOT_TIMEOUT.as_secs() / 60);
        let hint = match progress.sshd_since {
            Some(_) => "the image needs cloud-init, useradd and sudo; `muster logs NODE --console` shows its boot",
            None => {
                "allow port 22 from here in its security groups; for private addresses, set `jump` or give one node a public address"
            }
        };
        ProviderError::permanent("wait for", message).machine(id).hint(hint)
    }
}
