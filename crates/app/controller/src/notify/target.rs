//! Delivers a notification to a mail server, a webhook or a command.

use std::fmt;
use std::io::{Seek as _, Write as _};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::resources::notify::stored::{self, Setting};
use muster_engine::notify::{Heartbeat, WebAddress};
use muster_http_api::{
    ClientSettings, HeaderValue, HttpClient, Method, Proxies, Request, Response, StatusCode, header,
};
use muster_pki::Secrets;
use muster_types::text;
use muster_types::{ClusterName, OneLine, Redacted};
use serde::Serialize;

use super::notification::Notification;
use super::{chat, mail};

const TIMEOUT: Duration = Duration::from_secs(30);

/// Where the changes of health of all clusters are sent.
#[derive(Debug, Clone)]
pub struct NotifyOptions {
    /// A URL, `file:PATH` or `env:NAME`.
    pub webhook: Option<String>,
    /// A shell command.
    pub command: Option<String>,
}

/// An entry of `notify` in a cluster file, or an option of the controller.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Target {
    /// With the value of its secret, if it has one.
    OfFile(Box<Setting>, Option<Redacted<String>>),
    Webhook(Redacted<String>),
    Command(String),
}

/// A failed attempt.
#[derive(Debug)]
pub(crate) struct SendError {
    pub(crate) problem: String,
    /// The server would give the same answer again. Otherwise the message is only deferred.
    pub(crate) is_refused: bool,
}

/// A final answer of a server.
#[derive(Debug)]
pub(super) struct Refusal(pub(super) String);

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Refusal {}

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
        Some(("file", path)) => text::decode(&path, &fs_err::read(path)?)?,
        Some(("env", name)) => std::env::var(name).ok().with_context(|| format!("the variable {name} is not set"))?,
        _ => given.to_owned(),
    };
    request(Method::POST, &url)?;
    client()?;
    Ok(Target::Webhook(Redacted::new(url)))
}

impl Target {
    /// The targets that the last `up` has stored, with their names.
    pub(crate) fn of_cluster(cluster: &ClusterName, context: &Context) -> Result<Vec<(String, Self)>, Failure> {
        let settings = stored::settings(&context.documents_of(cluster))?;
        if settings.is_empty() {
            return Ok(Vec::new());
        }
        let secrets = Secrets::read(&context.pki(cluster))?;
        let targets = settings.into_iter().map(|(name, setting)| {
            let secret = setting.secret().and_then(|secret| secrets.get(secret)).cloned();
            (name, Self::OfFile(Box::new(setting), secret))
        });
        Ok(targets.collect())
    }

    /// Also names the document that says up to which event the target of an option has been served.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::OfFile(..) => "notify",
            Self::Webhook(_) => "notify-webhook",
            Self::Command(_) => "notify-command",
        }
    }

    pub(crate) fn setting(&self) -> Option<&Setting> {
        match self {
            Self::OfFile(setting, _) => Some(setting),
            Self::Webhook(_) | Self::Command(_) => None,
        }
    }

    pub(crate) fn is_heartbeat(&self) -> bool {
        self.setting().is_some_and(Setting::is_heartbeat)
    }

    /// The addresses of mail. Any other target has one recipient, whose name is empty.
    pub(crate) fn recipients(&self) -> Vec<&str> {
        match self.setting() {
            Some(Setting::Mail(mail)) => mail.to.iter().map(String::as_str).collect(),
            _ => vec![""],
        }
    }

    /// Makes one attempt for each recipient, and returns the problems. A heartbeat has no content.
    pub(crate) async fn send(&self, notification: &Notification<'_>) -> Result<(), String> {
        let mut problems = Vec::new();
        for recipient in self.recipients() {
            problems.extend(self.send_to(recipient, notification).await.err().map(|error| error.problem));
        }
        if problems.is_empty() { Ok(()) } else { Err(problems.join("; ")) }
    }

    pub(crate) async fn send_to(&self, recipient: &str, notification: &Notification<'_>) -> Result<(), SendError> {
        Box::pin(self.deliver(recipient, notification)).await.map_err(|error| {
            let who = if self.recipients().len() > 1 { format!("for {recipient}: ") } else { String::new() };
            let problem = format!("{who}{:.500}", OneLine(&format!("{error:#}")).to_string());
            SendError { problem, is_refused: error.is::<Refusal>() }
        })
    }

    async fn deliver(&self, recipient: &str, notification: &Notification<'_>) -> anyhow::Result<()> {
        let (setting, secret) = match self {
            Self::OfFile(setting, secret) => (&**setting, secret.as_ref()),
            Self::Webhook(url) => return post(url.expose(), notification).await,
            Self::Command(script) => return run(script, notification).await,
        };
        if let (Some(name), None) = (setting.secret(), secret) {
            bail!("the state lacks the secret `{name}`; `muster up` stores it");
        }
        let url = |address: &WebAddress| match address {
            WebAddress::Url(url) => url.clone(),
            WebAddress::Secret(_) => secret.map(|secret| secret.expose().clone()).unwrap_or_default(),
        };
        match setting {
            Setting::Mail(settings) => mail::send(settings, recipient, secret, notification).await,
            Setting::Webhook(address) => post(&url(address), notification).await,
            Setting::Heartbeat(Heartbeat { url: address, .. }) => beat(&url(address)).await,
        }
    }
}

fn json(document: &impl Serialize) -> anyhow::Result<Vec<u8>> {
    let mut body = serde_json::to_vec(document)?;
    body.push(b'\n');
    Ok(body)
}

fn request(method: Method, url: &str) -> anyhow::Result<Request> {
    // The error would quote the URL.
    let request = Request::new(method, url.trim()).ok().context("the URL is invalid")?;
    ensure!(
        request.url.authority().is_none_or(|host| !host.as_str().contains('@')),
        "a user name in the URL is not supported"
    );
    Ok(request)
}

fn client() -> anyhow::Result<HttpClient> {
    let proxies = Proxies::from_environment(|name| std::env::var(name).ok())?;
    Ok(HttpClient::new(ClientSettings { proxies, timeout: TIMEOUT, ..ClientSettings::default() }))
}

async fn post(url: &str, notification: &Notification<'_>) -> anyhow::Result<()> {
    let mut request = request(Method::POST, url)?;
    request.body = json(&chat::document(&request.url, notification)?)?.into();
    request.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    call(request, "the webhook").await.map(drop)
}

async fn beat(url: &str) -> anyhow::Result<()> {
    let answer = call(request(Method::GET, url)?, "the server").await?;
    // Healthchecks gives this answer with the status 200.
    ensure!(answer.text().trim() != "OK (not found)", "the server has no check with this URL");
    Ok(())
}

async fn call(request: Request, peer: &str) -> anyhow::Result<Response> {
    const TEMPORARY: [StatusCode; 3] =
        [StatusCode::REQUEST_TIMEOUT, StatusCode::TOO_EARLY, StatusCode::TOO_MANY_REQUESTS];
    let answer = Box::pin(client()?.send(request)).await?;
    let problem = format!("{peer} answered {}", answer.status);
    ensure!(!answer.status.is_client_error() || TEMPORARY.contains(&answer.status), Refusal(problem));
    ensure!(answer.status.is_success(), problem);
    Ok(answer)
}

async fn run(script: &str, notification: &Notification<'_>) -> anyhow::Result<()> {
    // Unlike a pipe, a file need not be read.
    let mut input = tempfile::tempfile()?;
    input.write_all(&json(notification)?)?;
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
