//! Implements the interface of providers with existing hosts.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures_util::stream::{self, StreamExt as _};
use muster_provider::{
    Capabilities, Dialer, Machine, MachineBatch, MachineRequest, MachineState, Provider, ProviderError, Repair, Tags,
};
use muster_ssh::install::{self, Programs};
use muster_ssh::{Client, Session, SshError, Target};
use muster_stdx::Backoff;
use muster_types::{MachineId, Redacted, Timestamp};
use tokio::sync::Mutex;

use crate::claim::Claim;
use crate::dialer::HostDialer;
use crate::host::{self, Refusal};
use crate::preflight;
use crate::record::{Record, Records};
use crate::settings::{self, Settings};

/// The maximum number of hosts in parallel: each needs one or two local processes of `ssh`.
const CONCURRENCY_MAX: usize = 32;
/// Servers with much memory take long to boot, because they test it.
const REBOOT_TIMEOUT: Duration = Duration::from_mins(15);

/// The cluster that hosts are used for, and its settings.
pub(crate) struct Owner {
    pub(crate) scope: String,
    pub(crate) settings: Settings,
    /// For `sudo`.
    pub(crate) password: Option<Redacted<String>>,
    pub(crate) programs: Arc<Programs>,
}

pub(crate) struct SshProvider {
    client: Client,
    records: Records,
    owner: Owner,
    dialer: Arc<HostDialer>,
    /// One order at a time for each host.
    busy: parking_lot::Mutex<HashMap<MachineId, Arc<Mutex<()>>>>,
    /// Kept open, so that later calls need no new log-in.
    sessions: parking_lot::Mutex<HashMap<Target, Session>>,
    /// Whether removed hosts keep the files that the cluster has written, whatever the settings say.
    keeps_files: AtomicBool,
}

fn on_disk(operation: &'static str) -> impl Fn(io::Error) -> ProviderError {
    move |source| ProviderError::permanent(operation, "cannot access the cluster's list of hosts").source(source)
}

impl SshProvider {
    pub(crate) fn new(client: Client, records: Records, owner: Owner) -> Self {
        let dialer = Arc::new(HostDialer::new(client.clone(), records.clone()));
        Self {
            client,
            records,
            owner,
            dialer,
            busy: parking_lot::Mutex::default(),
            sessions: parking_lot::Mutex::default(),
            keeps_files: AtomicBool::new(false),
        }
    }

    fn lock(&self, id: &MachineId) -> Arc<Mutex<()>> {
        let mut busy = self.busy.lock();
        Arc::clone(busy.entry(id.clone()).or_default())
    }

    /// A session with root's rights.
    async fn root(&self, target: &Target) -> Result<Session, SshError> {
        let own = self.client.connect(target).await?;
        let known =
            |sessions: &HashMap<Target, Session>| sessions.get(target).filter(|known| known.is_same(&own)).cloned();
        if let Some(session) = known(&self.sessions.lock()) {
            return Ok(session);
        }
        let root = own.as_root(self.owner.password.as_ref()).await?;
        let mut sessions = self.sessions.lock();
        sessions.insert(target.clone(), root.clone());
        Ok(root)
    }

    /// Closes the connections to a host that no longer belongs to the cluster.
    fn forget(&self, target: &Target) {
        self.sessions.lock().remove(target);
        self.dialer.forget();
    }

    /// `None` if the host no longer belongs to the cluster, for example after it was reinstalled.
    async fn look(&self, record: &Record) -> Option<Machine> {
        let found = match self.root(&record.target).await {
            Ok(session) => host::look(&session).await,
            Err(error) => Err(Refusal::Ssh(error)),
        };
        host::machine(record, &found)
    }

    async fn check(&self, target: &Target, wanted: &MachineBatch, ours: &[Record]) -> Result<(), Refusal> {
        preflight::check(&self.root(target).await?, &self.owner.programs, wanted, ours).await
    }

    fn known(&self, operation: &'static str, id: &MachineId) -> Result<Record, ProviderError> {
        let missing = || ProviderError::permanent(operation, "there is no such machine").machine(id);
        self.records.read(id).map_err(on_disk(operation))?.ok_or_else(missing)
    }

