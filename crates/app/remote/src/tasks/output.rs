//! Reads the output of tasks.

use std::time::Duration;

use hyper::Method;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::context::Context;
use muster_task::{LogEvent, Output, RunId, Stream, TaskView};

use super::state::sentence;
use super::{Client, failed, is_away};

/// Pause before requesting the rest from a controller that closed the connection.
const AGAIN: Duration = Duration::from_millis(500);

/// Maximum number of consecutive connections without any data.
const SILENT_MAX: u32 = 5;

/// The output that is wanted.
#[derive(Debug, Clone, Copy, Default)]
pub struct Selection {
    /// The index of an item; `None` for all.
    pub item: Option<u64>,
    /// `None` for the last attempt.
    pub attempt: Option<u32>,
    pub follow: bool,
}

/// The output that was already passed on, so that following continues there after a restart of the controller.
#[derive(Default)]
struct Shown {
    run: Option<RunId>,
    /// Bytes passed on of both streams of that run.
    bytes: [usize; 2],
    /// Bytes received of both streams since the last request.
    heard: [usize; 2],
}

impl Shown {
    /// Returns the part of the data that was not passed on yet.
    fn rest(&mut self, run: RunId, stream: Stream, data: &[u8]) -> Vec<u8> {
        if self.run.is_some_and(|shown| run < shown) {
            return Vec::new();
        }
        if self.run != Some(run) {
            *self = Self { run: Some(run), ..Self::default() };
        }
        let (shown, heard) = (&mut self.bytes[stream as usize], &mut self.heard[stream as usize]);
        let known = shown.saturating_sub(*heard).min(data.len());
        *heard += data.len();
        *shown = (*shown).max(*heard);
        data[known..].to_vec()
    }
}

/// Passes on the output until it ends, or until `on_output` returns false. Continues after a restart of the controller.
pub async fn read(
    task: &TaskView,
    Selection { item, attempt, follow }: Selection,
    on_output: impl Fn(RunId, Stream, Output) -> Result<bool, Failure>,
    client: &Client,
    context: &Context,
) -> Result<(), Failure> {
    let item = item.map_or_else(String::new, |item| format!("&item={item}"));
    let attempt = attempt.map_or_else(String::new, |attempt| format!("&attempt={attempt}"));
    let path = format!("/api/v1/tasks/{}/logs?follow={follow}{item}{attempt}", task.id);
    let mut shown = Shown::default();
    let mut is_told = false;
    let mut silent = 0;
    while silent < SILENT_MAX {
        silent += 1;
        let mut events = client
            .retry_until_answered(context, async |client| {
                client.lines::<LogEvent>(Method::GET, "the output", &path).await
            })
            .await?;
        shown.heard = [0; 2];
        loop {
            let event = match events.next().await {
                Ok(Some(event)) => event,
                // If the controller restarted, request the rest.
                Ok(None) => break,
                Err(error) if is_away(&error) => break,
                Err(error) => return Err(failed(error)),
            };
            silent = 0;
            match event {
                LogEvent::Output { run, stream, data } => {
                    let data = Output(shown.rest(run, stream, &data.0));
                    if !on_output(run, stream, data)? {
                        return Ok(());
                    }
                }
                LogEvent::End { .. } => return Ok(()),
                LogEvent::Waiting if !is_told => {
                    let task: TaskView = client.get(&format!("/api/v1/tasks/{}", task.id)).await?;
                    context.reporter.notice(&sentence(&task));
                }
                LogEvent::Waiting => {}
            }
            is_told = true;
        }
        tokio::time::sleep(AGAIN).await;
    }
    let hint = "check that `muster serve` is running, and try again";
    Err(Failure::new("the controller stopped before the output was complete", hint, ExitStatus::UNREACHABLE))
}
