//! Lets one of the controllers of a shared state be active. The others wait, and forward connections to it.

mod forward;
mod step_down;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use muster_api::EVENT_VERSION;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_cluster::state::controllers::{Controllers, Member, PRESENCE};
use muster_cluster::store::backend;
use muster_cluster::store::controller_dir::{ControllerDir, Served};
use muster_sql::{CONTROL, Error, HeldLease, Server};
use muster_stdx::{Backoff, OnError, Supervisor};
use muster_store::StoreError;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{Announced, Endpoint, Program};
use forward::Target;
pub(crate) use step_down::{add, restart};

/// Another controller takes over when the active one has not reached the database for this time.
const LEASE: Duration = Duration::from_secs(5);
const PRESENCE_LEASE: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// After an outage of the database, the active controller gets this time to renew its lease.
const GRACE: Duration = Duration::from_secs(3);

/// The turn of this controller. Its leases are released when the last clone is dropped.
#[derive(Clone)]
pub(super) struct Turn {
    lease: Arc<HeldLease>,
    _presence: Arc<HeldLease>,
    server: Server,
    me: Member,
}

/// A turn with the socket of its controller, which has to stay bound until that serves: a refused connection tells others that
/// no controller runs there.
pub(super) struct Elected {
    pub(super) turn: Turn,
    pub(super) listener: Arc<TcpListener>,
    pub(super) address: SocketAddr,
}

/// Opens and converts the state. If the folder has used a database before, this waits for it. Returns false if it was interrupted.
pub(super) async fn wait_for_state(token: &CancellationToken, context: &Context) -> Result<bool, Failure> {
    let (mut backoff, mut has_told) = (Backoff::new(POLL_INTERVAL, POLL_INTERVAL).cancelled_by(token), false);
    loop {
        let writable = |server: Option<Server>| server.as_ref().map_or(Ok(()), Server::rehearse).map_err(failure);
        match context.store().and_then(|_| context.shared()).and_then(writable) {
            Ok(()) => return Ok(true),
            Err(failure) if !backend::is_outage(&failure) || !backend::is_marked(&context.paths) => {
                return Err(failure);
            }
            Err(failure) if !std::mem::replace(&mut has_told, true) => {
                context.reporter.warning(&format!("waiting for the database: {}", failure.message()));
            }
            Err(_) => {}
        }
        if !backoff.wait().await {
            return Ok(false);
        }
    }
}

/// `None` if it was interrupted.
pub(super) async fn wait_for_turn(
    server: &Server,
    endpoint: &Endpoint,
    program: Program<'_>,
    token: &CancellationToken,
    context: &Context,
) -> Result<Option<Elected>, Failure> {
    let listener = TcpListener::bind(endpoint.listen).await.map_err(|error| {
        let hint = "choose another address with `--listen`, or stop the program that uses it";
        Failure::new(format!("cannot listen at {}: {error}", endpoint.listen), hint, ExitStatus::FAILED)
    })?;
    let (address, listener) = (listener.local_addr()?, Arc::new(listener));
    Served::new(address, &endpoint.names).write(&ControllerDir::of(&context.paths).folder)?;
    let me = Member { id: backend::folder_id(&context.paths)?, host: host(endpoint)?, port: address.port() };
    let (server, holder) =
        (server.separate().map_err(failure)?, serde_json::to_string(&me).map_err(anyhow::Error::from)?);
    let presence =
        server.take_lease(&format!("{PRESENCE}{}", rand::random::<u64>()), &holder, PRESENCE_LEASE).map_err(failure)?;
    let presence = Arc::new(presence.ok_or_else(|| anyhow::anyhow!("another controller has drawn the same number"))?);
    let (supervisor, (targets, target)) = (Supervisor::new(), watch::channel(None));
    supervisor.spawn("forwarding to the active controller", OnError::Log, forward::run(Arc::clone(&listener), target));
    let mut candidate = Candidate { server: &server, holder: &holder, me: &me, targets, in_contact_since: None };
    let mut announced = None;
    let result = loop {
        match candidate.try_once() {
            Ok(Attempt::Won(lease)) => break Ok(Some(lease)),
            Ok(Attempt::Active(active)) if announced.as_ref() != Some(&active) => {
                (program.on_ready)(&Announced::Waiting { v: EVENT_VERSION, address, active: &active.to_string() })?;
                // Waiting is what a standby is started for. If this fails, systemd applies its own time limits.
                muster_stdx::notify("READY=1").ok();
                announced = Some(active);
            }
            Ok(Attempt::Active(_) | Attempt::Undecided) => {}
            Err(error @ Error::Unusable { .. }) => break Err(failure(error)),
            Err(error) => {
                if candidate.in_contact_since.take().is_some() {
                    tracing::warn!("cannot take part in the choice of the active controller: {error}");
                }
            }
        }
        if token.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_none() {
            break Ok(None);
        }
    };
    supervisor.shutdown(LEASE).await;
    let turn = result?.map(|lease| Turn { lease: Arc::new(lease), _presence: presence, server, me });
    Ok(turn.map(|turn| Elected { turn, listener, address }))
}

struct Candidate<'a> {
    server: &'a Server,
    holder: &'a str,
    me: &'a Member,
    targets: watch::Sender<Option<Target>>,
    /// Since when the database has answered without delay.
    in_contact_since: Option<Instant>,
}

enum Attempt {
    Won(HeldLease),
    Active(Member),
    Undecided,
}

impl Candidate<'_> {
    /// Blocks.
    fn try_once(&mut self) -> Result<Attempt, Error> {
        let asked = Instant::now();
        let controllers = Controllers::read(self.server)?;
        if asked.elapsed() > POLL_INTERVAL * 2 {
            self.in_contact_since = None;
        }
        let is_settled = self.in_contact_since.get_or_insert_with(Instant::now).elapsed() >= GRACE;
        if let Some(active) = controllers.active() {
            // The own address may also be that of an earlier process here, or of the loopback device of another machine.
            let is_reachable = (&active.host, active.port) != (&self.me.host, self.me.port);
            let target = Target { member: active.clone(), until: asked + controllers.lease_left };
            self.targets.send_replace(is_reachable.then_some(target));
            return Ok(Attempt::Active(active.clone()));
        }
        if controllers.last_active.is_some() && !is_settled {
            return Ok(Attempt::Undecided);
        }
        Ok(self.server.take_lease(CONTROL, self.holder, LEASE)?.map_or(Attempt::Undecided, Attempt::Won))
    }
}

fn host(endpoint: &Endpoint) -> std::io::Result<String> {
    match &endpoint.advertised {
        Some(host) => Ok(host.trim_matches(['[', ']']).to_owned()),
        None if endpoint.listen.ip().is_unspecified() => Ok(nix::unistd::gethostname()?.to_string_lossy().into_owned()),
        None => Ok(endpoint.listen.ip().to_string()),
    }
}

fn failure(error: Error) -> Failure {
    StoreError::from(error).into()
}
