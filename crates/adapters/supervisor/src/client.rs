//! The client of a cluster's supervisor, which it starts on demand. It has what the providers `local` and `qemu` do in the same way.

use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use muster_provider::{
    AddressReservation, BulkRemoval, Capabilities, Changes, Dialer, Faults, Finding, Machine, MachineRequest,
    MachineState, OpenContext, PortForwarding, PowerOff, PrivateNetwork, Properties, ProviderError, Publication,
    Resize, Size, Tags, Throttle,
};
use muster_stdx::create_private_dir;
use muster_sys::cgroup::Cgroups;
use muster_sys::process;
use muster_sys::user::{id_map, remove_tree};
use muster_types::MachineId;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

use crate::host::cgroups;
use crate::layout::Layout;
use crate::network::dialer::SwitchDialer;
use crate::network::{ports, uplink};
use crate::process::{READY_LINE, UNMAPPED_LINE};
use crate::protocol::{CreateRequest, Identity, Kind, Reply, Request, Verb};
use crate::settings::{SharedSettings, Subnet};
use crate::supervisor::remove_traces;
use crate::wire::{receive, send};
use crate::{console, record, running};

/// Removing nodes mostly waits for the kernel. Must be lower than the backlog of the supervisor's socket.
const REMOVALS_MAX: usize = 100;

/// A request is carried out or lost with its connection; a busy supervisor may take this long to read it.
const VISIBLE_WITHIN: Duration = Duration::from_secs(2);

/// Sees only the machines of its kind.
pub struct Client {
    kind: Kind,
    pub program: PathBuf,
    pub scope: String,
    pub subnet: Subnet,
    uplink: bool,
    pub layout: Layout,
    dialer: Arc<SwitchDialer>,
    /// Held while the supervisor is started, so that only one start runs at a time.
    starting: tokio::sync::Mutex<()>,
    /// Addresses that new machines must not get.
    reserved: tokio::sync::watch::Sender<Vec<std::net::Ipv4Addr>>,
}

pub fn io_error(operation: &'static str, message: &str) -> impl FnOnce(io::Error) -> ProviderError {
    let message = message.to_owned();
    move |source| ProviderError::permanent(operation, message).source(source)
}

fn no_answer(operation: &'static str) -> impl FnOnce(io::Error) -> ProviderError {
    move |error| ProviderError::temporary(operation, "the cluster's supervisor does not answer").source(error)
}

fn unexpected(operation: &'static str, reply: &Reply) -> ProviderError {
    ProviderError::permanent(operation, format!("unexpected reply of the supervisor: {reply:?}"))
}

impl Client {
    /// `program` has the hidden command `shepherd`. The supervisor's files are in the context's `data_dir`.
    pub fn new(kind: Kind, program: &Path, context: &OpenContext, settings: &SharedSettings) -> Self {
        let layout = Layout::new(&context.scope, &context.data_dir, &context.runtime_dir);
        Self {
            kind,
            program: program.to_owned(),
            scope: context.scope.clone(),
            subnet: settings.subnet,
            uplink: settings.uplink,
            dialer: Arc::new(SwitchDialer::new(layout.clone())),
            layout,
            starting: tokio::sync::Mutex::new(()),
            reserved: tokio::sync::watch::Sender::default(),
        }
    }

    /// The cgroups that machines get.
    pub fn cgroups(&self) -> Result<Cgroups, ProviderError> {
        cgroups::available(&self.layout).map_err(io_error("read this machine's limits", "cannot read its cgroups"))
    }

    /// The folder that a machine will have.
    pub fn folder_of(&self, request: &MachineRequest) -> PathBuf {
        self.layout.machine(&record::machine_id(&request.name, &request.token)).0
    }

