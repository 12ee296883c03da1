//! Implements the interface of providers with existing hosts.

use std::collections::{BTreeSet, HashMap};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use async_trait::async_trait;
use muster_api::AGENT_PORT;
use muster_doc::Tree;
use muster_provider::{
    AgentUpdate, Capabilities, Dialer, Finding, HostRule, Machine, MachineBatch, MachineRequest, MachineState,
    Progress, Properties, Provider, ProviderError, Remains, Repair, Tags,
};
use muster_ssh::install::{self, Programs};
use muster_ssh::{Client, ControllerLogin, Session, SshError, Target};
use muster_stdx::Backoff;
use muster_types::{ClientToken, MachineId, NetworkSelector, Redacted, Timestamp};
use tokio::sync::Mutex;
use tokio::task::JoinSet;

use crate::addresses::Addresses;
use crate::dialer::HostDialer;
use crate::handover::Handovers;
use crate::host;
use crate::logins::Logins;
use crate::preflight;
use crate::record::{Record, Records, Role, Route};
use crate::settings::{self, Settings};

/// The maximum number of hosts in parallel: each needs one or two local processes of `ssh`.
const CONCURRENCY_MAX: usize = 32;
/// Servers with much memory take long to boot, because they test it.
const REBOOT_TIMEOUT: Duration = Duration::from_mins(15);

/// How long an agent may take from its start until it accepts connections.
pub(crate) const LISTEN_TIMEOUT: Duration = Duration::from_mins(1);

/// The cluster that hosts are used for, and its settings.
pub(crate) struct Owner {
    pub(crate) scope: String,
    pub(crate) settings: Settings,
    /// For `sudo`.
    pub(crate) password: Option<Redacted<String>>,
    pub(crate) programs: Arc<Programs>,
    pub(crate) controller: Option<ControllerLogin>,
}

pub(crate) struct SshProvider {
    pub(crate) logins: Arc<Logins>,
    /// Started by `ExistingHosts::log_in_early`; they end with the provider.
    pub(crate) early_logins: parking_lot::Mutex<JoinSet<()>>,
    pub(crate) records: Records,
    pub(crate) owner: Owner,
    pub(crate) dialer: Arc<HostDialer>,
    /// One order at a time for each host.
    busy: parking_lot::Mutex<HashMap<MachineId, Arc<Mutex<()>>>>,
    pub(crate) remains: parking_lot::Mutex<Vec<Remains>>,
    /// The paths that the changes in `remains` concern, keyed by their descriptions.
    pub(crate) remaining_paths: parking_lot::Mutex<std::collections::BTreeMap<String, String>>,
    /// Whether removed hosts keep the files that the cluster has written, whatever the settings say.
    pub(crate) keeps_files: AtomicBool,
    /// Set by `ExistingHosts::check_logins`.
    pub(crate) checks_logins: AtomicBool,
    /// Set by `ExistingHosts::allow_equal_addresses`.
    pub(crate) allows_equal_addresses: AtomicBool,
    /// Set by `ExistingHosts::distrust_names`.
    pub(crate) distrusts_names: AtomicBool,
    /// Set by `ExistingHosts::abandon_offline`.
    pub(crate) abandons: AtomicBool,
    /// Set by `ExistingHosts::restore_shared_files`.
    pub(crate) restores_shared: AtomicBool,
    /// Hosts restore shared files one at a time.
    pub(crate) shared_files: Mutex<()>,
    pub(crate) handovers: Handovers,
    /// The shared files that one of the hosts has restored.
    pub(crate) restored_shared: parking_lot::Mutex<BTreeSet<String>>,
    /// The setting `network` of the file for each recorded host.
    pub(crate) networks: parking_lot::Mutex<HashMap<ClientToken, Vec<NetworkSelector>>>,
    /// Firewall rules of the plan, for hosts that may be claimed later.
    pub(crate) pending_rules: parking_lot::Mutex<HashMap<Target, BTreeSet<HostRule>>>,
    /// The addresses of the hosts that this command has seen.
    pub(crate) peers: parking_lot::Mutex<BTreeSet<IpAddr>>,
}

pub(crate) fn on_disk(operation: &'static str) -> impl Fn(io::Error) -> ProviderError {
    move |source| ProviderError::permanent(operation, "cannot access the cluster's list of hosts").source(source)
}

