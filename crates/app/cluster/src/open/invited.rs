//! The provider `invited`: existing machines that join by `muster vpn join`, and that only the hubs of the VPN reach.
//!
//! It has no way to a machine but its agent, so it is here and not among the adapters.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use muster_doc::read::{Findings, MapReader};
use muster_doc::{Diagnostic, Tree};
use muster_engine::vpn::INVITED;
use muster_engine::{Access, AgentLink, AgentLinks as _, NodeScript, Providers, ScriptError, TransportLinks};
use muster_pki::Authority;
use muster_provider::{
    AgentUpdate, Capabilities, Dialer, Factory, Finding, Machine, MachineBatch, MachineRequest, MachineState,
    OpenContext, Progress, Properties, Provider, ProviderError, Repair, Tags, program_for,
};
use muster_stdx::Backoff;
use muster_store::{Documents, StoreError};
use muster_types::{ClusterName, MachineId, NodeName, Timestamp};
use tokio::net::TcpStream;

use crate::context::Context;

const CONCURRENCY_MAX: usize = 32;
const SCRIPT_TIMEOUT: Duration = Duration::from_mins(2);
/// For this program, over a slow link.
const UPLOAD_TIMEOUT: Duration = Duration::from_hours(1);
const STOP_TIMEOUT: Duration = Duration::from_mins(2);

/// Defines `later COMMAND`, which runs a command when the answer has arrived, and outside of the agent's processes.
const LATER: &str = r#"cd /; later() {
    if [ -d /run/systemd/system ]; then systemd-run --quiet --collect sh -c "sleep 1; $1"
    else setsid sh -c "sleep 1; $1" </dev/null >/dev/null 2>&1 & sleep 0.2; fi
}
"#;
const REMOVE: &str = "test -e /var/lib/muster-host/remove && later 'sh /var/lib/muster-host/remove'";
const REBOOT: &str = "later 'systemctl reboot || reboot'";
/// Whatever has started the agent starts it again.
const RESTART_AGENT: &str = r#"later "kill $PPID""#;
const REPLACE_PROGRAM: &str = r"program=/usr/local/lib/muster/muster
cat >$program.new && chmod 755 $program.new && $program.new --version && mv -f $program.new $program || { rm -f $program.new; exit 1; }
if selinuxenabled 2>/dev/null; then chcon -t bin_t $program || :; fi";

#[derive(Debug, Clone, Copy)]
pub struct InvitedFactory;

#[async_trait]
impl Factory for InvitedFactory {
    fn name(&self) -> &'static str {
        INVITED
    }

    fn works_from_any_machine(&self) -> bool {
        true
    }

    fn check(&self, block: Option<&Tree>) -> Vec<Diagnostic> {
        let mut out = Findings::default();
        if let Some(map) = block.and_then(|block| MapReader::new(block, "the provider `invited`", &mut out)) {
            map.finish(&mut out);
        }
        out.diagnostics
    }

    async fn open(&self, context: OpenContext) -> Result<Arc<dyn Provider>, ProviderError> {
        Ok(Arc::new(Invited { machines: context.documents, cluster: None, warnings: Mutex::default() }))
    }
}

struct Invited {
    machines: Documents,
    /// `None` if it is opened without the providers of the hubs.
    cluster: Option<Cluster>,
    warnings: Mutex<Vec<String>>,
}

struct Cluster {
    name: ClusterName,
    pki: Documents,
    providers: Providers,
}

/// Lets the provider `invited`, if it is among these, reach its agents through the others.
pub(crate) fn connect(providers: Providers, cluster: &ClusterName, context: &Context) -> Providers {
    let (machines, pki) = (context.documents_of(cluster).at(INVITED), context.pki(cluster));
    let cluster = Some(Cluster { name: cluster.clone(), pki, providers: providers.clone() });
    providers.replacing(INVITED, Arc::new(Invited { machines, cluster, warnings: Mutex::default() }))
}

fn in_store(operation: &'static str) -> impl Fn(StoreError) -> ProviderError {
    move |source| ProviderError::permanent(operation, "cannot access the cluster's invited machines").source(source)
}

impl Invited {
    fn machine(&self, operation: &'static str, id: &MachineId) -> Result<Machine, ProviderError> {
        let missing = || ProviderError::permanent(operation, "there is no such machine").machine(id);
        self.machines.json(id.as_str()).map_err(in_store(operation))?.ok_or_else(missing)
    }

