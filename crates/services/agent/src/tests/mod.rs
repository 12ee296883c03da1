//! Tests the agent over real loopback sockets. Each test has its own CA, agent and clients.

mod admission;
mod enrolment;
mod example_part;
mod host_functions;
mod impostors;
mod raw;
mod renewal;
mod tickets;
mod work;

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use muster_api::{BOOTSTRAP_VERSION, Bootstrap};
use muster_pki::{Authority, Identity, NodeKey, new_token, token_hash};
use muster_provider::Dialer;
use muster_stdx::{OnError, Supervisor};
use muster_transport::{AgentClient, AgentClients, AgentEndpoint, Credentials, Limits, TransportError};
use muster_types::{ClusterName, Generation, NodeName, Redacted, Timestamp};
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio_util::sync::CancellationToken;

use crate::parts::Route;
use crate::{Agent, AgentConfig, AgentError, AgentLimits};

/// Time limit for events that must happen; only reached if the machine is very busy.
const PATIENCE: Duration = Duration::from_mins(1);

struct Loopback;

#[async_trait]
impl Dialer for Loopback {
    async fn connect(&self, address: SocketAddr) -> std::io::Result<TcpStream> {
        TcpStream::connect(address).await
    }

    async fn ping(&self, _address: IpAddr) -> std::io::Result<()> {
        Ok(())
    }
}

/// A cluster with a single node, `web-1`, from the owner's point of view.
struct World {
    folder: TempDir,
    authority: Authority,
    token: Redacted<String>,
}

/// An agent that runs until it is stopped.
struct Running {
    address: SocketAddr,
    routes: Vec<Route>,
    token: CancellationToken,
    supervisor: Supervisor,
}

fn cluster() -> ClusterName {
    ClusterName::new("demo").unwrap()
}

fn web_1() -> NodeName {
    NodeName::new("web-1").unwrap()
}

impl World {
    fn new() -> Self {
        let folder = tempfile::tempdir().unwrap();
        fs_err::create_dir(folder.path().join("root")).unwrap();
        let authority = Authority::open_or_create(&muster_store::Documents::in_memory(), &cluster()).unwrap();
        Self { folder, authority, token: new_token().unwrap() }
    }

    fn state_dir(&self) -> PathBuf {
        self.folder.path().join("state")
    }

    fn bootstrap(&self) -> Bootstrap {
        Bootstrap {
            version: BOOTSTRAP_VERSION,
            cluster: cluster(),
            node: web_1(),
            ca: self.authority.ca_pem().to_owned(),
            token_sha256: token_hash(self.token.expose()),
            port: 0,
        }
    }

    fn config(&self) -> AgentConfig {
        AgentConfig {
            state_dir: self.state_dir(),
            root: self.folder.path().join("root"),
            listen: SocketAddr::from(([127, 0, 0, 1], 0)),
            boot_id: Some("this-start".to_owned()),
            ..AgentConfig::new(self.bootstrap())
        }
    }

    fn start(&self) -> Running {
        Self::start_with(self.config()).unwrap()
    }

    fn start_limited(&self, limits: AgentLimits) -> Running {
        Self::start_with(AgentConfig { limits, ..self.config() }).unwrap()
    }

    fn start_with(config: AgentConfig) -> Result<Running, AgentError> {
        Ok(Running::of(Agent::build(config)?))
    }

    fn operator(&self) -> Identity {
        self.authority.operator_at("jane", Timestamp::now()).unwrap()
    }

    fn node_identity(&self, node: &str) -> Identity {
        let (key, node) = (NodeKey::generate().unwrap(), NodeName::new(node).unwrap());
        let certificate_pem = self.authority.sign_node(&key.csr(&node).unwrap(), &node).unwrap();
        Identity { certificate_pem, key_pem: key.pem() }
    }

    fn client(&self, address: SocketAddr) -> AgentClient {
        self.client_as(&self.operator(), address, Limits::default())
    }

    fn client_as(&self, identity: &Identity, address: SocketAddr, limits: Limits) -> AgentClient {
        let clients = AgentClients::with_limits(&self.credentials(identity), Arc::new(Loopback), limits).unwrap();
        clients.node(AgentEndpoint { node: web_1(), address })
    }

    /// A client that sends a generation with its requests.
    fn client_under(&self, address: SocketAddr, generation: u64) -> AgentClient {
        let clients = AgentClients::new(&self.credentials(&self.operator()), Arc::new(Loopback)).unwrap();
        clients.under(Generation(generation));
        clients.node(AgentEndpoint { node: web_1(), address })
    }

    fn credentials(&self, identity: &Identity) -> Credentials {
        let Identity { certificate_pem, key_pem } = identity.clone();
        Credentials { ca_pem: self.authority.ca_pem().to_owned(), certificate_pem, key_pem, tickets: None }
    }

    fn sign(&self, request: &str) -> Result<String, String> {
        self.authority.sign_node(request, &web_1()).map_err(|error| error.to_string())
    }

    async fn enrol(&self, client: &AgentClient) -> Result<(), TransportError> {
        client.enrol(&self.token, |offer| self.sign(&offer.csr)).await
    }

    /// An enrolled agent, and a client for it.
    async fn enrolled(&self) -> (Running, AgentClient) {
        let running = self.start();
        let client = self.client(running.address);
        self.enrol(&client).await.unwrap();
        (running, client)
    }
}

impl Running {
    fn of(agent: Agent) -> Self {
        let address = agent.address().unwrap();
        let routes = agent.parts.routes.clone();
        let (token, supervisor) = (CancellationToken::new(), Supervisor::new());
        supervisor.spawn("agent", OnError::Log, agent.run(token.clone()));
        Self { address, routes, token, supervisor }
    }

    async fn stop(self) {
        self.token.cancel();
        assert!(self.supervisor.shutdown(PATIENCE).await);
    }

    /// Simulates a crash: work in progress is aborted.
    async fn crash(self) {
        assert!(self.supervisor.shutdown(PATIENCE).await);
    }
}