    /// Sends a request that may be repeated to the supervisor; `None` if none runs.
    async fn ask(&self, request: &Request) -> io::Result<Option<Reply>> {
        // A supervisor that was just killed has its socket for a moment longer.
        for pause in [1, 10, 100].map(std::time::Duration::from_millis) {
            match self.ask_with(request, &[]).await {
                Err(error) if matches!(error.kind(), io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe) => {
                    tokio::time::sleep(pause).await;
                }
                result => return result,
            }
        }
        self.ask_with(request, &[]).await
    }

    /// Sends a request once, and passes open files along.
    async fn ask_with(&self, request: &Request, files: &[BorrowedFd<'_>]) -> io::Result<Option<Reply>> {
        let Some(stream) = running::connect(&self.layout).await? else { return Ok(None) };
        match self.kind {
            Kind::Sandbox => send(&stream, request, files).await?,
            Kind::Vm => send(&stream, &Request::Vms(Box::new(request.clone())), files).await?,
        }
        let ended = || io::Error::new(io::ErrorKind::ConnectionReset, "the supervisor exited during a request");
        receive(&stream).await?.map(|(reply, _)| Some(reply)).ok_or_else(ended)
    }

    /// Sends a request to the supervisor, which is started if it does not run.
    async fn ask_or_start(
        &self,
        operation: &'static str,
        request: &Request,
        files: &[BorrowedFd<'_>],
    ) -> Result<Reply, ProviderError> {
        if let Some(reply) = self.ask_with(request, files).await.map_err(no_answer(operation))? {
            return Ok(reply);
        }
        self.start_supervisor().await?;
        let reply = self.ask_with(request, files).await.map_err(no_answer(operation))?;
        reply.ok_or_else(|| ProviderError::temporary(operation, "the cluster's supervisor exited again"))
    }

    async fn start_supervisor(&self) -> Result<(), ProviderError> {
        let _one = self.starting.lock().await;
        if running::find(&self.layout).is_some() {
            return Ok(());
        }
        let failed = io_error("start", "cannot start the cluster's supervisor");
        self.run_supervisor().await.map_err(failed)
    }

    async fn run_supervisor(&self) -> io::Result<()> {
        create_private_dir(&self.layout.data)?;
        let log = muster_stdx::append_private(&self.layout.log())?;
        let map = id_map();
        let mut child = tokio::process::Command::new(&self.program)
            .arg0("muster")
            // It lives as long as the cluster, so it does not inherit the environment, which may hold passwords.
            .env_clear()
            .env("PATH", muster_sys::search_path())
            .arg("shepherd")
            .args(["--scope", &self.scope])
            .arg("--data-dir")
            .arg(&self.layout.data)
            .arg("--runtime-dir")
            .arg(&self.layout.runtime)
            .args(["--subnet", &self.subnet.to_string()])
            .args(self.uplink.then_some("--uplink"))
            .stdin(if map.is_some() { Stdio::piped() } else { Stdio::null() })
            .stdout(Stdio::piped())
            .stderr(log.into_parts().0)
            .spawn()?;
        let mut lines = child.stdout.take().map(|stdout| BufReader::new(stdout).lines());
        while let Some(lines) = &mut lines
            && let Some(line) = lines.next_line().await?
        {
            match (line.as_str(), &map, child.id(), child.stdin.take()) {
                (READY_LINE, ..) => return Ok(()),
                (UNMAPPED_LINE, Some(map), Some(pid), Some(mut stdin)) => {
                    map.write(pid)?;
                    stdin.write_all(b"mapped\n").await?;
                }
                _ => break,
            }
        }
        let tail = console::tail(&self.layout.log(), 3)?.join(" | ");
        Err(io::Error::other(format!("{tail} (full log: {})", self.layout.log().display())))
    }

    /// The machines on disk when no supervisor runs. Nodes die with it, so all are stopped.
    fn list_from_disk(&self) -> io::Result<Vec<Machine>> {
        let records = record::read_all(&self.layout)?;
        let detail = || Some("stopped when this machine or the cluster's supervisor stopped".to_owned());
        Ok(records
            .iter()
            .filter(|record| record.kind() == self.kind)
            .map(|record| record.machine(MachineState::Stopped, detail()))
            .collect())
    }

    async fn send_verb(&self, operation: &'static str, verb: Verb, id: &MachineId) -> Result<Reply, ProviderError> {
        self.request(operation, Request::Machine { verb, id: id.clone() }, id).await
    }

    /// Sends a request about one machine; a refusal is an error.
    pub async fn request(
        &self,
        operation: &'static str,
        request: Request,
        id: &MachineId,
    ) -> Result<Reply, ProviderError> {
        match self.ask_or_start(operation, &request, &[]).await? {
            Reply::NotFound => Err(ProviderError::permanent(operation, "there is no such machine").machine(id)),
            Reply::Failed { message, hint } => Err(ProviderError::permanent(operation, message).hint(hint).machine(id)),
            reply => Ok(reply),
        }
    }

    async fn execute(&self, operation: &'static str, verb: Verb, id: &MachineId) -> Result<(), ProviderError> {
        self.send_verb(operation, verb, id).await.map(drop)
    }

    /// Removes a machine while no supervisor runs.
    fn destroy_on_disk(&self, id: &MachineId) -> io::Result<()> {
        let removing = self.layout.removing(id);
        match fs_err::rename(self.layout.machine(id).0, &removing) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            result => result?,
        }
        record::remove_left_overs(&self.layout)
    }

    /// The running supervisor, or the last one.
    pub fn identity(&self) -> Option<Identity> {
        running::last(&self.layout)
    }

    /// Waits until the supervisor's process is gone, and its network namespace with it.
    pub(crate) async fn wait_end(&self, identity: &Identity) -> io::Result<()> {
        let has_ended = || !process::is_alive(identity.pid, identity.start_ticks);
        if muster_stdx::Backoff::from_millis(1, 50).tries(601).poll(has_ended).await {
            return Ok(());
        }
        Err(io::Error::new(io::ErrorKind::TimedOut, format!("the supervisor (process {}) does not exit", identity.pid)))
    }

    fn remove_all(&self) -> io::Result<()> {
        remove_traces(&self.layout)?;
        remove_tree(&self.layout.data)
    }
}

/// The methods of `Provider`.
impl Client {
    pub fn properties(&self, concurrency_max: usize) -> Properties {
        // Also with `uplink`: nothing outside can connect to the nodes.
        let id = format!("{} {} {}", self.layout.data.display(), self.subnet, self.uplink);
        let description = "a private network on this machine, which only `local` and `qemu` with the same `subnet` and \
                           `uplink` share";
        Properties {
            removals_max: Some(REMOVALS_MAX),
            visible_within: VISIBLE_WITHIN,
            private_network: Some(PrivateNetwork { id, description: description.to_owned() }),
            ..Properties::new(concurrency_max)
        }
    }

