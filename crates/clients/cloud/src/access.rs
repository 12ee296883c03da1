//! Everything that a provider does on its machines rather than through the cloud's API.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use muster_provider::{Dialer, Finding, LoginKey, Machine, MachineRequest, MachineState, ProviderError, Tags};
use muster_ssh::install::{self, Programs};
use muster_ssh::{Problem, Session};
use muster_types::MachineId;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::Result;
use crate::boot::{Boots, Mirror};
use crate::listing::Listing;
use crate::logins::Logins;
use crate::routes::Routes;
use crate::scope::{Scope, pending};
use crate::user_data::{self, Extras};

/// Clouds reset a machine that has ignored a reboot for some minutes.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_mins(5);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

#[async_trait]
pub trait Access: Send + Sync {
    /// Changes with each boot. `None` if the machine cannot be asked.
    async fn boot_id(&self, _id: &MachineId) -> Option<String> {
        None
    }

    /// Must be called before each create.
    async fn user_data(&self, request: &MachineRequest, extras: &Extras) -> Result<String>;

    /// Implements `Provider::list`. A machine is `Creating` until its agent is installed.
    async fn list(&self, tags: &Tags) -> Result<Vec<Machine>>;

    /// Implements `Provider::wait_running`.
    async fn wait_running(&self, id: &MachineId) -> Result<Machine>;

    /// Sends the order, and returns when the machine has gone down: clouds only queue a reboot.
    async fn reboot(&self, id: &MachineId, order: BoxFuture<'_, Result<()>>) -> Result<()>;

    /// An order for `reboot` that needs no cloud: the machine is told over `ssh`.
    async fn order_reboot(&self, id: &MachineId) -> Result<()>;

    /// Replaces the agent of a running machine by this program.
    async fn update_agent(&self, id: &MachineId) -> Result<()>;

    /// Implements `Provider::waiting_for`.
    fn waiting_for(&self, id: &MachineId) -> Option<String>;

    /// Checks whether this machine has what it needs to reach others.
    async fn diagnose(&self) -> Finding;

    fn dialer(self: Arc<Self>) -> Arc<dyn Dialer>;

    fn login_key(&self) -> Option<&dyn LoginKey> {
        None
    }
}

pub struct AccessSettings {
    pub scope: Scope,
    pub runtime_dir: PathBuf,
    /// The agent's program.
    pub program: PathBuf,
    /// Replaces `~/.ssh/config`.
    pub ssh_config: Option<PathBuf>,
    /// In the format of `ProxyJump`.
    pub jump: Option<String>,
}

pub struct SshAccess(Boots);

impl SshAccess {
    pub fn new(settings: AccessSettings, listing: Arc<Listing>) -> Result<Self> {
        let AccessSettings { scope, runtime_dir, program, ssh_config, jump } = settings;
        // It is written to a configuration file of `ssh`.
        let jump = jump.map(|hosts| hosts.replace(", ", ","));
        for host in jump.iter().flat_map(|hosts| hosts.split(',')) {
            let checked = host.parse::<muster_ssh::Target>().and_then(|target| target.check());
            checked.map_err(|error| ProviderError::permanent("read `jump`", error.to_string()))?;
        }
        let routes = Arc::new(Routes::new(listing, Logins::new(&scope, runtime_dir, ssh_config), jump));
        Ok(Self(Boots { scope, routes, programs: Programs::new(program), mirror: None, reasons: Mutex::default() }))
    }

    pub fn with_mirror(self, mirror: Option<Arc<dyn Mirror>>) -> Self {
        Self(Boots { mirror, ..self.0 })
    }

