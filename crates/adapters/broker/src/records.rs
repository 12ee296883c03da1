//! Stores the status of each task in Redis: one hash per task, and its output in separate keys while it runs.

use std::sync::Arc;
use std::time::Duration;

use muster_queue_port::{QueueError, TaskStatus};
use muster_task::{Ended, Outcome, Output, OutputChunk, Stream, TaskSpec, TaskState};
use redis::aio::{ConnectionManager, ConnectionManagerConfig};
use redis::{Client, FromRedisValue, Value};
use tokio::sync::OnceCell;

use crate::{scripts, unavailable};

/// How long a worker may rely on its tasks after the last response. The lease in the record is longer, by more than the
/// time between two renewals.
pub(crate) const LEASE: Duration = Duration::from_secs(50);
const RECORDED_LEASE_MS: u64 = 60_000;
const KEEP_MS: u64 = 7 * 24 * 3600 * 1000;
const KEEP_MS_MAX: u64 = 100 * 365 * 24 * 3600 * 1000;
/// How long a withdrawn task is remembered, since its message may still arrive once `RabbitMQ` has memory and disk space again.
const WITHDRAWN_MS: u64 = 30 * 24 * 3600 * 1000;
/// Largest additional output beyond what is stored with the result.
const OUTPUT_BYTES_MAX: u64 = 256 << 20;
/// A task that has lost this many workers is assumed to be the cause.
const ATTEMPTS_MAX: u32 = 4;
const ANSWER: Duration = Duration::from_secs(10);

/// The result of a worker's attempt to claim a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Claim {
    Yours {
        attempt: u32,
    },
    /// Another worker's lease, or the pause before a retry, lasts this long.
    Busy(Duration),
    /// The task has ended, or was cancelled.
    Over,
    /// The task has lost too many workers.
    Lost,
}

/// The state of a task in Redis, for the worker that runs it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Renewal {
    GoOn,
    /// The task must be stopped for this reason.
    End(String),
    /// Redis has lost the record.
    Unknown,
}

/// The worker that runs a task, and the number of the attempt.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Runner<'a> {
    pub(crate) owner: &'a str,
    pub(crate) attempt: u32,
}

#[derive(Clone)]
pub(crate) struct Records {
    client: Client,
    connection: Arc<OnceCell<ConnectionManager>>,
}

fn key(id: &str) -> String {
    format!("muster:task:{id}")
}

fn stream_key(id: &str, stream: Stream) -> String {
    let name = match stream {
        Stream::Stdout => "stdout",
        Stream::Stderr => "stderr",
    };
    format!("{}:{name}", key(id))
}

/// All keys of a task, in the order that the scripts expect.
fn keys(id: &str) -> [String; 4] {
    let over = format!("{}:over", key(id));
    [key(id), stream_key(id, Stream::Stdout), stream_key(id, Stream::Stderr), over]
}

fn keep_ms(spec: &TaskSpec) -> u64 {
    spec.keep_ms.unwrap_or(KEEP_MS).clamp(1, KEEP_MS_MAX)
}

impl Records {
    pub(crate) fn new(client: Client) -> Self {
        Self { client, connection: Arc::default() }
    }

    /// The shared connection, opened again after it was lost.
    async fn connection(&self) -> Result<ConnectionManager, QueueError> {
        let config = ConnectionManagerConfig::new()
            .set_number_of_retries(2)
            .set_response_timeout(Some(ANSWER))
            .set_connection_timeout(Some(ANSWER));
        let made = self.connection.get_or_try_init(|| ConnectionManager::new_with_config(self.client.clone(), config));
        Ok(made.await.map_err(unavailable)?.clone())
    }

    pub(crate) async fn run<T: FromRedisValue>(
        &self,
        script: &str,
        keys: &[String],
        arguments: &[&[u8]],
    ) -> Result<T, QueueError> {
        let mut command = redis::cmd("EVAL");
        command.arg(format!("{}{script}", scripts::PRELUDE)).arg(keys.len()).arg(keys);
        for argument in arguments {
            command.arg(*argument);
        }
        command.query_async(&mut self.connection().await?).await.map_err(unavailable)
    }