    /// Creates the record for the host of a request.
    fn record(&self, request: &MachineRequest) -> Result<Record, ProviderError> {
        let refused = |message: &str, hint: &str| ProviderError::permanent("create", message).hint(hint);
        if !request.shared_folders.is_empty() || !request.host_folders.is_empty() {
            let hint = "export the folder by NFS and mount it, as the recipe `nfs` does";
            return Err(refused("the provider `ssh` does not support shared folders", hint));
        }
        let settings = settings::read(request.settings.as_ref()).0;
        let hint = "list existing machines, such as `hosts: [n1.example.org]`";
        let target = settings.target(&self.owner.settings);
        let target = target.ok_or_else(|| refused("the provider `ssh` cannot create machines", hint))?;
        target.check().map_err(|error| refused(&error.to_string(), hint))?;
        Ok(Record {
            target,
            name: request.name.clone(),
            token: request.token.clone(),
            tags: request.tags.clone(),
            created_at: Timestamp::now(),
            address: None,
            keep_files: settings.keep_files || self.owner.settings.keep_files,
        })
    }

    fn claim(&self, record: &Record) -> Claim {
        let user = nix::unistd::User::from_uid(nix::unistd::getuid()).ok().flatten();
        let user = user.map_or_else(|| nix::unistd::getuid().to_string(), |user| user.name);
        let here = nix::unistd::gethostname().unwrap_or_default();
        Claim {
            owner: format!("{user}@{}", here.to_string_lossy()),
            cluster: self.owner.scope.clone(),
            node: record.name.clone(),
            token: record.token.clone(),
            tags: record.tags.clone(),
            since: record.created_at,
        }
    }