/// Returns the token of the host's claim. Fails if the host was released or taken over.
async fn require_claim(
    operation: &'static str,
    session: &Session,
    record: &Record,
) -> Result<ClientToken, ProviderError> {
    let found = host::look(session).await.map_err(|refusal| refusal.for_provider(operation, &record.target))?;
    found.claim.filter(|claim| claim.is_of(record)).map(|claim| claim.token).ok_or_else(|| {
        let message = format!("{} no longer belongs to this cluster as {}", record.target, record.name);
        let hint = "if the node's host has another address now, list that; then run `muster up` again";
        ProviderError::permanent(operation, message).hint(hint)
    })
}

impl SshProvider {
    pub(crate) fn new(client: Client, records: Records, owner: Owner) -> Self {
        let witness = owner.controller.as_ref().and_then(|controller| controller.witness.clone());
        let dialer = Arc::new(HostDialer::new(client.clone(), records.clone(), witness));
        Self {
            logins: Arc::new(Logins::new(
                client,
                Arc::clone(&dialer.absences),
                owner.password.clone(),
                owner.controller.clone(),
            )),
            early_logins: parking_lot::Mutex::default(),
            records,
            owner,
            dialer,
            busy: parking_lot::Mutex::default(),
            remains: parking_lot::Mutex::default(),
            remaining_paths: parking_lot::Mutex::default(),
            checks_logins: AtomicBool::new(false),
            allows_equal_addresses: AtomicBool::new(false),
            distrusts_names: AtomicBool::new(false),
            abandons: AtomicBool::new(false),
            restores_shared: AtomicBool::new(false),
            handovers: Handovers::default(),
            shared_files: Mutex::default(),
            restored_shared: parking_lot::Mutex::default(),
            networks: parking_lot::Mutex::default(),
            pending_rules: parking_lot::Mutex::default(),
            peers: parking_lot::Mutex::default(),
            keeps_files: AtomicBool::new(false),
        }
    }

    fn lock(&self, id: &MachineId) -> Arc<Mutex<()>> {
        let mut busy = self.busy.lock();
        Arc::clone(busy.entry(id.clone()).or_default())
    }

    /// The host in the settings of a machine.
    pub(crate) fn target(&self, settings: Option<&Tree>) -> Result<Target, ProviderError> {
        let hint = "list existing machines, such as `hosts: [n1.example.org]`";
        let refused = |message: &str| ProviderError::permanent("create", message).hint(hint);
        let target = settings::read(settings).0.target(&self.owner.settings);
        let target = target.ok_or_else(|| refused("the provider `ssh` cannot create machines"))?;
        target.check().map_err(|error| refused(&error.to_string()))?;
        if self.owner.controller.as_ref().is_some_and(|it| it.reserved_hosts.contains(&target.host.to_lowercase())) {
            let message = format!("the controller's access to {} is only for backups or jumps", target.host);
            return Err(ProviderError::permanent("create", message).hint("add it with an account of your own there"));
        }
        Ok(target)
    }

    pub(crate) fn network(&self, settings: Option<&Tree>) -> Vec<NetworkSelector> {
        let own = settings::read(settings).0.network;
        if own.is_empty() { self.owner.settings.network.clone() } else { own }
    }

    fn known(&self, operation: &'static str, id: &MachineId) -> Result<Record, ProviderError> {
        let missing = || ProviderError::permanent(operation, "there is no such machine").machine(id);
        self.records.read(id).map_err(on_disk(operation))?.ok_or_else(missing)
    }

    /// Creates the record for the host of a request.
    fn record(&self, request: &MachineRequest) -> Result<Record, ProviderError> {
        if !request.shared_folders.is_empty() || !request.host_folders.is_empty() {
            let error = ProviderError::permanent("create", "the provider `ssh` does not support shared folders");
            return Err(error.hint("export the folder by NFS, and add it to `mounts` in `cloud_init`"));
        }
        Ok(Record {
            target: self.target(request.settings.as_ref())?,
            name: request.name.clone(),
            token: request.token.clone(),
            tags: request.tags.clone(),
            created_at: Timestamp::now(),
            address: None,
            login_address: None,
            network: self.network(request.settings.as_ref()),
            listed_as: None,
            keep_files: settings::read(request.settings.as_ref()).0.keep_files || self.owner.settings.keep_files,
            role: Role::Node,
            route: None,
            first_id: None,
        })
    }