    pub(crate) async fn accept(&self, id: &str, spec: &str) -> Result<(), QueueError> {
        let mut command = redis::cmd("HSET");
        command.arg(key(id)).arg("state").arg("waiting").arg("spec").arg(spec);
        command.query_async::<u32>(&mut self.connection().await?).await.map(drop).map_err(unavailable)
    }

    /// Marks a task that was reported as rejected, so that it does not run if its message arrives nevertheless.
    pub(crate) async fn withdraw(&self, id: &str) -> Result<(), QueueError> {
        self.run::<Value>(scripts::WITHDRAW, &keys(id), &[WITHDRAWN_MS.to_string().as_bytes()]).await.map(drop)
    }

    pub(crate) async fn claim(&self, id: &str, owner: &str, spec: &TaskSpec) -> Result<Claim, QueueError> {
        let text = serde_json::to_vec(spec).map_err(unavailable)?;
        let attempts = ATTEMPTS_MAX.saturating_add(spec.retry.iter().map(|rule| rule.times).max().unwrap_or(0));
        let (lease, attempts, keep) = (RECORDED_LEASE_MS.to_string(), attempts.to_string(), keep_ms(spec).to_string());
        let arguments = [owner.as_bytes(), lease.as_bytes(), &text, attempts.as_bytes(), keep.as_bytes()];
        let (word, number): (String, u64) = self.run(scripts::CLAIM, &keys(id), &arguments).await?;
        Ok(match word.as_str() {
            "yours" => Claim::Yours { attempt: u32::try_from(number).unwrap_or(u32::MAX) },
            "busy" => Claim::Busy(Duration::from_millis(number)),
            "lost" => Claim::Lost,
            _ => Claim::Over,
        })
    }

    /// Returns one result for each id.
    pub(crate) async fn renew(&self, ids: &[&str], owner: &str) -> Result<Vec<Renewal>, QueueError> {
        let keys: Vec<String> = ids.iter().map(|id| key(id)).collect();
        let lease = RECORDED_LEASE_MS.to_string();
        let said: Vec<(u8, String)> = self.run(scripts::RENEW, &keys, &[owner.as_bytes(), lease.as_bytes()]).await?;
        let renewal = |(code, reason)| match code {
            0 => Renewal::GoOn,
            1 => Renewal::End(reason),
            _ => Renewal::Unknown,
        };
        Ok(said.into_iter().map(renewal).collect())
    }

    /// Records again that this worker runs the task. Returns false if the task has ended, or belongs to another worker now.
    pub(crate) async fn resume(&self, id: &str, runner: Runner<'_>, spec: &TaskSpec) -> Result<bool, QueueError> {
        let text = serde_json::to_vec(spec).map_err(unavailable)?;
        let (lease, attempt) = (RECORDED_LEASE_MS.to_string(), runner.attempt.to_string());
        let arguments = [runner.owner.as_bytes(), lease.as_bytes(), &text, attempt.as_bytes()];
        Ok(self.run::<u32>(scripts::RESUME, &keys(id), &arguments).await? == 1)
    }

    pub(crate) async fn release(&self, id: &str, owner: &str) -> Result<(), QueueError> {
        self.run::<u32>(scripts::RELEASE, &keys(id), &[owner.as_bytes()]).await.map(drop)
    }

    /// Returns whether the task has failed, and now waits for another attempt.
    pub(crate) async fn retry(
        &self,
        id: &str,
        owner: &str,
        spec: &TaskSpec,
        ended: &Ended,
    ) -> Result<bool, QueueError> {
        let rule = ended.outcome.failure().and_then(|failure| spec.retry.iter().find(|rule| rule.on.covers(failure)));
        let Some(pause) = rule.and_then(|rule| rule.pause_after(ended.run.attempt)) else { return Ok(false) };
        let (attempt, pause) = (ended.run.attempt.to_string(), pause.to_string());
        let arguments = [owner.as_bytes(), attempt.as_bytes(), pause.as_bytes()];
        Ok(self.run::<u32>(scripts::RETRY, &keys(id), &arguments).await? == 1)
    }

