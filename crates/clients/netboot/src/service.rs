//! Runs the servers that a configuration asks for, and keeps them running when the interface changes.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use muster_stdx::{FileLock, OnError, Supervisor};
use muster_types::Timestamp;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

use crate::folder::{Folder, blocking, read_orders};
use crate::interface::interface_in;
use crate::managers::Managers;
use crate::probe::STRANGER;
use crate::state::{Shared, State};
use crate::{
    BootConfig, BootError, BootStatus, Discovery, Interface, Mac, OtherServer, Problem, ServerKind, Serving,
    StoredFile, dhcp, http, probe, read_config, read_status, tftp,
};

const CHECK_INTERVAL: Duration = Duration::from_secs(2);
const PROBE_INTERVAL: Duration = Duration::from_mins(10);
/// After a refusal to start beside another server.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
const STATUS_INTERVAL: Duration = Duration::from_millis(500);
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// A handle of the service; clones share it. It runs until `stop`.
#[derive(Clone)]
pub struct BootService {
    pub(crate) shared: Arc<Shared>,
    running: Arc<Mutex<Running>>,
    supervisor: Supervisor,
}

struct Running {
    /// `None` once the service has stopped.
    lock: Option<FileLock>,
    listeners: Option<Listeners>,
    managers: Managers,
}

struct Listeners {
    place: Place,
    supervisor: Supervisor,
    /// When other servers were last searched for, with a link.
    probed: Option<Instant>,
    other_servers: Vec<Problem>,
}

/// What the listeners depend on. Other changes of the configuration interrupt nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Place {
    interface: (String, usize),
    server: SocketAddrV4,
    gives_addresses: bool,
}

impl BootService {
    /// Resumes with the folder's configuration; without one, it holds no port. Ports are opened in the background, with further
    /// attempts while the status shows a problem.
    pub async fn start(folder: impl AsRef<Path>) -> Result<Self, BootError> {
        let path = folder.as_ref();
        let (folder, lock) = Folder::open(path)?;
        let state = State::new(read_config(path)?, read_orders(path)?, read_status(path)?);
        // Each transfer needs a socket and a file.
        muster_sys::limits::raise_open_files().ok();
        let shared = Arc::new(Shared::new(folder, state));
        let running =
            Arc::new(Mutex::new(Running { lock: Some(lock), listeners: None, managers: Managers::default() }));
        let service = Self { shared, running, supervisor: Supervisor::new() };
        if let Some(config) = service.config() {
            service.running.lock().await.managers.configure(&service.shared, &config.machines);
        }
        service.supervisor.spawn("boot service", OnError::Log, Box::pin(service.clone().maintain()));
        service.supervisor.spawn("boot status", OnError::Log, write_status(Arc::clone(&service.shared)));
        Ok(service)
    }

    /// Returns when the configuration is stored and served. After an error, the previous one stays in force. Beginning to give
    /// addresses takes four seconds, for the search for other servers.
    pub async fn apply(&self, config: BootConfig) -> Result<(), BootError> {
        config.validate()?;
        self.replace(Some(Arc::new(config))).await
    }

    /// Forgets the configuration, and frees the ports.
    pub async fn clear(&self) -> Result<(), BootError> {
        self.replace(None).await
    }

    pub fn config(&self) -> Option<Arc<BootConfig>> {
        self.shared.config()
    }

    pub fn status(&self) -> BootStatus {
        self.shared.status()
    }

    /// Returns as soon as the status has another counter than this, or after the limit.
    pub async fn status_after(&self, counter: u64, limit: Duration) -> BootStatus {
        let mut counters = self.shared.counter.subscribe();
        timeout(limit, counters.wait_for(|current| *current != counter)).await.ok();
        self.status()
    }

    pub async fn files(&self) -> Result<Vec<StoredFile>, BootError> {
        let shared = Arc::clone(&self.shared);
        Ok(blocking(move || shared.folder.list_files()).await?)
    }

    /// Removes the files that the configuration does not name, apart from the loaders, and returns their names. That includes
    /// files for a configuration that is still to be applied.
    pub async fn remove_unused_files(&self) -> Result<Vec<String>, BootError> {
        let shared = Arc::clone(&self.shared);
        let removed = blocking(move || {
            let _writing = shared.writing.lock();
            shared.folder.keep_files(&shared.config().as_deref().map(BootConfig::files).unwrap_or_default())
        });
        Ok(removed.await?)
    }

    /// Frees the ports and the folder. The configuration stays for the next start.
    pub async fn stop(&self) {
        self.supervisor.shutdown(STOP_TIMEOUT).await;
        let mut running = self.running.lock().await;
        let Some(_lock) = running.lock.take() else { return };
        running.managers.configure(&self.shared, &[]);
        self.close(&mut running).await;
        save_status(&self.shared).await;
    }

