//! The part of the agent for the VPN. The tunnel is a process of its own, which outlasts the agent and is started again by it.

mod download;
mod host_key;
mod relay;

use std::convert::Infallible;
use std::io;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use axum::Json;
use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use muster_api::StatusReply;
use muster_stdx::{Backoff, OnError, chain};
use muster_types::InterfaceAddress;
use muster_wireguard::{
    CONFIGURE, Config, Folder, KEY, LEAVE, PART, PROGRAM_HASH, PublicKey, REMOVE, REPORT, Report, Status, TunnelError,
};
use parking_lot::Mutex;
use tokio::process::Command;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::apply::Applier;
use crate::node::Node;
use crate::parts::{Parts, StatusPart, When};
use crate::resources::addresses::interfaces;
use crate::routes::reply::{Payload, Refusal};
use crate::routes::request::generation;

/// The running program itself, even if its file has been replaced since.
const PROGRAM: &str = "/proc/self/exe";
const CONFIG_BYTES_MAX: usize = 4 << 20;
const START_TIMEOUT: Duration = Duration::from_secs(15);
/// The process need not be a child of this agent, so its end is no event.
const CHECK_EVERY: Duration = Duration::from_secs(1);
const PAUSE_LONGEST: Duration = Duration::from_secs(10);

struct Vpn {
    node: Arc<Node>,
    applier: Applier,
    folder: Folder,
    /// Allows one change at a time.
    changing: tokio::sync::Mutex<()>,
    config: watch::Sender<Option<Config>>,
    /// Why the last start has failed.
    problem: Mutex<Option<String>>,
}

pub(crate) fn add(parts: &mut Parts, applier: &Applier) {
    let vpn = Arc::new(Vpn {
        node: Arc::clone(&parts.node),
        applier: applier.clone(),
        folder: Folder::of_agent(&parts.node.state_dir),
        changing: tokio::sync::Mutex::default(),
        config: watch::Sender::new(None),
        problem: Mutex::default(),
    });
    match vpn.folder.config() {
        Ok(config) => vpn.set(config),
        Err(error) => *vpn.problem.lock() = Some(error.to_string()),
    }
    // Also before the enrolment, for which an invited machine needs its tunnel.
    parts.node.supervisor.spawn("tunnel", OnError::Log, Arc::clone(&vpn).supervise());
    parts.node.supervisor.spawn("program for invitations", OnError::Log, download::offer(vpn.config.subscribe()));
    parts.status(Arc::clone(&vpn));
    parts
        .routes(When::Enrolled, vpn)
        .post(KEY.path, key)
        .post(CONFIGURE.path, configure)
        .post(LEAVE.path, leave)
        .post(REMOVE.path, remove)
        .get(REPORT.path, report)
        .get(PROGRAM_HASH.path, download::program_hash)
        .post(relay::PATH, relay::relay);
}

fn refusal(message: String) -> Refusal {
    Refusal::new(StatusCode::CONFLICT, "vpn", message)
}

fn failed(error: impl Into<TunnelError>) -> Refusal {
    refusal(chain(&error.into()))
}

async fn key(
    State(vpn): State<Arc<Vpn>>,
    headers: HeaderMap,
    Payload(()): Payload<(), 16>,
) -> Result<Json<(PublicKey, Vec<InterfaceAddress>)>, Refusal> {
    let _changing = vpn.begin(&headers).await?;
    Ok(Json((vpn.folder.key().map_err(failed)?.public(), interfaces())))
}

async fn configure(
    State(vpn): State<Arc<Vpn>>,
    headers: HeaderMap,
    Payload(config): Payload<Config, CONFIG_BYTES_MAX>,
) -> Result<Json<Status>, Refusal> {
    let _changing = vpn.begin(&headers).await?;
    if !config.is_ending {
        vpn.set_left(false)?;
    }
    let known = vpn.config.borrow().clone();
    if known.as_ref().is_none_or(|known| known.serial <= config.serial && *known != config) {
        let (interface, range) = (known.map(|known| known.interface), config.interface.range);
        if interface.is_none_or(|old| old.range != range)
            && let Some(network) = range.overlap_here()
        {
            return Err(failed(TunnelError::Overlap { range, network }).hint("choose another `range` under `vpn`"));
        }
        vpn.folder.set_config(&config).map_err(failed)?;
        if interface != Some(config.interface) {
            vpn.folder.stop().await.map_err(failed)?;
        }
        vpn.set(Some(config));
    }
    vpn.run().await.map(Json).map_err(refusal)
}

async fn leave(
    State(vpn): State<Arc<Vpn>>,
    headers: HeaderMap,
    Payload(()): Payload<(), 16>,
) -> Result<Json<()>, Refusal> {
    let _changing = vpn.begin(&headers).await?;
    vpn.set_left(true).map(Json)
}

