//! Returns the output of runs, either all at once or as it is written.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::extract::{Path, Query, State};
use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use futures_util::stream::{self, StreamExt as _};
use muster_queue_port::QueueError;
use muster_queue_sql::TaskQueue;
use muster_task::{LogEvent, Output, RunId, RunView, Stream, TaskId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout_at};

use super::read::one;
use crate::listen::Ending;
use crate::tasks::redact::visible_to;
use crate::{Caller, Problem};

/// In JSON the data may be twice as long, and clients accept lines of up to 1 MiB.
const PIECE_BYTES: u64 = 128 << 10;
/// Shortest interval between two checks for new output.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(50);
/// Longest time without an event; after that, a sign of life is sent.
const SILENCE_MAX: Duration = Duration::from_secs(15);
const SSE: &str = "text/event-stream";

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct OutputQuery {
    /// The item of an array.
    #[serde(default)]
    item: u64,
}

/// The whole of one output stream of an item's last run, byte by byte.
pub(super) async fn output(
    State(queue): State<TaskQueue>,
    Extension(caller): Extension<Caller>,
    Path((id, stream)): Path<(String, Stream)>,
    Query(query): Query<OutputQuery>,
) -> Result<Response, Problem> {
    visible_to(&caller).check_output()?;
    let task = one(&queue, &id).await?.id;
    let run = queue.runs(task, query.item, 1).await?.pop().filter(|run| run.run.item == query.item);
    let Some(run) = run else {
        let message = format!("item {} of task {task} has not started", query.item);
        return Err(Problem::new(StatusCode::NOT_FOUND, "not_begun", message, "`muster task explain` says why"));
    };
    let pieces = stream::try_unfold(Some((queue, run, 0)), move |state| async move {
        let Some((queue, run, from)) = state else { return Ok::<_, QueueError>(None) };
        let piece = piece(&queue, &run, stream, from).await?;
        let (length, is_file) = (piece.0.len() as u64, piece.1);
        let rest = (length > 0 && is_file).then(|| (queue, run, from + length));
        Ok(Some((Bytes::from(piece.0), rest)))
    });
    Ok(([(CONTENT_TYPE, "application/octet-stream")], Body::from_stream(pieces)).into_response())
}