    /// Waits until the host has booted again. Refused connections are expected meanwhile.
    async fn wait_boot(&self, record: &Record, before: &str) -> Result<Session, ProviderError> {
        let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
        let waiting = async {
            loop {
                tokio::time::sleep(backoff.pause()).await;
                let booted = async {
                    let session = self.root(&record.target).await?;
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

/// Converts a refusal into an error of the provider.
fn refused(operation: &'static str, id: &MachineId, refusal: Refusal, target: &Target) -> ProviderError {
    let (message, hint) = refusal.words(&target.to_string());
    match refusal {
        Refusal::Ssh(error) => error.for_provider(operation).machine(id),
        _ => ProviderError::permanent(operation, message).machine(id).hint(hint),
    }
}

#[async_trait]
impl Provider for SshProvider {
    fn capabilities(&self) -> Capabilities {
        Capabilities {
            stop_start: false,
            faults: false,
            shared_folders: false,
            concurrency_max: CONCURRENCY_MAX,
            visible_within: Duration::ZERO,
            repair_max: if self.owner.settings.reboot { Repair::Reboot } else { Repair::Start },
        }
    }

    fn keep_files(&self) {
        self.keeps_files.store(true, Ordering::Relaxed);
    }

    async fn list(&self, tags: &Tags) -> Result<Vec<Machine>, ProviderError> {
        let mut records = self.records.all().map_err(on_disk("list"))?;
        records.retain(|record| tags.iter().all(|(key, value)| record.tags.get(key) == Some(value)));
        let looks: Vec<_> = records.iter().map(|record| self.look(record)).collect();
        let machines: Vec<Option<Machine>> = stream::iter(looks).buffered(CONCURRENCY_MAX).collect().await;
        Ok(machines.into_iter().flatten().collect())
    }

    async fn preflight(&self, wanted: &[MachineBatch]) -> Result<(), ProviderError> {
        let target = |batch: &MachineBatch| settings::read(batch.settings.as_ref()).0.target(&self.owner.settings);
        let hosts: Vec<(Target, &MachineBatch)> =
            wanted.iter().filter_map(|batch| Some((target(batch)?, batch))).collect();
        let ours = self.records.all().map_err(on_disk("look at the hosts"))?;
        let looks: Vec<_> = hosts.iter().map(|(target, batch)| self.check(target, batch, &ours)).collect();
        let results: Vec<Result<(), Refusal>> = stream::iter(looks).buffered(CONCURRENCY_MAX).collect().await;
        preflight::all(hosts.iter().map(|(target, _)| target).zip(&results))
    }

    async fn create(&self, request: &MachineRequest) -> Result<Machine, ProviderError> {
        let mut record = self.record(request)?;
        let id = record.id();
        let lock = self.lock(&id);
        let _one = lock.lock().await;
        if let Some(known) = self.records.read(&id).map_err(on_disk("create"))? {
            record = known;
        } else {
            // Stored before the host is changed, so that an interrupted call can be repeated or undone.
            self.records.write(&record).map_err(on_disk("create"))?;
        }
        let taken = async {
            let session = self.root(&record.target).await?;
            record.address = session.address();
            host::take(&session, &self.claim(&record), &request.user_data).await
        };
        if let Err(refusal) = taken.await {
            if !matches!(&refusal, Refusal::Ssh(error) if error.problem.is_temporary()) {
                self.records.remove(&id).map_err(on_disk("create"))?;
                self.forget(&record.target);
            }
            return Err(refused("create", &id, refusal, &record.target));
        }
        self.records.write(&record).map_err(on_disk("create"))?;
        self.dialer.forget();
        Ok(record.machine(MachineState::Creating, None))
    }

    async fn wait_running(&self, id: &MachineId) -> Result<Machine, ProviderError> {
        let mut record = self.known("wait for", id)?;
        let lock = self.lock(id);
        let _one = lock.lock().await;
        let session = self.root(&record.target).await.map_err(|error| error.for_provider("wait for").machine(id))?;
        host::start(&session, &self.owner.programs).await.map_err(|error| error.for_provider("install").machine(id))?;
        if record.address != session.address() {
            record.address = session.address();
            self.records.write(&record).map_err(on_disk("wait for"))?;
            self.dialer.forget();
        }
        Ok(record.machine(MachineState::Running, None))
    }

    async fn destroy(&self, id: &MachineId) -> Result<(), ProviderError> {
        let lock = self.lock(id);
        let _one = lock.lock().await;
        let Some(mut record) = self.records.read(id).map_err(on_disk("destroy"))? else { return Ok(()) };
        record.keep_files |= self.keeps_files.load(Ordering::Relaxed);
        let given = async { host::give_back(&self.root(&record.target).await?, &record).await };
        given.await.map_err(|refusal| {
            let is_away = matches!(&refusal, Refusal::Ssh(error) if error.problem.is_temporary());
            let error = refused("destroy", id, refusal, &record.target);
            let path = self.records.path(id);
            let hint = format!("if the host no longer exists, delete {} and run the command again", path.display());
            if is_away { error.hint(hint) } else { error }
        })?;
        self.records.remove(id).map_err(on_disk("destroy"))?;
        self.forget(&record.target);
        Ok(())
    }

    /// Starts the agent: in this provider a stopped machine is a host whose agent does not run.
    async fn start(&self, id: &MachineId) -> Result<(), ProviderError> {
        self.wait_running(id).await.map(drop)
    }

    async fn stop(&self, id: &MachineId) -> Result<(), ProviderError> {
        self.known("stop", id)?;
        let hint = "it could not be started again from here; use `muster node drain` to move its work away";
        Err(ProviderError::permanent("stop", "the provider `ssh` does not shut down hosts").machine(id).hint(hint))
    }

    async fn reboot(&self, id: &MachineId) -> Result<(), ProviderError> {
        let record = self.known("reboot", id)?;
        let lock = self.lock(id);
        let _one = lock.lock().await;
        let failed = |error: SshError| error.for_provider("reboot").machine(id);
        let session = self.root(&record.target).await.map_err(failed)?;
        let before = install::state(&session).await.map_err(failed)?.boot_id;
        host::order_reboot(&session).await.map_err(failed)?;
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
        let text = async { self.root(&record.target).await?.run(&script).await?.text() };
        let text = text.await.map_err(|error| error.for_provider("read the console").machine(id))?;
        let all: Vec<String> = text.lines().map(str::to_owned).collect();
        Ok(all[all.len().saturating_sub(lines)..].to_vec())
    }

    async fn release(&self) -> Result<(), ProviderError> {
        self.records.release().map_err(on_disk("release"))
    }
}