    /// Logs in to a running machine, with root's rights.
    pub async fn root(&self, id: &MachineId) -> Result<Session> {
        let listing = &self.0.routes.listing;
        listing.refresh_if_old().await?;
        let found = listing.known(id).ok_or_else(|| listing.missing("log in", id))?;
        self.0.root(&found).await.map_err(|error| self.0.failed(id, error))
    }
}

async fn boot_id(session: &Session) -> Option<String> {
    Some(timeout(ANSWER_TIMEOUT, install::state(session)).await.ok()?.ok()?.boot_id)
}

#[async_trait]
impl Access for SshAccess {
    async fn boot_id(&self, id: &MachineId) -> Option<String> {
        boot_id(&timeout(ANSWER_TIMEOUT, self.root(id)).await.ok()?.ok()?).await
    }

    async fn user_data(&self, request: &MachineRequest, extras: &Extras) -> Result<String> {
        let key = self.0.routes.logins.public_key().await?;
        self.0.scope.documents().put(&pending(&request.token), [])?;
        Ok(user_data::script(request, &key, extras))
    }

    async fn list(&self, tags: &Tags) -> Result<Vec<Machine>> {
        let mut machines = self.0.routes.listing.with_tags(tags).await?;
        for machine in &mut machines {
            if machine.state == MachineState::Running && self.0.scope.documents().contains(&pending(&machine.token))? {
                machine.state = MachineState::Creating;
            }
        }
        Ok(machines)
    }

    async fn wait_running(&self, id: &MachineId) -> Result<Machine> {
        self.0.wait(id).await
    }

    async fn reboot(&self, id: &MachineId, order: BoxFuture<'_, Result<()>>) -> Result<()> {
        // A machine that hangs must be rebooted, too.
        let Ok(Ok(session)) = timeout(ANSWER_TIMEOUT, self.root(id)).await else { return order.await };
        let before = boot_id(&session).await;
        order.await?;
        let ordered = Instant::now();
        while before.is_some() && boot_id(&session).await == before {
            if ordered.elapsed() > SHUTDOWN_TIMEOUT {
                let message = format!("it still runs {} minutes after the order", SHUTDOWN_TIMEOUT.as_secs() / 60);
                return Err(ProviderError::permanent("reboot", message).machine(id));
            }
            sleep(Duration::from_millis(500)).await;
        }
        Ok(())
    }

    async fn order_reboot(&self, id: &MachineId) -> Result<()> {
        let session = self.root(id).await.map_err(|error| ProviderError { operation: "reboot", ..error })?;
        install::order_reboot(&session).await.map_err(|error| error.for_provider("reboot").machine(id))
    }

    async fn update_agent(&self, id: &MachineId) -> Result<()> {
        self.0.programs.check()?;
        let session = self.root(id).await?;
        install::install(&session, &self.0.programs, None).await.map_err(|error| self.0.failed(id, error))
    }

    fn waiting_for(&self, id: &MachineId) -> Option<String> {
        self.0.reasons.lock().get(id).cloned()
    }

    async fn diagnose(&self) -> Finding {
        const TOPIC: &str = "access";
        const COSTS: &str = "machines cannot be reached";
        if let Err(error) = tokio::process::Command::new("ssh").arg("-V").output().await {
            return Finding::bad(TOPIC, format!("cannot run `ssh`: {error}"), COSTS).remedy(Problem::NoProgram.hint());
        }
        if let Err(error) = self.0.programs.check() {
            return Finding::bad(TOPIC, error.message, "agents may not start").remedy(error.hint);
        }
        let Some(jump) = self.0.routes.jump() else {
            return Finding::good(TOPIC, "by ssh, with the cluster's own key");
        };
        match self.0.routes.forwarder(jump).await {
            Ok(_) => Finding::good(TOPIC, format!("through {jump}")),
            Err(error) => Finding::bad(TOPIC, error.to_string(), COSTS).remedy(error.for_provider("log in").hint),
        }
    }

    fn dialer(self: Arc<Self>) -> Arc<dyn Dialer> {
        Arc::clone(&self.0.routes) as Arc<dyn Dialer>
    }

    fn login_key(&self) -> Option<&dyn LoginKey> {
        Some(&self.0.routes.logins)
    }
}