    /// The work is a task of its own, so that a caller who disconnects does not leave it half done.
    async fn replace(&self, config: Option<Arc<BootConfig>>) -> Result<(), BootError> {
        let (service, (sender, result)) = (self.clone(), tokio::sync::oneshot::channel());
        let work = async move {
            let mut running = service.running.lock().await;
            let result = service.switch(&mut running, config).await;
            if result.is_err() {
                service.resume(&mut running).await.ok();
            }
            sender.send(result).map_err(|_| "the caller has left")
        };
        self.supervisor.spawn("boot configuration", OnError::Log, Box::pin(work));
        result.await.unwrap_or(Err(BootError::Stopped))
    }

    async fn switch(&self, running: &mut Running, config: Option<Arc<BootConfig>>) -> Result<(), BootError> {
        let (shared, stored) = (Arc::clone(&self.shared), config.clone());
        let store = blocking(move || {
            let _writing = shared.writing.lock();
            shared.folder.write_config(stored.as_deref())?;
            let macs: BTreeSet<Mac> =
                stored.iter().flat_map(|config| &config.machines).map(|machine| machine.mac).collect();
            shared.with(|state| state.configure(stored));
            if let Err(error) = shared.folder.keep_machines(&macs) {
                tracing::warn!(%error, "cannot remove the data of machines that have left");
            }
            Ok(())
        });
        if let Some(config) = &config {
            self.listen(running, config, store).await?;
        } else {
            store.await?;
            self.close(running).await;
            self.show(None, Vec::new());
        }
        running.managers.configure(&self.shared, config.as_ref().map_or(&[], |config| &config.machines));
        Ok(())
    }

    /// Serves the stored configuration, or shows why it cannot.
    async fn resume(&self, running: &mut Running) -> Result<(), BootError> {
        let Some(config) = self.config() else { return Ok(()) };
        let result = self.listen(running, &config, async { Ok(()) }).await;
        if let Err(error) = &result {
            self.close(running).await;
            self.show(None, vec![error.into()]);
        }
        result
    }

    /// `store` runs when nothing else can fail, and before new listeners answer.
    async fn listen(
        &self,
        running: &mut Running,
        config: &BootConfig,
        store: impl Future<Output = std::io::Result<()>>,
    ) -> Result<(), BootError> {
        let (interface, place) = locate(config)?;
        let is_current =
            |listeners: &Listeners| listeners.place == place && !listeners.supervisor.token().is_cancelled();
        if running.listeners.as_ref().is_some_and(is_current) {
            store.await?;
        } else {
            self.close(running).await;
            running.listeners = Some(self.open(config, &interface, place, store).await?);
        }
        if let Some(listeners) = &mut running.listeners {
            listeners.probed = listeners.probed.filter(|_| interface.has_link);
            let since =
                self.shared.with(|state| Some(state.status.serving.as_ref()?.since)).unwrap_or_else(Timestamp::now);
            let serving = Serving {
                interface: interface.name,
                server: listeners.place.server,
                has_link: interface.has_link,
                since,
            };
            self.show(Some(serving), listeners.other_servers.clone());
        }
        Ok(())
    }

    async fn open(
        &self,
        config: &BootConfig,
        interface: &Interface,
        place: Place,
        store: impl Future<Output = std::io::Result<()>>,
    ) -> Result<Listeners, BootError> {
        let (address, own) = (place.server, *place.server.ip());
        let of_renewals = interface.udp_server(own, dhcp::SERVER_PORT)?;
        let of_dhcp = interface.udp_server(Ipv4Addr::BROADCAST, dhcp::SERVER_PORT)?;
        let of_proxy = interface.udp_server(own, dhcp::PROXY_PORT)?;
        let (of_tftp, of_http) = (interface.udp_server(own, tftp::PORT)?, interface.tcp_server(address)?);
        let probed = (place.gives_addresses && interface.has_link).then(Instant::now);
        if probed.is_some()
            && let Some(error) = competitors(config, interface, own).await?.into_iter().next()
        {
            return Err(error);
        }
        store.await?;
        let (supervisor, shared) = (Supervisor::new(), || Arc::clone(&self.shared));
        supervisor.spawn("DHCP", OnError::Shutdown, dhcp::serve(shared(), of_dhcp, address));
        supervisor.spawn("DHCP renewals", OnError::Shutdown, dhcp::serve(shared(), of_renewals, address));
        supervisor.spawn("proxyDHCP", OnError::Shutdown, dhcp::serve(shared(), of_proxy, address));
        let tftp =
            tftp::Server { shared: shared(), interface: interface.clone(), address, supervisor: supervisor.clone() };
        supervisor.spawn("TFTP", OnError::Shutdown, tftp.serve(of_tftp));
        let http = http::Server { shared: shared(), address, supervisor: supervisor.clone() };
        supervisor.spawn("HTTP", OnError::Shutdown, http.serve(of_http));
        Ok(Listeners { place, supervisor, probed, other_servers: Vec::new() })
    }