    pub fn capabilities(&self) -> Capabilities<'_> {
        Capabilities {
            power_off: Some(self),
            resize: Some(self),
            supervised: Some(self),
            bulk_removal: Some(self),
            changes: Some(self),
            address_reservation: Some(self),
            port_forwarding: Some(self),
            faults: Some(self),
            throttle: Some(self),
            ..Capabilities::default()
        }
    }

    pub async fn list(&self, tags: &Tags) -> Result<Vec<Machine>, ProviderError> {
        let machines = match self.ask(&Request::List).await.map_err(no_answer("list"))? {
            Some(Reply::Machines(machines)) => machines,
            Some(reply) => return Err(unexpected("list", &reply)),
            None => self.list_from_disk().map_err(io_error("list", "cannot read the machines' folders"))?,
        };
        let carries = |machine: &Machine| tags.iter().all(|(key, value)| machine.tags.get(key) == Some(value));
        Ok(machines.into_iter().filter(carries).collect())
    }

    /// The checks that apply to all kinds of machines.
    pub fn preflight(&self) -> Result<Option<Finding>, ProviderError> {
        if let Some((message, hint)) = self.uplink.then(uplink::missing).flatten() {
            return Err(ProviderError::permanent("set up outbound network access", message).hint(hint));
        }
        Ok(running::find(&self.layout).is_none().then(cgroups::logout).flatten())
    }

