//! Starts the watchdog of a service, passes the lease on to it, and reports when no process of the service is left.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use muster_failover::{Event, Program};
use muster_stdx::{OnError, chain};
use muster_sys::session::Session;
use serde::Serialize;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::unix::pipe;
use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, timeout};

use super::commands::Job;
use super::driver::{Context, RETRY_PAUSE};
use super::watchdog::{Lease, Notice};
use crate::exec::{Account, Process};

#[derive(Clone, Copy)]
pub(super) enum Order {
    Until(u64),
    Stop,
}

/// A service that may run on this node.
pub(super) struct Slot {
    name: String,
    /// Held while a watchdog of the service exists.
    turn: Arc<Mutex<()>>,
    lease: watch::Sender<Lease>,
}

impl Slot {
    /// First stops what may be running without a lease: a unit that its package has started, or what a killed watchdog has left.
    pub(super) fn new(context: &Context, name: &str, program: &Program) -> Self {
        let slot = Self { name: name.to_owned(), turn: Arc::default(), lease: watch::Sender::default() };
        let (turn, job) = (Arc::clone(&slot.turn).try_lock_owned(), slot.job(context, program, None));
        let cleaning = context.clone();
        context.tasks.spawn("clean up a service", OnError::Log, async move {
            clean(&cleaning, job).await;
            drop(turn);
            Ok::<_, Infallible>(())
        });
        slot
    }

    pub(super) fn is_busy(&self) -> bool {
        Arc::strong_count(&self.turn) > 1
    }

    pub(super) fn start(&mut self, context: &Context, program: &Program, fence: u64, until: u64) {
        self.lease = watch::Sender::new(Lease { until, is_stopping: false });
        let (job, lease, turn) =
            (self.job(context, program, Some(fence)), self.lease.subscribe(), Arc::clone(&self.turn));
        let running = context.clone();
        context.tasks.spawn("run a service", OnError::Log, async move {
            let (service, limit) = (job.service.clone(), Duration::from_millis(job.program.stop_timeout_ms));
            let reason = match timeout(limit, turn.lock()).await {
                Ok(_turn) => run(&running, job, lease).await,
                Err(_) => "the node cannot make sure that it is stopped; its log says why".to_owned(),
            };
            tracing::info!(service, fence, reason, "a service has ended");
            running.tell(Event::Ended { service, reason }).await;
            Ok::<_, Infallible>(())
        });
    }

    pub(super) fn order(&self, order: Order) {
        self.lease.send_modify(|lease| match order {
            Order::Until(until) => lease.until = until,
            Order::Stop => lease.is_stopping = true,
        });
    }

    fn job(&self, context: &Context, program: &Program, fence: Option<u64>) -> Job {
        let services = &context.services;
        Job {
            service: self.name.clone(),
            node: services.node.name.to_string(),
            program: program.clone(),
            fence,
            secrets: BTreeMap::new(),
            log: services.store.log(&self.name),
        }
    }
}

/// Returns why the service has ended.
async fn run(context: &Context, mut job: Job, lease: watch::Receiver<Lease>) -> String {
    if !job.program.secrets.is_empty() {
        let services = Arc::clone(&context.services);
        job.secrets = tokio::task::spawn_blocking(move || services.store.secrets()).await.unwrap_or_default();
    }
    match watch_over(context, &job, lease).await {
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
    while !matches!(watch_over(context, &job, lease.subscribe()).await, Ok((_, true))) {
        sleep(RETRY_PAUSE).await;
    }
}

/// Runs a watchdog. Returns why the service has ended, and whether the watchdog has confirmed that nothing is left.
async fn watch_over(context: &Context, job: &Job, mut lease: watch::Receiver<Lease>) -> io::Result<(String, bool)> {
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
            match serde_json::from_str(&text)? {
                Notice::Ready => context.tell(Event::Ready { service: job.service.clone() }).await,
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
    tokio::select! {
        // Orders are of no use after the end.
        ended = listening => ended.map(drop)?,
        () = ordering => {}
    }
    Ok((reason.unwrap_or_else(|| "its watchdog was killed".to_owned()), is_clean))
}

fn line(value: &impl Serialize) -> io::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(value)?;
    line.push(b'\n');
    Ok(line)
}