    /// `None` if no machine was invited for the node.
    fn agent(&self, operation: &'static str, node: &NodeName) -> Result<Option<Arc<dyn AgentLink>>, ProviderError> {
        let Some(Cluster { name, pki, providers }) = &self.cluster else { return Ok(None) };
        let network =
            providers.vpn().map(muster_engine::vpn::Vpn::read).transpose().map_err(in_store(operation))?.flatten();
        let member = network.as_ref().and_then(|network| network.members.get(node));
        let Some(member) = member.filter(|it| it.tunnel.is_some() || it.invitation.is_some()) else { return Ok(None) };
        let unusable = || ProviderError::permanent(operation, "cannot use the keys of the cluster");
        let authority = Authority::open(pki, name).map_err(|error| unusable().source(error))?.ok_or_else(unusable)?;
        let links = TransportLinks::new(Arc::new(authority), providers.dialer(), None);
        Ok(Some(links.map_err(|error| unusable().source(error))?.node(node, member.address.into())))
    }

    fn agent_of(&self, operation: &'static str, id: &MachineId) -> Result<Arc<dyn AgentLink>, ProviderError> {
        let agent = self.agent(operation, &self.machine(operation, id)?.name)?;
        agent.ok_or_else(|| ProviderError::permanent(operation, "it has not joined").machine(id))
    }
}

/// Returns the lines that a script prints.
async fn run(operation: &'static str, agent: &dyn AgentLink, script: &str) -> Result<Vec<String>, ProviderError> {
    match NodeScript::new(&format!("{LATER}{script}"), SCRIPT_TIMEOUT).stdout(Access::Agent(agent)).await {
        Ok(text) => Ok(text.lines().map(str::to_owned).collect()),
        Err(ScriptError::Failed { reason }) => Err(ProviderError::permanent(operation, reason)),
        Err(error) => Err(ProviderError::permanent(operation, format!("its agent: {error}"))),
    }
}

async fn wait_until_silent(operation: &'static str, agent: &dyn AgentLink) -> Result<(), ProviderError> {
    let mut backoff = Backoff::from_millis(100, 300).within(STOP_TIMEOUT);
    while backoff.wait().await {
        if !matches!(tokio::time::timeout(Duration::from_secs(5), agent.status()).await, Ok(Ok(_))) {
            return Ok(());
        }
    }
    Err(ProviderError::permanent(operation, "its agent has not stopped"))
}

#[async_trait]
impl Provider for Invited {
    fn properties(&self) -> Properties {
        Properties { repair_max: Repair::Start, ..Properties::new(CONCURRENCY_MAX) }
    }

