//! Sends a notification as mail, by SMTP.

use std::fmt::{self, Write as _};
use std::time::Duration;

use anyhow::Context as _;
use lettre::address::Envelope;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::message::{Mailbox, Message};
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Tls, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use lettre::transport::smtp::{SmtpTransport, SmtpTransportBuilder};
use lettre::{Address, Transport as _};
use muster_engine::notify::Mail;
use muster_types::{OneLine, Redacted};
use sha2::{Digest as _, Sha256};

use super::notification::{LINES_MAX, Notification, condition};
use super::target::Refusal;

/// For each answer of the server.
const TIMEOUT: Duration = Duration::from_secs(30);
const TIMEOUT_IN_ALL: Duration = Duration::from_mins(2);

/// Each recipient has a transaction of its own, so that the server's answer is about that recipient alone.
pub(super) async fn send(
    mail: &Mail,
    recipient: &str,
    password: Option<&Redacted<String>>,
    notification: &Notification<'_>,
) -> anyhow::Result<()> {
    let host = nix::unistd::gethostname().unwrap_or_default().to_string_lossy().into_owned();
    let from = sender(mail, &host)?;
    let content = message(mail, &from, notification, &host)?.formatted();
    let greeting = greeting(&host, from.domain());
    let envelope = Envelope::new(Some(from), vec![address(recipient)?])?;
    let credentials = mail.login.as_ref().zip(password);
    let credentials = credentials.map(|(login, word)| Credentials::new(login.user.clone(), word.expose().clone()));

    let mail = mail.clone();
    let sending = tokio::task::spawn_blocking(move || {
        let Err(error) = transport(&mail, credentials, greeting)?.build().send_raw(&envelope, &content) else {
            return Ok(());
        };
        // Its text contains those of its sources.
        let problem = error.to_string();
        Err(if error.is_permanent() { Refusal(problem).into() } else { anyhow::Error::msg(problem) })
    });
    tokio::time::timeout(TIMEOUT_IN_ALL, sending).await.ok().context("the mail server is too slow")??
}

/// Servers refuse a name without a domain, and some also the address of the loopback interface, which is the last resort.
fn greeting(host: &str, domain_of_sender: &str) -> ClientId {
    if host.contains('.') {
        ClientId::Domain(host.to_owned())
    } else if domain_of_sender.contains('.') && domain_of_sender.is_ascii() {
        ClientId::Domain(format!("{host}.{domain_of_sender}"))
    } else {
        ClientId::default()
    }
}

fn transport(
    mail: &Mail,
    credentials: Option<Credentials>,
    greeting: ClientId,
) -> anyhow::Result<SmtpTransportBuilder> {
    let server = &mail.server;
    let parameters = TlsParameters::builder(server.host.clone());
    let tls = if server.has_implicit_tls {
        Tls::Wrapper(parameters.build()?)
    } else if credentials.is_some() {
        Tls::Required(parameters.build()?)
    } else {
        // Plain text would be accepted too, so the self-signed certificate of a relay is no reason to send nothing.
        Tls::Opportunistic(parameters.dangerous_accept_invalid_certs(true).build()?)
    };

    let mut transport = SmtpTransport::builder_dangerous(&server.host).port(server.port).tls(tls).hello_name(greeting);
    if let Some(credentials) = credentials {
        transport = transport.credentials(credentials);
    }
    Ok(transport.timeout(Some(TIMEOUT)))
}

fn message(mail: &Mail, from: &Address, notification: &Notification<'_>, host: &str) -> anyhow::Result<Message> {
    // A repeated attempt has the same id, by which mail programs drop a second copy.
    let digest = Sha256::digest(serde_json::to_vec(notification)?);
    let id = format!("<{}@{}>", hex::encode(&digest[..16]), from.domain());
    let is_automatic = HeaderValue::new(HeaderName::new_from_ascii_str("Auto-Submitted"), "auto-generated".to_owned());

    let mut builder = Message::builder()
        .from(Mailbox::new(Some("Muster".to_owned()), from.clone()))
        .subject(format!("{:.120}", notification.text.lines().next().unwrap_or_default()))
        .message_id(Some(id))
        .raw_header(is_automatic)
        .header(ContentType::TEXT_PLAIN);
    for recipient in &mail.to {
        builder = builder.to(Mailbox::new(None, address(recipient)?));
    }
    Ok(builder.body(body(notification, host)?)?)
}

fn sender(mail: &Mail, host: &str) -> anyhow::Result<Address> {
    if let Some(from) = &mail.from {
        return address(from);
    }
    let user = mail.login.as_ref().and_then(|login| login.user.parse().ok());
    user.map_or_else(|| address(&format!("muster@{host}")).context("`mail` needs `from`"), Ok)
}

fn address(text: &str) -> anyhow::Result<Address> {
    text.parse().with_context(|| format!("`{text}` is not a mail address"))
}

fn body(notification: &Notification<'_>, host: &str) -> Result<String, fmt::Error> {
    let mut body = format!("{}\n\n", notification.text);
    let conditions = notification.events.iter().take(LINES_MAX).filter_map(condition);
    for problem in conditions.filter(|found| found.needs_attention() && !found.remedy.is_empty()) {
        writeln!(body, "Remedy for {}: {}\n", problem.resource(), OneLine(&problem.remedy))?;
    }
    if let Some(first) = notification.events.first() {
        writeln!(body, "Observed at {} UTC.", first.at.strftime("%Y-%m-%d %H:%M:%S"))?;
    }
    let status = format!("muster status {}", notification.cluster);
    writeln!(body, "Sent by Muster on {host}. `{}` shows all that needs attention now.", status.trim_end())?;
    Ok(body)
}
