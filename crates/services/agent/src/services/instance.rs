//! Starts the watchdog of a service, passes the lease on to it, and reports when no process of the service is left.

use std::convert::Infallible;
use std::io;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use muster_failover::{Catalog, Event, Kind, base_name};
use muster_stdx::{OnError, chain};
use muster_sys::session::Session;
use serde::Serialize;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::unix::pipe;
use tokio::sync::{Mutex, OwnedMutexGuard, watch};
use tokio::time::{sleep, timeout};

use super::commands::Job;
use super::driver::{Context, RETRY_PAUSE};
use super::unit;
use super::watchdog::{Lease, Notice};
use super::withdrawal::Withdrawal;
use crate::exec::{Account, Process};

/// How often a standby node looks for a unit or an OCF resource that something else has started.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// How long a start waits for such a probe, in addition to the time for a stop.
const PROBE_MS: u64 = 10_000;

#[derive(Clone, Copy)]
pub(super) enum SlotCommand {
    Until(u64),
    Stop,
    Maintenance(bool),
}

/// A service that may run on this node. Its copies share the slot.
pub(super) struct Slot {
    /// Held while a watchdog of the service exists.
    turn: Arc<Mutex<()>>,
    lease: watch::Sender<Lease>,
    /// Wakes the task that watches the standby node, and ends it when the slot is dropped.
    changes: watch::Sender<()>,
}

impl Slot {
    pub(super) fn new(context: &Context, name: &str) -> Self {
        let slot = Self { turn: Arc::default(), lease: watch::Sender::default(), changes: watch::Sender::default() };
        // Taken now, so that the first probe comes before the first start.
        let turn = Arc::clone(&slot.turn).try_lock_owned().expect("the lock is new");
        let watching = stand_by(context.clone(), name.to_owned(), turn, slot.changes.subscribe());
        context.tasks.spawn("keep a service stopped", OnError::Log, watching);
        slot
    }

    pub(super) fn is_busy(&self) -> bool {
        self.lease.receiver_count() > 0 || self.turn.try_lock().is_err()
    }

    pub(super) fn catalog_changed(&self) {
        self.changes.send_replace(());
    }

    pub(super) fn start(&mut self, context: &Context, catalog: &Catalog, name: &str, fence: u64, until: u64) {
        self.lease = watch::Sender::new(Lease { until, ..Lease::default() });
        let job = Job { fence: Some(fence), ..job(context, catalog, name) };
        let (running, lease, turn) = (context.clone(), self.lease.subscribe(), Arc::clone(&self.turn));
        context.tasks.spawn("run a service", OnError::Log, async move {
            let (service, limit) =
                (job.instance.clone(), Duration::from_millis(job.program.stop_timeout_ms + PROBE_MS));
            let reason = match timeout(limit, turn.lock()).await {
                Ok(_turn) => match running.services.applier.require_data(&job.service).await {
                    Ok(()) => run(&running, with_secrets(&running, job).await, lease).await,
                    Err(reason) => reason,
                },
                Err(_) => "the node cannot make sure that it is stopped; its log says why".to_owned(),
            };
            tracing::info!(service, fence, reason, "a service has ended");
            running.send_event(Event::Ended { service, reason }).await;
            Ok::<_, Infallible>(())
        });
    }

    pub(super) fn stop_after(&self, context: &Context, withdrawal: Withdrawal) {
        let lease = self.lease.clone();
        context.tasks.spawn("withdraw a service", OnError::Log, async move {
            withdrawal.wait().await;
            lease.send_modify(|lease| lease.is_stopping = true);
            Ok::<_, Infallible>(())
        });
    }

    pub(super) fn order(&self, order: SlotCommand) {
        self.lease.send_modify(|lease| match order {
            SlotCommand::Until(until) => lease.until = until,
            SlotCommand::Stop => lease.is_stopping = true,
            SlotCommand::Maintenance(is_on) => lease.is_in_maintenance = is_on,
        });
    }
}

fn job(context: &Context, catalog: &Catalog, name: &str) -> Job {
    Job {
        service: base_name(name).to_owned(),
        instance: name.to_owned(),
        node: context.services.node.name.to_string(),
        program: catalog.services[name].definition.program.clone(),
        fence: None,
        is_probe: false,
        requires: catalog.required_by(name).map(str::to_owned).collect(),
        dependents_ms: catalog.dependents_ms(name),
        secrets: std::collections::BTreeMap::new(),
        log: context.services.store.log(base_name(name)),
        data_guard: context.services.applier.data_guard(),
    }
}

async fn with_secrets(context: &Context, mut job: Job) -> Job {
    if !job.program.secrets.is_empty() {
        let services = Arc::clone(&context.services);
        job.secrets = tokio::task::spawn_blocking(move || services.store.secrets()).await.unwrap_or_default();
    }
    job
}