async fn remove(
    State(vpn): State<Arc<Vpn>>,
    headers: HeaderMap,
    Payload(()): Payload<(), 16>,
) -> Result<Json<()>, Refusal> {
    let _changing = vpn.begin(&headers).await?;
    vpn.folder.stop().await.map_err(failed)?;
    if vpn.folder.path().exists() {
        fs_err::remove_dir_all(vpn.folder.path()).map_err(failed)?;
    }
    vpn.set(None);
    *vpn.problem.lock() = None;
    Ok(Json(()))
}

async fn report(State(vpn): State<Arc<Vpn>>) -> Json<Report> {
    Json(Report { ssh_fingerprint: host_key::fingerprint(&vpn.node.root), ..vpn.report().await })
}

#[async_trait]
impl StatusPart for Arc<Vpn> {
    async fn fill(&self, status: &mut StatusReply, _drift: bool) {
        if self.folder.path().exists() {
            status.parts.insert(PART.to_owned(), serde_json::json!(self.report().await));
        }
    }
}

impl Vpn {
    /// Refuses orders of a previous owner.
    async fn begin(&self, headers: &HeaderMap) -> Result<tokio::sync::MutexGuard<'_, ()>, Refusal> {
        if let Some(generation) = generation(headers)? {
            self.applier.check(generation).map_err(|refused| Refusal::from(&refused))?;
        }
        Ok(self.changing.lock().await)
    }

    fn set_left(&self, has_left: bool) -> Result<(), Refusal> {
        let config = self.config.borrow().clone();
        if config.is_some() && has_left != self.folder.has_left() {
            self.folder.set_left(has_left).map_err(failed)?;
            self.set(config);
        }
        Ok(())
    }

    fn set(&self, config: Option<Config>) {
        *self.node.tunnel_address.lock() =
            config.as_ref().filter(|_| !self.folder.has_left()).map(|config| config.interface.address.into());
        self.config.send_replace(config);
    }

    async fn report(&self) -> Report {
        let tunnel = self.folder.status().await.ok();
        let problem = self.problem.lock().clone().filter(|_| tunnel.is_none());
        let people = self.config.borrow().as_ref().map(Config::people);
        Report { tunnel, problem, ssh_fingerprint: None, people }
    }

    async fn supervise(self: Arc<Self>) -> Result<(), Infallible> {
        let (mut config, mut backoff) = (self.config.subscribe(), Backoff::new(CHECK_EVERY, PAUSE_LONGEST));
        // Also compares a process that was started before this agent, with the settings and the version.
        let mut is_checked = false;
        let mut asked_at = Instant::now();
        while config.wait_for(Option::is_some).await.is_ok() {
            if is_checked && asked_at.elapsed() >= PAUSE_LONGEST {
                // A process that hangs still holds its lock.
                (is_checked, asked_at) = (self.folder.status().await.is_ok(), Instant::now());
            }
            let changing = self.changing.lock().await;
            let is_wanted = self.config.borrow().is_some();
            if is_wanted && !(is_checked && self.folder.is_running()) {
                is_checked = self.run().await.is_ok();
            }
            drop(changing);
            if is_checked {
                backoff.reset();
            }
            backoff.wait().await;
        }
        Ok(())
    }

    /// Returns when a process of this version runs the stored settings.
    async fn run(&self) -> Result<Status, String> {
        let result = match self.folder.reload().await {
            Ok(status) if crate::upgrade::is_current(&status.version) => Ok(status),
            _ => self.start().await.map_err(|error| error.to_string()),
        };
        let before = std::mem::replace(&mut *self.problem.lock(), result.as_ref().err().cloned());
        if let Some(problem) = result.as_ref().err().filter(|problem| before.as_ref() != Some(problem)) {
            tracing::error!(problem, "the tunnel of the VPN does not run");
        }
        result
    }

    async fn start(&self) -> io::Result<Status> {
        self.folder.stop().await.map_err(|error| io::Error::other(chain(&error)))?;
        let log = self.folder.path().join("log");
        let mut command = Command::new(PROGRAM);
        command.arg0("muster").arg("vpn-tunnel").arg(self.folder.path()).env_clear().current_dir("/").process_group(0);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(fs_err::File::create(&log)?.into_parts().0);
        let (mut child, mut backoff) = (command.spawn()?, Backoff::from_millis(5, 100).within(START_TIMEOUT));
        while backoff.wait().await {
            if let Ok(status) = self.folder.status().await {
                return Ok(status);
            }
            if let Some(end) = child.try_wait()? {
                let last = fs_err::read_to_string(&log)?.lines().last().map(str::to_owned);
                return Err(io::Error::other(last.unwrap_or_else(|| format!("the tunnel has ended: {end}"))));
            }
        }
        Err(io::Error::other(format!("the tunnel has not started within {} s", START_TIMEOUT.as_secs())))
    }
}