    /// Returns false if the task belongs to another worker now.
    pub(crate) async fn finish(
        &self,
        id: &str,
        owner: &str,
        spec: &TaskSpec,
        ended: &Ended,
    ) -> Result<bool, QueueError> {
        let state = match &ended.outcome {
            outcome if outcome.is_success() => TaskState::Succeeded,
            Outcome::Stopped => TaskState::Cancelled,
            _ => TaskState::Failed,
        };
        let outcome = serde_json::to_vec(&ended.outcome).map_err(unavailable)?;
        let (out, err) = (ended.stdout_bytes.to_string(), ended.stderr_bytes.to_string());
        let (keep, text) = (keep_ms(spec).to_string(), serde_json::to_vec(spec).map_err(unavailable)?);
        let arguments: [&[u8]; 9] = [
            owner.as_bytes(),
            state.as_str().as_bytes(),
            &outcome,
            &ended.stdout.0,
            &ended.stderr.0,
            out.as_bytes(),
            err.as_bytes(),
            keep.as_bytes(),
            &text,
        ];
        Ok(self.run::<u32>(scripts::FINISH, &keys(id), &arguments).await? == 1)
    }

    pub(crate) async fn cancel(&self, id: &str, reason: &str, is_forgotten: bool) -> Result<(), QueueError> {
        let forgotten = if is_forgotten { b"1" } else { b"0" };
        match self.run::<u32>(scripts::CANCEL, &keys(id), &[reason.as_bytes(), forgotten]).await? {
            0 => Err(QueueError::NotFound { id: id.to_owned() }),
            _ => Ok(()),
        }
    }

    pub(crate) async fn append(&self, id: &str, owner: &str, chunk: &OutputChunk) -> Result<(), QueueError> {
        let (attempt, offset) = (chunk.run.attempt.to_string(), chunk.offset.to_string());
        let most = OUTPUT_BYTES_MAX.to_string();
        let arguments = [owner.as_bytes(), attempt.as_bytes(), offset.as_bytes(), &chunk.data.0, most.as_bytes()];
        self.run::<u32>(scripts::APPEND, &[key(id), stream_key(id, chunk.stream)], &arguments).await.map(drop)
    }

    /// Returns the status with the beginning of the output.
    pub(crate) async fn status(&self, id: &str) -> Result<TaskStatus, QueueError> {
        const FIELDS: [&str; 7] = ["state", "spec", "outcome", "stdout", "stderr", "stop", "forgotten"];
        let mut command = redis::cmd("HMGET");
        command.arg(key(id)).arg(&FIELDS[..]);
        let values: Vec<Value> = command.query_async(&mut self.connection().await?).await.map_err(unavailable)?;
        let bytes = |index: usize| match values.get(index) {
            Some(Value::BulkString(bytes)) => Some(bytes.clone()),
            _ => None,
        };
        let text = |index: usize| bytes(index).and_then(|bytes| String::from_utf8(bytes).ok());
        let not_found = || QueueError::NotFound { id: id.to_owned() };
        let state = text(0).filter(|_| bytes(6).is_none()).ok_or_else(not_found)?;
        let state = serde_json::from_value(serde_json::Value::String(state)).map_err(unavailable)?;
        let spec = serde_json::from_slice(&bytes(1).ok_or_else(not_found)?).map_err(unavailable)?;
        let outcome = bytes(2).map(|bytes| serde_json::from_slice(&bytes)).transpose().map_err(unavailable)?;
        let output = |index: usize| Output(bytes(index).unwrap_or_default());
        Ok(TaskStatus { spec, state, outcome, stdout: output(3), stderr: output(4), reason: text(5) })
    }

    pub(crate) async fn result(&self, id: &str) -> Result<TaskStatus, QueueError> {
        let status = self.status(id).await?;
        let stdout = self.stream(id, Stream::Stdout, status.stdout).await?;
        let stderr = self.stream(id, Stream::Stderr, status.stderr).await?;
        Ok(TaskStatus { stdout, stderr, ..status })
    }

    /// `kept`: the beginning of the output, which is complete if there is no separate key.
    async fn stream(&self, id: &str, stream: Stream, kept: Output) -> Result<Output, QueueError> {
        let mut command = redis::cmd("GET");
        command.arg(stream_key(id, stream));
        let bytes: Option<Vec<u8>> = command.query_async(&mut self.connection().await?).await.map_err(unavailable)?;
        Ok(bytes.filter(|bytes| bytes.len() > kept.0.len()).map_or(kept, Output))
    }
}
