//! Builds the agent from its parts and runs it as a service.

use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;

use muster_api::BOOTSTRAP_VERSION;
use muster_stdx::Supervisor;
use muster_transport::TicketIssuer;
use tokio_util::sync::CancellationToken;

use crate::config::Ready;
use crate::identity::Identity;
use crate::node::Node;
use crate::parts::Parts;
use crate::resources::addresses::Assigned;
use crate::resources::facts::Facts;
use crate::resources::idle::Usage;
use crate::resources::memory_kills::{self, MemoryKills};
use crate::resources::{boot, load, machine, reboot, warnings};
use crate::routes::status::Status;
use crate::serve::Service;
use crate::{AgentConfig, AgentError, apply, checks, exec, membership, routes, serve, services, worker};

/// An agent that is set up and listening, but does not answer requests yet.
pub struct Agent {
    listener: TcpListener,
    tickets: Arc<TicketIssuer>,
    pub(crate) parts: Parts,
    ready: Option<Ready>,
}

/// Adds the parts of the agent: each adds its routes, its fields of the status and its background tasks here.
fn add_parts(parts: &mut Parts, tickets: &Arc<TicketIssuer>, has_gossip: bool) -> Result<(), AgentError> {
    routes::status::add(parts);
    load::add(parts);
    memory_kills::add(parts);
    reboot::add(parts);
    warnings::add(parts);
    crate::resources::backups::add(parts);
    routes::identity::add(parts, tickets);
    let applier = apply::routes::add(parts)?;
    machine::add(parts, &applier);
    crate::port_filter::add(parts, &applier);
    crate::certificates::add(parts, &applier);
    checks::routes::add(parts, &applier);
    exec::routes::add(parts, &applier);
    if has_gossip {
        membership::routes::add(parts, &applier);
    }
    worker::add(parts, &applier);
    services::add(parts, &applier);
    crate::vpn::add(parts, &applier);
    crate::boot_service::add(parts);
    Ok(())
}

impl Agent {
    /// Binds the port, loads or creates the key, and resumes an unfinished configuration. Must be called within a tokio
    /// runtime; a single-threaded one is enough.
    pub fn build(config: AgentConfig) -> Result<Self, AgentError> {
        let facts = Facts::read(&config.root, config.node_limits);
        let memory_kills =
            if config.reports_memory_kills { MemoryKills::find(&config.root) } else { MemoryKills::default() };
        let AgentConfig { bootstrap, state_dir, root, listen, boot_id, rebooted_from_inside, ready, limits, .. } =
            config;
        if bootstrap.version != BOOTSTRAP_VERSION {
            return Err(AgentError::Bootstrap { found: bootstrap.version, known: BOOTSTRAP_VERSION });
        }
        let boot = boot::this(boot_id).map_err(|source| AgentError::Boot { source })?;
        let assigned = Assigned::read(&state_dir);
        let listener = assigned
            .listen(listen)
            .and_then(|listener| listener.set_nonblocking(true).map(|()| listener))
            .map_err(|source| AgentError::Listen { address: listen, source })?;
        let node = Node {
            cluster: bootstrap.cluster.clone(),
            name: bootstrap.node.clone(),

            address: assigned.address,
            tunnel_address: parking_lot::Mutex::default(),
            boot,
            rebooted_from_inside,
            facts,
            memory_kills,
            identity: Identity::open(&state_dir, bootstrap)?,
            upgrade: crate::upgrade::Upgrade::of(&state_dir),
            state_dir,
            root,
            usage: Usage::new(),
            supervisor: Supervisor::new(),
            limits,
        };
        let tickets = Arc::new(TicketIssuer::new().map_err(|source| AgentError::Tickets { source })?);
        let mut parts = Parts::new(Arc::new(node));
        add_parts(&mut parts, &tickets, config.has_gossip)?;
        Ok(Self { listener, tickets, parts, ready })
    }

    /// The address on which it listens; useful if the system chose the port.
    pub fn address(&self) -> Result<SocketAddr, AgentError> {
        let unspecified = SocketAddr::from(([0, 0, 0, 0], 0));
        self.listener.local_addr().map_err(|source| AgentError::Listen { address: unspecified, source })
    }

    /// The work that precedes the end of the process, such as stopping services. `run` must continue meanwhile.
    pub fn take_shutdown(&mut self) -> impl Future<Output = ()> + use<> {
        let stops = std::mem::take(&mut self.parts.stops);
        async move {
            for stop in stops {
                stop.await;
            }
        }
    }

    /// Serves requests until the token is cancelled, then stops its tasks. A configuration step that is running is stopped
    /// as well, and continues at the next start.
    pub async fn run(self, token: CancellationToken) -> Result<(), AgentError> {
        let address = self.address()?;
        let listener = tokio::net::TcpListener::from_std(self.listener)
            .map_err(|source| AgentError::Listen { address, source })?;
        let Parts { node, routes, status, starts, .. } = self.parts;
        let supervisor = node.supervisor.clone();
        // Dropping this future stops the agent's tasks, too.
        let _ends_with_this = supervisor.token().drop_guard();
        tracing::info!(%address, node = %node.name, "the agent listens");
        if let Some(ready) = self.ready {
            ready();
        }
        if node.identity.summary().enrolled {
            for start in starts {
                start.await;
            }
        }
        let status = Arc::new(Status { node: Arc::clone(&node), parts: status });
        let router = routes::router(routes, &node, &status);
        let service = Service { node: Arc::clone(&node), tickets: self.tickets, status, router };
        let failed = supervisor.token();
        let stopped = tokio::select! {
            // The listener has no state to preserve; open connections belong to the supervisor.
            () = serve::accept(listener, service) => false,
            () = failed.cancelled() => false,
            () = token.cancelled() => true,
        };
        if !supervisor.shutdown(node.limits.shutdown).await {
            tracing::warn!("some tasks of the agent did not stop in time");
        }
        if stopped { Ok(()) } else { Err(AgentError::Task) }
    }
}