    pub async fn create(&self, mut request: CreateRequest) -> Result<Machine, ProviderError> {
        self.end_idle_older_supervisor().await.map_err(no_answer("create"))?;
        request.reserved.clone_from(&self.reserved.borrow());
        match self.ask_or_start("create", &Request::Create(request), &[]).await? {
            Reply::Machine(machine) => Ok(machine),
            Reply::Failed { message, hint } => Err(ProviderError::permanent("create", message).hint(hint)),
            reply => Err(unexpected("create", &reply)),
        }
    }

    pub async fn wait_running(&self, id: &MachineId) -> Result<Machine, ProviderError> {
        match self.send_verb("wait for", Verb::WaitRunning, id).await? {
            Reply::Machine(machine) => Ok(machine),
            reply => Err(unexpected("wait for", &reply).machine(id)),
        }
    }

    pub async fn destroy(&self, id: &MachineId) -> Result<(), ProviderError> {
        let request = Request::Machine { verb: Verb::Destroy, id: id.clone() };
        match self.ask(&request).await.map_err(no_answer("destroy"))? {
            Some(Reply::Done | Reply::NotFound) => Ok(()),
            Some(Reply::Failed { message, hint }) => {
                Err(ProviderError::temporary("destroy", message).hint(hint).machine(id))
            }
            Some(reply) => Err(unexpected("destroy", &reply).machine(id)),
            None => self.destroy_on_disk(id).map_err(io_error("destroy", "cannot remove the machine's folder")),
        }
    }

    pub async fn start(&self, id: &MachineId) -> Result<(), ProviderError> {
        self.end_idle_older_supervisor().await.map_err(no_answer("start"))?;
        self.execute("start", Verb::Start, id).await
    }

    pub async fn reboot(&self, id: &MachineId) -> Result<(), ProviderError> {
        self.execute("reboot", Verb::Reboot, id).await
    }

    pub fn dialer(&self) -> Arc<dyn Dialer> {
        Arc::clone(&self.dialer) as Arc<dyn Dialer>
    }

    pub fn console(&self, id: &MachineId, lines: usize) -> Result<Vec<String>, ProviderError> {
        let path = self.layout.machine(id).console();
        console::tail(&path, lines)
            .map_err(|error| ProviderError::permanent("read the console", "cannot read it").source(error).machine(id))
    }

    pub fn release_error() -> impl FnOnce(io::Error) -> ProviderError {
        io_error("release", "cannot remove the shared files of the cluster's machines")
    }

    /// The supervisor stays while the other provider has machines.
    pub async fn release(&self) -> Result<(), ProviderError> {
        // Both providers of a cluster are released at once, and remove the same files.
        static RELEASING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
        let _one = RELEASING.lock().await;
        let failed = Self::release_error;
        let identity = self.identity();
        let reply = self.ask(&Request::Shutdown).await.map_err(failed())?;
        let stays = matches!(reply, Some(Reply::Busy));
        if let Some(identity) = identity.filter(|_| !stays) {
            self.wait_end(&identity).await.map_err(failed())?;
        }
        if !self.list(&Tags::new()).await?.is_empty() {
            return Err(ProviderError::permanent("release", "there are still machines"));
        }
        if !stays && record::read_all(&self.layout).map_err(failed())?.is_empty() {
            self.remove_all().map_err(failed())?;
        }
        Ok(())
    }
}

impl AddressReservation for Client {
    fn reserve_addresses(&self, addresses: &std::collections::BTreeSet<std::net::Ipv4Addr>) {
        self.reserved.send_replace(addresses.iter().copied().collect());
    }
}

#[async_trait]
impl BulkRemoval for Client {
    async fn prepare_destroy(&self, ids: &[MachineId]) {
        self.ask_with(&Request::PowerOff(ids.to_vec()), &[]).await.ok();
    }
}