    fn capabilities(&self) -> Capabilities<'_> {
        Capabilities { agent_update: Some(self), progress: Some(self), ..Capabilities::default() }
    }

    /// Whether a machine runs is known only from its agent.
    async fn list(&self, tags: &Tags) -> Result<Vec<Machine>, ProviderError> {
        let stored = self.machines.list().map_err(in_store("list"))?;
        let machines: Result<Vec<Machine>, _> = stored.iter().map(|stored| self.machines.parse(stored)).collect();
        let mut machines = machines.map_err(in_store("list"))?;
        machines.retain(|machine| tags.iter().all(|(key, value)| machine.tags.get(key) == Some(value)));
        Ok(machines)
    }

    async fn preflight(&self, _wanted: &[MachineBatch]) -> Result<Vec<Finding>, ProviderError> {
        Ok(Vec::new())
    }

    async fn create(&self, request: &MachineRequest) -> Result<Machine, ProviderError> {
        if !request.shared_folders.is_empty() {
            let error = ProviderError::permanent("create", "the provider `invited` does not support shared folders");
            return Err(error.hint("export the folder by NFS, and add it to `mounts` in `cloud_init`"));
        }
        let id = MachineId::new(format!("{}-{:.8}", request.name, request.token.as_str()));
        let machine = Machine {
            id: id.clone(),
            name: request.name.clone(),
            token: request.token.clone(),
            tags: request.tags.clone(),
            state: MachineState::Running,
            addresses: Vec::new(),
            created_at: Timestamp::now(),
            detail: None,
            diagnosis: None,
            size: None,
        };
        let content = serde_json::json!(machine).to_string();
        self.machines.get_or_put(id.as_str(), content.as_bytes()).map_err(in_store("create"))?;
        self.machine("create", &id)
    }

    async fn wait_running(&self, id: &MachineId) -> Result<Machine, ProviderError> {
        self.machine("wait for", id)
    }

    /// A machine that does not answer is given up, since its way back ends with its key or with the hubs.
    #[expect(clippy::disallowed_methods, reason = "a step of an approved run")]
    async fn destroy(&self, id: &MachineId) -> Result<(), ProviderError> {
        let stored: Option<Machine> = self.machines.json(id.as_str()).map_err(in_store("destroy"))?;
        let Some(Machine { name, .. }) = stored else { return Ok(()) };
        if let Some(agent) = self.agent("destroy", &name)? {
            let removed = async {
                run("destroy", &*agent, REMOVE).await?;
                wait_until_silent("destroy", &*agent).await
            };
            if let Err(error) = removed.await {
                self.warnings.lock().unwrap_or_else(PoisonError::into_inner).push(format!(
                    "the machine of {name} is not restored ({}); run `sudo sh /var/lib/muster-host/remove` there",
                    error.message
                ));
            }
        }
        if let Some(vpn) = self.cluster.as_ref().and_then(|cluster| cluster.providers.vpn()) {
            let forgotten = vpn.update(|network| {
                network.members.entry(name.clone()).and_modify(|it| (it.tunnel, it.invitation) = (None, None));
            });
            forgotten.map_err(in_store("destroy"))?;
        }
        self.machines.remove(id.as_str()).map_err(in_store("destroy"))
    }

    async fn start(&self, id: &MachineId) -> Result<(), ProviderError> {
        self.machine("start", id).map(drop)
    }

    async fn reboot(&self, id: &MachineId) -> Result<(), ProviderError> {
        run("reboot", &*self.agent_of("reboot", id)?, REBOOT).await.map(drop)
    }

    fn dialer(&self) -> Arc<dyn Dialer> {
        Arc::new(OnlyThroughHubs)
    }

    async fn console(&self, id: &MachineId, lines: usize) -> Result<Vec<String>, ProviderError> {
        let script = format!(
            "if [ -d /run/systemd/system ]; then journalctl -q -o cat -u muster-agent -n {lines}
             else cat /var/lib/muster/agent.log /var/log/muster-agent.log 2>/dev/null | tail -n {lines}; fi"
        );
        run("read the console", &*self.agent_of("read the console", id)?, &script).await
    }

    async fn release(&self) -> Result<(), ProviderError> {
        Ok(())
    }
}

impl Progress for Invited {
    fn take_warnings(&self) -> Vec<String> {
        std::mem::take(&mut self.warnings.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

#[async_trait]
impl AgentUpdate for Invited {
    async fn update_agent(&self, id: &MachineId) -> Result<(), ProviderError> {
        const OPERATION: &str = "update the agent";
        let failed = |message: String| ProviderError::permanent(OPERATION, message).machine(id);
        let agent = self.agent_of(OPERATION, id)?;
        let facts = agent.status().await.map_err(|error| failed(error.to_string()))?.facts;
        let own = std::env::current_exe().map_err(|error| failed(error.to_string()))?;
        let program = program_for(&own, &facts.architecture).map_err(failed)?;
        let replaced = NodeScript::feed(&*agent, REPLACE_PROGRAM, &program, UPLOAD_TIMEOUT).await;
        if replaced.map_err(|error| failed(error.to_string()))?.code != 0 {
            return Err(failed("the program cannot be written to /usr/local/lib/muster, or does not run".to_owned()));
        }
        run(OPERATION, &*agent, RESTART_AGENT).await?;
        wait_until_silent(OPERATION, &*agent).await
    }
}

struct OnlyThroughHubs;

#[async_trait]
impl Dialer for OnlyThroughHubs {
    async fn connect(&self, address: SocketAddr) -> io::Result<TcpStream> {
        Err(no_way(address.ip()))
    }

    async fn ping(&self, address: IpAddr) -> io::Result<()> {
        Err(no_way(address))
    }
}

fn no_way(address: IpAddr) -> io::Error {
    io::Error::new(io::ErrorKind::HostUnreachable, format!("only a hub of the VPN reaches {address}"))
}
