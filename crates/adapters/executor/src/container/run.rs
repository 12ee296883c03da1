//! Runs one container, from pulling its image to its removal.

use std::cell::Cell;
use std::time::{Duration, Instant};

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use muster_containers::{Call, ContainerError, Engine, Frames};
use muster_stdx::{Backoff, percent_encode};
use muster_task::{Container, Outcome, RunId, Stream, TaskSpec};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::container::orphans::{LABEL, owner, sweep};
use crate::output::Collector;
use crate::shortage::not_started;
use crate::stop_signal::{Halt, StopSignal};

/// The time between SIGTERM and SIGKILL.
const GRACE_S: u32 = 5;
/// How long to retry the removal of a container while the daemon does not answer.
const REMOVAL: Duration = Duration::from_mins(2);
/// The polling interval while output is not accepted.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// Docker drops output that it could not deliver within two seconds after a container's exit. So a container whose output is
/// not accepted for this long is paused, which keeps it from exiting.
const PAUSE_AFTER: Duration = Duration::from_secs(1);
/// After a container's exit, waiting for output ends when none has arrived for this long.
const OUTPUT_IDLE_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct ContainerRun<'a> {
    pub(crate) run: RunId,
    pub(crate) spec: &'a TaskSpec,
    pub(crate) wanted: &'a Container,
    pub(crate) command: &'a [String],
    pub(crate) environment: &'a [(String, String)],
    pub(crate) gpus: &'a [u32],
    /// A folder of this machine that becomes its working folder.
    pub(crate) mount: Option<&'a std::path::Path>,
    pub(crate) until: Option<Instant>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Created {
    id: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Inspected {
    state: State,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct State {
    exit_code: i32,
    #[serde(rename = "OOMKilled", default)]
    out_of_memory: bool,
}

/// Runs the container until it exits; it is removed in any case before this returns.
pub(crate) async fn run(
    engine: &Engine,
    order: &ContainerRun<'_>,
    stop_signal: &StopSignal,
    streams: [&mut Collector<'_>; 2],
) -> Outcome {
    let prepared = async {
        // The worker of the previous attempt may have died on this machine.
        if order.run.attempt > 1 {
            sweep(engine).await?;
        }
        engine.have(&order.wanted.image).await?;
        create(engine, order).await
    };
    let id = tokio::select! {
        created = prepared => match created {
            Ok(id) => id,
            Err(error) if error.is_unreachable() => {
                return Outcome::NoResources { message: muster_stdx::chain(&error) };
            }
            Err(error) => return not_started(muster_stdx::chain(&error), &error),
        },
        // The pull continues in the engine, and a container that was just created is found by its label.
        (why, _) = halted(stop_signal, order) => return why,
    };
    let outcome = follow(engine, order, &id, stop_signal, streams).await;
    remove_with_retries(engine, &id).await;
    outcome.unwrap_or_else(|error| Outcome::NotStarted { message: muster_stdx::chain(&error) })
}

/// Returns when the run must be stopped from here.
async fn halted(stop_signal: &StopSignal, order: &ContainerRun<'_>) -> (Outcome, Halt) {
    let stop_reason = async {
        loop {
            if let Some(halt) = stop_signal.stop_reason(order.run) {
                return halt;
            }
            stop_signal.notified().await;
        }
    };
    let over = async {
        match order.until {
            Some(until) => tokio::time::sleep_until(until.into()).await,
            None => std::future::pending().await,
        }
    };
    tokio::select! {
        // Each future is created again at the next call.
        halt = stop_reason => (Outcome::Stopped, halt),
        () = over => (Outcome::TimedOut, Halt::Gently),
    }
}

/// Follows a container from start to exit.
async fn follow(
    engine: &Engine,
    order: &ContainerRun<'_>,
    id: &str,
    stop_signal: &StopSignal,
    streams: [&mut Collector<'_>; 2],
) -> Result<Outcome, ContainerError> {
    // Attaches before the start, so that no output is missed. The log is no alternative: it loses bytes that are not UTF-8,
    // Docker may end it before a container's last lines, and some log drivers cannot be read.
    let path = format!("/containers/{id}/attach?stream=true&stdin=false&stdout=true&stderr=true");
    let attached = engine.send(Call::post("read the output", path)).await?;
    engine.start(id).await?;
    let heard = Cell::new(Instant::now());
    let mut output = std::pin::pin!(read(engine, id, attached.into_body(), streams, &heard));
    let mut end = std::pin::pin!(ended(engine, order, id, stop_signal));
    let mut read_all = false;
    // Output is read to its end, also while the container is being stopped.
    let why = loop {
        tokio::select! {
            // Both futures keep their progress when the other one completes first.
            why = &mut end => break why?,
            () = &mut output, if !read_all => read_all = true,
        }
    };
    heard.set(Instant::now());
    while !read_all && heard.get().elapsed() < OUTPUT_IDLE_TIMEOUT {
        read_all = tokio::time::timeout(OUTPUT_IDLE_TIMEOUT, &mut output).await.is_ok();
    }
    if let Some(why) = why {
        return Ok(why);
    }
    // Reporting success would hide that output may be missing.
    if !read_all {
        return Err(ContainerError::Slow("read the output"));
    }
    let look = Call::get("inspect a container", format!("/containers/{id}/json"));
    let State { exit_code, out_of_memory } = engine.ask::<Inspected>(look).await?.state;
    Ok(if out_of_memory { Outcome::OutOfMemory } else { Outcome::Exited { code: exit_code } })
}

/// Returns when the container has exited; with the outcome if it was stopped from here.
async fn ended(
    engine: &Engine,
    order: &ContainerRun<'_>,
    id: &str,
    stop_signal: &StopSignal,
) -> Result<Option<Outcome>, ContainerError> {
    let (why, halt) = tokio::select! {
        // A container that has exited need not be stopped.
        ended = engine.wait(id) => return ended.map(|()| None),
        halted = halted(stop_signal, order) => halted,
    };
    end(engine, id, halt).await?;
    engine.wait(id).await?;
    Ok(Some(why))
}

/// `heard`: when output last arrived, or could not be accepted.
async fn read(
    engine: &Engine,
    id: &str,
    mut body: Incoming,
    [stdout, stderr]: [&mut Collector<'_>; 2],
    heard: &Cell<Instant>,
) {
    let mut frames = Frames::default();
    let mut ticks = tokio::time::interval(crate::output::LIVE_AFTER);
    let mut has_ended = false;
    loop {
        heard.set(Instant::now());
        if !has_ended && !stdout.has_room() {
            has_ended = wait_for_room(engine, id, stdout, heard).await;
        }
        tokio::select! {
            // Cancelling this loses no frame.
            frame = body.frame() => match frame {
                Some(Ok(frame)) => frames.feed(&frame.into_data().unwrap_or_default(), |stream, data| match stream {
                    Stream::Stdout => stdout.write(data),
                    Stream::Stderr => stderr.write(data),
                }),
                _ => return,
            },
            _ = ticks.tick() => {
                stdout.tick(Instant::now());
                stderr.tick(Instant::now());
            }
        }
    }
}

async fn create(engine: &Engine, order: &ContainerRun<'_>) -> Result<String, ContainerError> {
    let name = order.wanted.name.as_ref().map(|name| format!("?name={}", percent_encode(name))).unwrap_or_default();
    let mut document = document(order);
    if !order.gpus.is_empty() {
        document["HostConfig"]["DeviceRequests"] = engine.device_requests(order.gpus)?;
    }
    let call = Call::post("create a container", format!("/containers/create{name}")).json(&document);
    Ok(engine.ask::<Created>(call).await?.id)
}

/// Returns when output can be accepted; true if the container has exited, whose last output must be read now.
async fn wait_for_room(engine: &Engine, id: &str, stdout: &Collector<'_>, heard: &Cell<Instant>) -> bool {
    let pause_at = Instant::now() + PAUSE_AFTER;
    let mut paused = None;
    while !stdout.has_room() {
        heard.set(Instant::now());
        tokio::time::sleep(POLL_INTERVAL).await;
        if paused.is_none() && Instant::now() > pause_at {
            match engine.pause(id).await {
                Err(error) if error.is_conflict() => return true,
                // If containers cannot be paused, the last output of one that exits meanwhile may be lost.
                result => paused = Some(result.is_ok()),
            }
        }
    }
    if paused == Some(true) {
        // Fails if the container was stopped meanwhile.
        engine.unpause(id).await.ok();
    }
    false
}

async fn end(engine: &Engine, id: &str, halt: Halt) -> Result<(), ContainerError> {
    // Podman does not stop paused containers. An error because it is not paused can be ignored.
    engine.unpause(id).await.ok();
    let ended = match halt {
        Halt::Gently => engine.stop(id, GRACE_S).await,
        Halt::Now => engine.kill(id).await,
    };
    match ended {
        // It has exited by itself.
        Err(error) if error.is_conflict() => Ok(()),
        result => result,
    }
}

/// A run must not be reported as ended while its container may still run, so this waits for an unreachable daemon.
async fn remove_with_retries(engine: &Engine, id: &str) {
    let removed = Backoff::from_millis(100, 5000).within(REMOVAL).retry(|| engine.remove(id), |_| true).await;
    if let Err(error) = removed {
        tracing::error!(error = muster_stdx::chain(&error), id, "cannot remove a container; the next worker will");
    }
}

/// Options that are not set are left to the image.
fn document(order: &ContainerRun<'_>) -> Value {
    let needs = &order.spec.needs;
    let variables: Vec<String> = order.environment.iter().map(|(name, value)| format!("{name}={value}")).collect();
    let label = owner(std::process::id()).unwrap_or_default();
    // The output is stored with the task. An additional log could fill the engine's disk, and would slow the container down.
    let log = json!({ "Type": "none" });
    let mut host = json!({ "CpuShares": (needs.cpu_milli * 1024 / 1000).max(2), "LogConfig": log });
    if needs.memory_bytes > 0 {
        host["Memory"] = json!(needs.memory_bytes);
        // Otherwise the container could use the same amount of swap in addition.
        host["MemorySwap"] = json!(needs.memory_bytes);
    }
    let mut document = json!({
        "Image": order.wanted.image,
        "Env": variables,
        "Labels": { LABEL: label, "muster.run": order.run.to_string() },
        "HostConfig": host,
    });
    if !order.command.is_empty() {
        document["Cmd"] = json!(order.command);
    }
    if let Some(directory) = &order.spec.directory {
        document["WorkingDir"] = json!(directory);
    }
    if let Some(folder) = order.mount {
        let inside = crate::run_folder::mount_point(order.spec);
        document["WorkingDir"] = json!(inside);
        document["HostConfig"]["Binds"] = json!([format!("{}:{inside}:Z", folder.display())]);
    }
    document
}