/// Keeps a service stopped while this node does not run it.
async fn stand_by(
    context: Context,
    service: String,
    first: OwnedMutexGuard<()>,
    mut changes: watch::Receiver<()>,
) -> Result<(), Infallible> {
    let (turns, own) = (Arc::clone(OwnedMutexGuard::mutex(&first)), context.services.node.name.as_str());
    let (mut turn, mut probed, mut is_due) = (Some(first), None, false);
    loop {
        let catalog = Arc::clone(&context.known.borrow().catalog);
        let entry = catalog.entries_of(&service).find(|entry| catalog.services[*entry].allowed.contains(own));
        if let Some(entry) = entry {
            let job = Job { is_probe: probed.is_some(), ..job(&context, &catalog, entry) };
            let is_watched =
                matches!(job.program.kind, Kind::Unit { .. } | Kind::Ocf { .. }) && !catalog.is_in_maintenance(entry);
            if turn.is_some() && probed.as_ref().is_none_or(|kind| is_watched && (is_due || *kind != job.program.kind))
            {
                probed = Some(job.program.kind.clone());
                clean(&context, with_secrets(&context, job).await).await;
            }
            // A newer catalog may name another unit or resource.
            if changes.has_changed().is_ok_and(|has_changed| !has_changed) {
                context.send_event(Event::Probed { service: service.clone(), is_clean: true }).await;
            }
        } else {
            probed = None;
            context.send_event(Event::Probed { service: service.clone(), is_clean: false }).await;
        }
        drop(turn);
        is_due = match timeout(PROBE_INTERVAL, changes.changed()).await {
            Ok(Err(_)) => return Ok(()),
            result => result.is_err(),
        };
        turn = Arc::clone(&turns).try_lock_owned().ok();
    }
}

/// Returns why the service has ended.
async fn run(context: &Context, job: Job, lease: watch::Receiver<Lease>) -> String {
    let mut used = job.secrets.clone();
    used.retain(|name, _| job.program.secrets.values().any(|wanted| wanted == name));
    context.services.secrets_in_use.lock().insert(job.instance.clone(), used);
    let result = run_with_watchdog(context, &job, lease).await;
    context.services.secrets_in_use.lock().remove(&job.instance);

    match result {
        Ok((reason, true)) => reason,
        result => {
            clean(context, job).await;
            result.map_or_else(|error| format!("its watchdog failed: {}", chain(&error)), |(reason, _)| reason)
        }
    }
}

/// Returns when nothing of the service is left on this node, however long that takes.
async fn clean(context: &Context, job: Job) {
    let (job, lease) = (Job { fence: None, ..job }, watch::Sender::default());
    while !matches!(run_with_watchdog(context, &job, lease.subscribe()).await, Ok((_, true))) {
        sleep(RETRY_PAUSE).await;
    }
}

/// Runs a watchdog. Returns why the service has ended, and whether the watchdog has confirmed that nothing is left.
async fn run_with_watchdog(
    context: &Context,
    job: &Job,
    mut lease: watch::Receiver<Lease>,
) -> io::Result<(String, bool)> {
    let ((input, orders), (notices, output)) = (io::pipe()?, io::pipe()?);
    // The running program itself, even if its file has been replaced since.
    let mut command = Command::new("/proc/self/exe");
    command.arg("service-watchdog").env_clear().envs(Account::own().environment());
    command.stdin(input).stdout(output).stderr(Stdio::null());
    let process = Process::start(Session::default(), command).map_err(io::Error::other)?;
    let mut orders = pipe::Sender::from_owned_fd(orders.into())?;
    let mut notices = BufReader::new(pipe::Receiver::from_owned_fd(notices.into())?).lines();
    let ordering = async {
        let mut next = line(job)?;
        loop {
            next.extend(line(&*lease.borrow_and_update())?);
            orders.write_all(&std::mem::take(&mut next)).await?;
            lease.changed().await.map_err(io::Error::other)?;
        }
    };
    let (mut reason, mut is_clean) = (None, false);
    // All processes of the watchdog hold the pipe, so it ends with the last of them.
    let listening = async {
        while let Some(text) = notices.next_line().await? {
            let service = job.instance.clone();
            match serde_json::from_str(&text)? {
                Notice::Ready => context.send_event(Event::Ready { service }).await,
                Notice::Failing => context.send_event(Event::Failing { service }).await,
                Notice::StopCommands(exist) => context.send_event(Event::StopCommands { service, exist }).await,
                Notice::Found(true) => context.send_event(Event::Found { service }).await,
                Notice::Found(false) => context.send_event(Event::Probed { service, is_clean: true }).await,
                Notice::Ended(why) => drop(reason.get_or_insert(why)),
                Notice::Clean => is_clean = true,
            }
        }
        process.ended().await
    };
    let ordering = async {
        // Writing fails when the watchdog has ended, which the other half notices.
        io::Result::<Infallible>::ok(ordering.await);
        std::future::pending::<()>().await;
    };
    let ended = tokio::select! {
        // Orders are of no use after the end.
        ended = listening => ended.map(drop),
        () = ordering => Ok(()),
    };
    if let Kind::Unit { name } = &job.program.kind
        && context.services.catalog().is_some_and(|catalog| !unit::is_service(name, &catalog, &job.node))
    {
        let services = Arc::clone(&context.services);
        tokio::task::spawn_blocking(move || services.release_units()).await.ok();
    }
    ended?;
    Ok((reason.unwrap_or_else(|| "its watchdog was killed".to_owned()), is_clean))
}

fn line(value: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(value)?;
    line.push(b'\n');
    Ok(line)
}