    async fn close(&self, running: &mut Running) {
        if let Some(listeners) = running.listeners.take() {
            listeners.supervisor.shutdown(STOP_TIMEOUT).await;
            self.show(None, Vec::new());
        }
    }

    fn show(&self, serving: Option<Serving>, problems: Vec<Problem>) {
        self.shared.with(|state| {
            if state.status.serving != serving || state.status.problems != problems {
                for problem in problems.iter().filter(|problem| !state.status.problems.contains(problem)) {
                    tracing::warn!("{}", problem.cause);
                }
                state.change_status(|status| (status.serving, status.problems) = (serving, problems));
            }
        });
    }

    /// Follows the interface, which may appear late, lose its address or be created anew.
    async fn maintain(self) -> Result<(), Infallible> {
        let mut taken_elsewhere = BTreeSet::new();
        loop {
            self.shared.with(State::drop_unheld_extension);
            let result = self.resume(&mut *self.running.lock().await).await;
            // A machine that has taken another server's offer is a reason to search at once.
            let current: BTreeSet<Ipv4Addr> = self
                .shared
                .with(|state| state.status.machines.values().filter_map(|it| it.observed.other_server).collect());
            let is_suspected = !current.is_subset(&taken_elsewhere);
            taken_elsewhere = current;
            self.search_again(is_suspected).await;
            sleep(if result.is_err_and(|error| error.code() == "other_server") {
                RETRY_INTERVAL
            } else {
                CHECK_INTERVAL
            })
            .await;
        }
    }

    /// The service goes on beside a server that appears later: stopping would strand machines that depend on it.
    async fn search_again(&self, is_suspected: bool) {
        let is_due = |listeners: &Listeners| {
            listeners.place.gives_addresses
                && (is_suspected || listeners.probed.is_none_or(|at| at.elapsed() > PROBE_INTERVAL))
        };
        let Some(config) = self.config() else { return };
        if !self.running.lock().await.listeners.as_ref().is_some_and(is_due) {
            return;
        }
        let Some((interface, place)) = locate(&config).ok().filter(|(interface, _)| interface.has_link) else { return };
        let found = competitors(&config, &interface, *place.server.ip()).await.unwrap_or_else(|error| vec![error]);
        let mut running = self.running.lock().await;
        if let Some(listeners) = running.listeners.as_mut().filter(|listeners| listeners.place == place) {
            (listeners.probed, listeners.other_servers) =
                (Some(Instant::now()), found.iter().map(Problem::from).collect());
            self.resume(&mut running).await.ok();
        }
    }
}

fn locate(config: &BootConfig) -> Result<(Interface, Place), BootError> {
    let interface = interface_in(&config.interface, config.subnet())?;
    let address = interface.address_in(config.subnet())?;
    // A head node may list itself.
    if let Some(machine) = config.machines.iter().find(|it| it.address == address && Some(it.mac) != interface.mac) {
        return Err(BootError::Config {
            reason: format!("{} has the address of {}, {address}", machine.name, interface.name),
        });
    }
    let place = Place {
        interface: (interface.name.clone(), interface.index),
        server: SocketAddrV4::new(address, config.http_port),
        gives_addresses: config.gives_addresses(),
    };
    Ok((interface, place))
}

async fn competitors(config: &BootConfig, interface: &Interface, own: Ipv4Addr) -> Result<Vec<BootError>, BootError> {
    let stranger = Mac::new(STRANGER).ok().filter(|_| matches!(config.discovery, Discovery::Boot { .. }));
    let macs: Vec<Mac> = stranger.into_iter().chain(config.machines.iter().map(|machine| machine.mac)).collect();
    let error = |OtherServer { address, kind, .. }| match kind {
        ServerKind::GivesAddresses => Some(BootError::OtherServer { interface: interface.name.clone(), address }),
        ServerKind::Muster if address != own => {
            Some(BootError::OtherMuster { interface: interface.name.clone(), address })
        }
        ServerKind::Muster | ServerKind::Proxy => None,
    };
    Ok(probe(interface, &macs).await?.into_iter().filter_map(error).collect())
}

async fn write_status(shared: Arc<Shared>) -> Result<(), Infallible> {
    let mut counters = shared.counter.subscribe();
    loop {
        save_status(&shared).await;
        sleep(STATUS_INTERVAL).await;
        counters.changed().await.ok();
    }
}

async fn save_status(shared: &Arc<Shared>) {
    let shared = Arc::clone(shared);
    let written = blocking(move || {
        let _writing = shared.writing.lock();
        shared.folder.write_status(&shared.status())
    });
    if let Err(error) = written.await {
        tracing::debug!(%error, "cannot write the status of the boot service");
    }
}
