//! Serves `/api/v1/clusters/NAME/events`: the events of a cluster as JSON lines, optionally with new ones as they occur.

pub(crate) mod cursor;

use std::convert::Infallible;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{Path, Query, State};
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse as _, Response};
use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_server::Problem;
use muster_types::ClusterName;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::clusters::{known, problem};
use crate::events::cursor::EventCursor;
use crate::state_watch::Watched;

const LINES_DEFAULT: usize = 1000;
const LINES_MAX: usize = 100_000;
/// Maximum number of new events to send at once; older ones are dropped.
const NEWS_MAX: usize = 10_000;
/// Interval of blank lines, which show that the stream is alive.
const HEARTBEAT: Duration = Duration::from_secs(10);

#[derive(Debug, Deserialize, JsonSchema)]
pub(super) struct Asked {
    /// The number of events from the end; default: 1000.
    lines: Option<usize>,
    /// Keep sending new events; blank lines show that the stream is alive.
    #[serde(default)]
    follow: bool,
}

pub(super) async fn events(
    Path(name): Path<String>,
    Query(asked): Query<Asked>,
    State((context, state)): State<(Context, Watched)>,
) -> Result<Response, Problem> {
    let cluster = known(&name, &context).await?;
    let lines = asked.lines.unwrap_or(LINES_DEFAULT).min(LINES_MAX);
    let mut follower = Follower { cluster, state, last: EventCursor::default() };
    let first = follower.new_events(lines).await.map_err(|failure| problem(&failure))?;
    let body = if asked.follow {
        let rest = futures_util::stream::unfold(follower, |mut follower| async move {
            let text = follower.wait().await?;
            Some((Ok::<_, Infallible>(text), follower))
        });
        let first = futures_util::stream::once(std::future::ready(Ok(first)));
        Body::from_stream(futures_util::StreamExt::chain(first, rest))
    } else {
        Body::from(first)
    };
    Ok(([(CONTENT_TYPE, "application/jsonl")], body).into_response())
}

struct Follower {
    cluster: ClusterName,
    state: Watched,
    last: EventCursor,
}

impl Follower {
    /// Returns events since the last call, at most `lines`. With 0, skips the existing events, and only later ones are
    /// returned.
    async fn new_events(&mut self, lines: usize) -> Result<Bytes, Failure> {
        let (events, last) = self.last.read(&*self.state.store, &self.cluster, lines.max(1)).await?;
        self.last = last;
        let mut text = Vec::new();
        for event in events.into_iter().take(lines) {
            serde_json::to_writer(&mut text, &event).map_err(anyhow::Error::from)?;
            text.push(b'\n');
        }
        Ok(text.into())
    }

    /// Waits for the next lines, or returns a blank line. `None`: the controller is shutting down.
    async fn wait(&mut self) -> Option<Bytes> {
        let until = tokio::time::Instant::now() + HEARTBEAT;
        loop {
            let written = tokio::time::timeout_at(until, self.state.written.changed()).await;
            if let Ok(Err(_)) = written {
                return None;
            }
            let news = self.new_events(NEWS_MAX).await.unwrap_or_else(|failure| {
                tracing::warn!(cluster = %self.cluster, "cannot read events: {}", failure.message());
                Bytes::new()
            });
            if !news.is_empty() {
                return Some(news);
            }
            if tokio::time::Instant::now() >= until {
                return Some(Bytes::from_static(b"\n"));
            }
        }
    }
}