    /// Installs and starts the agent, and records how to reach it.
    async fn run_agent(&self, id: &MachineId) -> Result<Machine, ProviderError> {
        let lock = self.lock(id);
        let _one = lock.lock().await;
        let mut record = self.known("install", id)?;
        let failed = |error: SshError| error.for_provider("install");
        let session = self.logins.root(&record.target).await.map_err(failed)?;
        let unrelated = Box::pin(self.unrelated_host(&session, &record)).await;
        if let Some(message) = unrelated.map_err(|refusal| refusal.for_provider("install", &record.target))? {
            let hint =
                format!("correct the name; if the host was exchanged, run `muster node replace {}`", record.name);
            return Err(ProviderError::permanent("install", message).hint(hint));
        }
        let token = require_claim("install", &session, &record).await?;
        let address = Addresses::read(&session).await.and_then(|found| self.address_for(&record, &found));
        let address = address.map_err(|refusal| refusal.for_provider("install", &record.target))?;
        if record.route.is_some() {
            // The next step may stop the agent, which must not wait for a transfer.
            self.owner.programs.deliver(&session).await.map_err(failed)?;
        }
        host::assign_address(&session, &Record { token, ..record.clone() }, address).await.map_err(failed)?;
        install::install(&session, &self.owner.programs, None).await.map_err(failed)?;
        self.dialer.forget(&record);
        (record.address, record.login_address) = (Some(address), session.address());
        record.network = self.wanted_network(&record);
        let route = tokio::time::timeout(LISTEN_TIMEOUT, self.wait_route(&session, &record)).await;
        record.route = route.as_ref().ok().cloned().flatten();
        self.records.write(&record).map_err(on_disk("install"))?;
        self.dialer.remember(&record);
        if route.is_err() {
            let detail =
                format!("port {AGENT_PORT} of {} is reachable neither directly nor through ssh", record.target);
            return Ok(record.machine(MachineState::Failed, Some(detail)));
        }
        Ok(record.machine(MachineState::Running, None))
    }

    /// Waits until the agent accepts connections.
    pub(crate) async fn wait_route(&self, session: &Session, record: &Record) -> Option<Route> {
        let mut backoff = Backoff::from_millis(20, 1000);
        loop {
            if let Ok(route) = self.dialer.find_route(session, &record.token, record.address?).await {
                return route;
            }
            backoff.wait().await;
        }
    }

    /// Waits until the host has booted again. Refused connections are expected meanwhile.
    async fn wait_boot(&self, record: &Record, before: &str) -> Result<Session, ProviderError> {
        let mut backoff = Backoff::from_millis(200, 5000);
        let waiting = async {
            loop {
                backoff.wait().await;
                let booted = async {
                    let session = self.logins.root(&record.target).await?;
                    let state = install::state(&session).await?;
                    Ok::<_, SshError>((state.boot_id != before).then_some(session))
                };
                match booted.await {
                    Ok(Some(session)) => return Ok(session),
                    Err(error) if !error.problem.is_temporary() => return Err(error.for_provider("reboot")),
                    Ok(None) | Err(_) => {}
                }
            }
        };
        let late = |_| {
            let message =
                format!("the host is still unreachable {} minutes after its reboot", REBOOT_TIMEOUT.as_secs() / 60);
            ProviderError::permanent("reboot", message).machine(&record.id()).hint("check its console")
        };
        tokio::time::timeout(REBOOT_TIMEOUT, waiting).await.map_err(late)?
    }
}

#[async_trait]
impl Provider for SshProvider {
    fn properties(&self) -> Properties {
        let repair_max = if self.owner.settings.reboot { Repair::Reboot } else { Repair::Start };
        Properties { repair_max, ..Properties::new(CONCURRENCY_MAX) }
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities {
            agent_update: Some(self),
            progress: Some(self),
            existing_hosts: Some(self),
            ..Capabilities::default()
        }
    }

    async fn list(&self, tags: &Tags) -> Result<Vec<Machine>, ProviderError> {
        let mut records = self.records.all().map_err(on_disk("list"))?;
        records.retain(|record| {
            record.is_machine() && tags.iter().all(|(key, value)| record.tags.get(key) == Some(value))
        });
        Ok(self.machines(&records).await)
    }

