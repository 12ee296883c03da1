//! Delivers a notification to a webhook or a command.

use std::io::{Seek as _, Write as _};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use muster_api::Event;
use muster_app::error::Failure;
use muster_http_api::{ClientSettings, HeaderValue, HttpClient, Method, Proxies, Request, header};
use serde::Serialize;

const TIMEOUT: Duration = Duration::from_secs(30);

/// Where changes of health are sent.
#[derive(Debug, Clone)]
pub struct NotifyOptions {
    /// A URL, `file:PATH` or `env:NAME`.
    pub webhook: Option<String>,
    /// A shell command.
    pub command: Option<String>,
}

#[derive(Debug, Serialize)]
pub(crate) struct Notification<'a> {
    pub(crate) version: u32,
    /// Empty for the database.
    pub(crate) cluster: &'a str,
    /// A summary, under the key that chat systems show.
    pub(crate) text: String,
    pub(crate) events: &'a [Event],
    /// The number of older events that did not fit.
    pub(crate) omitted: usize,
}

pub(crate) enum Target {
    Webhook { client: HttpClient, request: Box<Request> },
    Command(String),
}

impl NotifyOptions {
    pub(crate) fn targets(&self) -> Result<Vec<Target>, Failure> {
        let webhook = self.webhook.as_deref().map(webhook).transpose().map_err(|error| {
            Failure::usage(
                format!("--notify-webhook: {error:#}"),
                "give an http or https URL, `file:PATH` or `env:NAME`",
            )
        })?;
        Ok(webhook.into_iter().chain(self.command.clone().map(Target::Command)).collect())
    }
}

fn webhook(given: &str) -> anyhow::Result<Target> {
    let url = match given.split_once(':') {
        Some(("file", path)) => fs_err::read_to_string(path)?,
        Some(("env", name)) => std::env::var(name).ok().with_context(|| format!("the variable {name} is not set"))?,
        _ => given.to_owned(),
    };
    // The error would quote the URL.
    let mut request = Request::new(Method::POST, url.trim()).ok().context("the URL is invalid")?;
    ensure!(
        request.url.authority().is_none_or(|host| !host.as_str().contains('@')),
        "a user name in the URL is not supported"
    );
    request.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    let proxies = Proxies::from_environment(|name| std::env::var(name).ok())?;
    let client = HttpClient::new(ClientSettings { proxies, timeout: TIMEOUT, ..ClientSettings::default() });
    Ok(Target::Webhook { client, request: Box::new(request) })
}

impl Target {
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Webhook { .. } => "notify-webhook",
            Self::Command(_) => "notify-command",
        }
    }

    /// Makes one attempt.
    pub(crate) async fn send(&self, notification: &Notification<'_>) -> anyhow::Result<()> {
        let mut body = serde_json::to_vec(notification)?;
        body.push(b'\n');
        match self {
            Self::Webhook { client, request } => {
                let status =
                    Box::pin(client.send(Request { body: body.into(), ..Request::clone(request) })).await?.status;
                ensure!(status.is_success(), "the webhook answered {status}");
                Ok(())
            }
            Self::Command(script) => run(script, notification, &body).await,
        }
    }
}

async fn run(script: &str, notification: &Notification<'_>, body: &[u8]) -> anyhow::Result<()> {
    // Unlike a pipe, a file need not be read.
    let mut input = tempfile::tempfile()?;
    input.write_all(body)?;
    input.rewind()?;
    let mut command = tokio::process::Command::new("/bin/sh");
    command.args(["-c", script]).env("MUSTER_CLUSTER", notification.cluster).env("MUSTER_TEXT", &notification.text);
    let mut child = command.stdin(input).stdout(Stdio::null()).process_group(0).kill_on_drop(true).spawn()?;
    let Ok(status) = tokio::time::timeout(TIMEOUT, child.wait()).await else {
        if let Some(id) = child.id() {
            muster_sys::session::kill_group(id)?;
        }
        bail!("the command did not end within {} s", TIMEOUT.as_secs());
    };
    let status = status?;
    ensure!(status.success(), "the command ended with {status}");
    Ok(())
}