#[async_trait]
impl PowerOff for Client {
    async fn stop(&self, id: &MachineId) -> Result<(), ProviderError> {
        self.execute("stop", Verb::Stop, id).await
    }
}

#[async_trait]
impl Resize for Client {
    async fn resize(&self, id: &MachineId, size: &Size, tags: &Tags) -> Result<(), ProviderError> {
        let request = Request::Resize { id: id.clone(), size: size.clone(), tags: tags.clone() };
        self.request("change the size", request, id).await.map(drop)
    }
}

#[async_trait]
impl Changes for Client {
    async fn changed(&self, seen: u64) -> Result<Option<u64>, ProviderError> {
        let asking = |error| ProviderError::temporary("watch", "the cluster's supervisor has exited").source(error);
        match self.ask_with(&Request::Changed { seen }, &[]).await.map_err(asking)? {
            Some(Reply::Changed(now)) => Ok(Some(now)),
            Some(reply) => Err(unexpected("watch", &reply)),
            None => Ok(None),
        }
    }
}

#[async_trait]
impl PortForwarding for Client {
    async fn published(&self) -> Result<Vec<u16>, ProviderError> {
        Ok(match self.ask(&Request::Published).await.map_err(io_error("list the published ports", "no answer"))? {
            Some(Reply::Ports(ports)) => ports,
            _ => Vec::new(),
        })
    }

    async fn publish(&self, wanted: &[Publication]) -> Result<(), ProviderError> {
        self.end_idle_older_supervisor().await.map_err(no_answer("publish ports"))?;
        if self.uplink {
            uplink::renew(&self.layout).map_err(io_error("keep outbound network access", "cannot restore it"))?;
        }
        let open = self.published().await?;
        if wanted.is_empty() && open.is_empty() {
            return Ok(());
        }
        let new = wanted.iter().filter(|wanted| !open.contains(&wanted.port));
        let sockets = new.map(|wanted| ports::listen(wanted.port)).collect::<Result<Vec<_>, _>>()?;
        // The last file: the supervisor uses it to find the owner of each connecting program.
        let is_private = wanted.iter().any(|wanted| !wanted.anyone);
        // A port for all users gets it too if possible, since a later call may restrict that port.
        let owners = sockets.first().map(ports::owners).filter(|owners| is_private || owners.is_ok()).transpose()?;
        let files: Vec<BorrowedFd<'_>> =
            sockets.iter().map(AsFd::as_fd).chain(owners.as_ref().map(AsFd::as_fd)).collect();
        match self.ask_or_start("publish ports", &Request::Publish(wanted.to_vec()), &files).await? {
            Reply::Done => Ok(()),
            reply => Err(unexpected("publish ports", &reply)),
        }
    }
}

#[async_trait]
impl Faults for Client {
    async fn pause(&self, id: &MachineId) -> Result<(), ProviderError> {
        self.execute("pause", Verb::Pause, id).await
    }

    async fn resume(&self, id: &MachineId) -> Result<(), ProviderError> {
        self.execute("resume", Verb::Resume, id).await
    }

    async fn kill(&self, id: &MachineId) -> Result<(), ProviderError> {
        self.execute("kill", Verb::Kill, id).await
    }

    async fn cut_off(&self, id: &MachineId) -> Result<(), ProviderError> {
        self.execute("cut off", Verb::CutOff, id).await
    }

    async fn heal(&self, id: &MachineId) -> Result<(), ProviderError> {
        self.execute("heal", Verb::Heal, id).await
    }
}

#[async_trait]
impl Throttle for Client {
    async fn throttle(&self, id: &MachineId) -> Result<(), ProviderError> {
        self.execute("starve", Verb::Starve, id).await
    }

    async fn unthrottle(&self, id: &MachineId) -> Result<(), ProviderError> {
        self.execute("feed", Verb::Feed, id).await
    }
}