/// Reads output from `from` on. The flag tells whether it comes from a file, which may have more.
async fn piece(queue: &TaskQueue, run: &RunView, stream: Stream, from: u64) -> Result<(Vec<u8>, bool), QueueError> {
    let (kept, total) = match stream {
        Stream::Stdout => (&run.stdout, run.stdout_bytes),
        Stream::Stderr => (&run.stderr, run.stderr_bytes),
    };
    // Output that fits into the result is complete there; its end may never have reached the file.
    let is_whole = total > 0 && kept.0.len() as u64 == total;
    if !is_whole && let Some(bytes) = queue.read_output(run.run, stream, from, PIECE_BYTES).await? {
        return Ok((bytes, true));
    }
    let from = usize::try_from(from).unwrap_or(usize::MAX);
    Ok((kept.0.get(from..).unwrap_or_default().to_vec(), false))
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct LogsQuery {
    /// Item of an array; if missing, all items in order.
    item: Option<u64>,
    /// An attempt of that item, or of the first; if missing, the last attempt.
    attempt: Option<u32>,
    #[serde(default)]
    follow: bool,
}

/// Sends `LogEvent`s: one per line, or as server-sent events if the client accepts them.
pub(super) async fn follow(
    State(queue): State<TaskQueue>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    Query(query): Query<LogsQuery>,
    ending: Option<Extension<Ending>>,
    headers: HeaderMap,
) -> Result<Response, Problem> {
    visible_to(&caller).check_output()?;
    let view = one(&queue, &id).await?;
    let total = view.items.map_or(1, |items| items.total);
    let item = query.item.or(query.attempt.map(|_| 0));
    let (item, end) = item.map_or((0, total), |item| (item, item.saturating_add(1)));
    let earlier = match query.attempt {
        Some(attempt) => earlier_run(&queue, view.id, item, attempt).await?,
        None => None,
    };
    let follower = Follower {
        arrivals: queue.arrivals(),
        queue,
        task: view.id,
        item,
        end,
        earlier,
        follow: query.follow,
        attempt: 0,
        offsets: [0; 2],
        ready: VecDeque::new(),
        is_over: false,
        is_settled: false,
        silent_until: Instant::now() + SILENCE_MAX,
    };
    let is_sse = headers.get(ACCEPT).and_then(|accept| accept.to_str().ok()).is_some_and(|accept| accept.contains(SSE));
    let lines = stream::unfold(follower, move |mut follower| async move {
        let event = follower.next().await?;
        let json = match event {
            LogEvent::Output { run, stream, data } => serde_json::to_string(&Piece { run, stream, data }),
            event => serde_json::to_string(&event),
        };
        let json = json.expect("wire types can be serialised");
        let line = if is_sse { format!("data: {json}\n\n") } else { format!("{json}\n") };
        Some((Ok::<_, Infallible>(line), follower))
    });
    let end = async move {
        match ending {
            Some(Extension(Ending(token))) => token.cancelled_owned().await,
            None => std::future::pending().await,
        }
    };
    let lines = lines.take_until(Box::pin(end));
    let kind = if is_sse { SSE } else { "application/x-ndjson" };
    Ok(([(CONTENT_TYPE, kind)], Body::from_stream(lines)).into_response())
}

/// `None` if this is the last attempt.
async fn earlier_run(queue: &TaskQueue, task: TaskId, item: u64, attempt: u32) -> Result<Option<RunView>, Problem> {
    let last = queue.runs(task, item, 1).await?.pop().filter(|run| run.run.item == item).map_or(0, |run| run.attempt);
    let earlier = queue.earlier_runs(task, item, attempt).await?.into_iter().find(|run| run.attempt == attempt);
    if earlier.is_none() && attempt != last {
        let message = format!("attempt {attempt} is not stored; the last one is attempt {last}");
        return Err(Problem::new(StatusCode::NOT_FOUND, "not_begun", message, "`muster task show` lists the attempts"));
    }
    Ok(earlier)
}

/// `LogEvent::Output` in a short encoding, so that binary data does not grow sixfold in JSON.
#[derive(Serialize)]
#[serde(tag = "type", rename = "output")]
struct Piece {
    run: RunId,
    stream: Stream,
    #[serde(serialize_with = "Output::serialize_short")]
    data: Output,
}

struct Follower {
    queue: TaskQueue,
    arrivals: watch::Receiver<u64>,
    task: TaskId,
    /// The current item, and the first one after the requested range.
    item: u64,
    end: u64,
    /// The requested attempt, if it is not the last.
    earlier: Option<RunView>,
    follow: bool,
    /// The current attempt, and how much of each stream has been read.
    attempt: u32,
    offsets: [u64; 2],
    ready: VecDeque<LogEvent>,
    is_over: bool,
    /// No more runs will start, so items that have not started never will.
    is_settled: bool,
    silent_until: Instant,
}

impl Follower {
    async fn next(&mut self) -> Option<LogEvent> {
        let event = self.wait().await;
        self.silent_until = Instant::now() + SILENCE_MAX;
        event
    }

    async fn wait(&mut self) -> Option<LogEvent> {
        loop {
            if let Some(event) = self.ready.pop_front() {
                return Some(event);
            }
            if self.is_over {
                return None;
            }
            // Changes from here on wake the wait below.
            self.arrivals.borrow_and_update();
            let moved = match self.look().await {
                Ok(moved) => moved,
                Err(error) => {
                    tracing::warn!(error = muster_stdx::chain(&error), "cannot read the output of a task");
                    return None;
                }
            };
            if self.item >= self.end {
                self.is_over = true;
                return Some(LogEvent::End { task: self.task });
            }
            if !moved {
                if Instant::now() >= self.silent_until {
                    return Some(LogEvent::Waiting);
                }
                // Changes of other tasks also end this wait. If it times out, the next round notices.
                drop(timeout_at(self.silent_until, self.arrivals.changed()).await);
                sleep(POLL_INTERVAL_MIN).await;
            }
        }
    }

    /// Collects new events. Returns false if there are none.
    async fn look(&mut self) -> Result<bool, QueueError> {
        let next = match &self.earlier {
            Some(run) => Some(run.clone()),
            None => self.queue.runs(self.task, self.item, 1).await?.pop(),
        };
        let next_item = next.as_ref().map_or(self.end, |run| run.run.item.min(self.end));
        let Some(run) = next.filter(|run| run.run.item == self.item) else {
            if self.is_settled {
                self.pass_on_to(next_item);
                return Ok(true);
            }
            self.is_settled = !self.follow || self.is_task_over().await?;
            // The item may have started and ended since the check above.
            return Ok(self.is_settled);
        };
        if run.run.attempt != self.attempt {
            (self.attempt, self.offsets) = (run.run.attempt, [0; 2]);
        }
        let is_done = run.is_over || !self.follow;
        let moved = self.read_on(&run, is_done).await?;
        if !moved && is_done {
            self.add_lost_ends(&run);
            self.pass_on_to(self.item + 1);
        }
        Ok(moved || is_done)
    }

    /// Passes on the next piece of each stream, in the order in which their lines were written. Returns false if there is none.
    async fn read_on(&mut self, run: &RunView, is_done: bool) -> Result<bool, QueueError> {
        let mut pieces = Vec::new();
        for stream in [Stream::Stdout, Stream::Stderr] {
            let mut data = Output(piece(&self.queue, run, stream, self.offsets[stream as usize]).await?.0);
            let has_more = data.0.len() as u64 == PIECE_BYTES;
            // The rest of an incomplete UTF-8 character comes with the next piece, if there is one.
            let cut = data.bytes_of_cut_letter();
            if cut < data.0.len() || !is_done {
                data.0.truncate(data.0.len() - cut);
            }
            pieces.push((stream, VecDeque::from(data.0), has_more));
        }
        let before = self.offsets;
        for mark in run.details.order.iter().chain([&[u64::MAX; 2]]) {
            for (stream, data, has_more) in &mut pieces {
                let offset = &mut self.offsets[*stream as usize];
                let wanted = usize::try_from(mark[*stream as usize].saturating_sub(*offset)).unwrap_or(usize::MAX);
                let is_used_up = wanted > data.len();
                let part = Output(data.drain(..wanted.min(data.len())).collect());
                *offset += part.0.len() as u64;
                if !part.is_empty() {
                    self.ready.push_back(LogEvent::Output { run: run.run, stream: *stream, data: part });
                }
                // The other stream waits for the next piece of this one.
                if is_used_up && *has_more {
                    return Ok(true);
                }
            }
        }
        Ok(self.offsets != before)
    }

    /// Of a stream that was too long to be stored, the result has the end.
    fn add_lost_ends(&mut self, run: &RunView) {
        let ends = [
            (Stream::Stdout, run.stdout_bytes, &run.details.stdout_end.0),
            (Stream::Stderr, run.stderr_bytes, &run.details.stderr_end.0),
        ];
        for (stream, total, end) in ends {
            let missing = usize::try_from(total.saturating_sub(self.offsets[stream as usize])).unwrap_or(usize::MAX);
            let found = missing.min(end.len());
            if found > 0 {
                let gap = (missing > found).then(|| format!("\n[{} bytes were not stored]\n", missing - found));
                let data = Output([gap.unwrap_or_default().as_bytes(), &end[end.len() - found..]].concat());
                self.ready.push_back(LogEvent::Output { run: run.run, stream, data });
            }
        }
    }

    async fn is_task_over(&self) -> Result<bool, QueueError> {
        let progress = self.queue.progress([self.task].into_iter().collect()).await?;
        Ok(progress.over == progress.tasks)
    }

    fn pass_on_to(&mut self, item: u64) {
        (self.item, self.attempt, self.offsets) = (item, 0, [0; 2]);
    }
}