    /// Faults of single hosts are left to `create`, so that the other hosts continue.
    async fn preflight(&self, wanted: &[MachineBatch]) -> Result<Vec<Finding>, ProviderError> {
        self.owner.programs.check()?;
        let is_new = self.records.all().map_err(on_disk("look at the hosts"))?.is_empty();
        let refused = self.refused(wanted).await;
        let is_none_usable = is_new && refused.len() == wanted.len();
        if refused.iter().any(|host| is_none_usable || host.stops_all()) {
            return Err(preflight::combined(&refused, wanted.len()));
        }
        Ok(Vec::new())
    }

    async fn create(&self, request: &MachineRequest) -> Result<Machine, ProviderError> {
        let record = self.record(request)?;
        let lock = self.lock(&record.id());
        let _one = lock.lock().await;
        let mut known = self.records.all().map_err(on_disk("create"))?.into_iter();
        let mut record = known.find(|known| known.token == record.token && known.is_machine()).unwrap_or(record);
        let checked = self.check(&record.target, &request.content.packages).await;
        checked.map_err(|refusal| refusal.for_provider("create", &record.target))?;
        self.acquire(&mut record, request.user_data.expose()).await?;
        if let Some(host) = &request.settings {
            Box::pin(self.add_pending_rules(&record, host)).await?;
        }
        Ok(record.machine(MachineState::Creating, None))
    }

    async fn wait_running(&self, id: &MachineId) -> Result<Machine, ProviderError> {
        let record = self.known("wait for", id)?;
        if self.dialer.reaches_agent(&record).await {
            return Ok(record.machine(MachineState::Running, None));
        }
        self.run_agent(id).await
    }

    async fn destroy(&self, id: &MachineId) -> Result<(), ProviderError> {
        let lock = self.lock(id);
        let _one = lock.lock().await;
        match self.records.read(id).map_err(on_disk("destroy"))? {
            Some(record) if record.is_machine() => self.give_back(record).await,
            _ => Ok(()),
        }
    }

    /// Starts the agent: in this provider a stopped machine is a host whose agent does not run.
    async fn start(&self, id: &MachineId) -> Result<(), ProviderError> {
        self.run_agent(id).await.map(drop)
    }

    async fn reboot(&self, id: &MachineId) -> Result<(), ProviderError> {
        let record = self.known("reboot", id)?;
        let lock = self.lock(id);
        let _one = lock.lock().await;
        let failed = |error: SshError| error.for_provider("reboot").machine(id);
        let session = self.logins.root(&record.target).await.map_err(failed)?;
        require_claim("reboot", &session, &record).await?;
        let before = install::state(&session).await.map_err(failed)?.boot_id;
        install::order_reboot(&session).await.map_err(failed)?;
        drop(session);
        let session = self.wait_boot(&record, &before).await?;
        install::start(&session).await.map_err(failed)
    }

    fn dialer(&self) -> Arc<dyn Dialer> {
        Arc::clone(&self.dialer) as Arc<dyn Dialer>
    }

    async fn console(&self, id: &MachineId, lines: usize) -> Result<Vec<String>, ProviderError> {
        let record = self.known("read the console", id)?;
        if lines == 0 {
            return Ok(Vec::new());
        }
        let script = format!(
            "if [ -d /run/systemd/system ]; then journalctl -q -o cat -u muster-agent -n {lines}
             else tail -q -n {lines} /var/lib/muster/agent.log /var/log/muster-agent.log 2>/dev/null; fi; exit 0"
        );
        let text = async { self.logins.root(&record.target).await?.run(&script).await?.text() };
        let text = text.await.map_err(|error| error.for_provider("read the console").machine(id))?;
        let all: Vec<String> = text.lines().map(str::to_owned).collect();
        Ok(all[all.len().saturating_sub(lines)..].to_vec())
    }

    async fn release(&self) -> Result<(), ProviderError> {
        if self.list(&Tags::new()).await?.is_empty()
            && let Some(error) = self.release_hosts(|_| true).await.pop()
        {
            return Err(error);
        }
        Ok(())
    }
}

impl Progress for SshProvider {
    fn booting(&self, _id: &MachineId) -> Option<String> {
        Some("the transfer of the program and the start of the agent".to_owned())
    }
}

#[async_trait]
impl AgentUpdate for SshProvider {
    async fn update_agent(&self, id: &MachineId) -> Result<(), ProviderError> {
        self.owner.programs.check()?;
        self.start(id).await
    }
}
