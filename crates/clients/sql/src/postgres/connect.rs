//! Connects and logs in to the first host that accepts writes.

use std::io;
use std::time::Duration;

use muster_http_api::{Duplex, Trust, resolve_and_connect, tls_config};
use muster_stdx::chain;
use rustls_pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio_postgres::config::SslMode;
use tokio_postgres::{AsyncMessage, Client, Config, NoTls};
use tokio_rustls::TlsConnector;

use super::runtime;
use super::settings::{Host, Settings};
use crate::Error;

/// The message `SSLRequest` of the protocol.
const TLS_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];
/// A server that acknowledges nothing for this time counts as gone.
const SILENCE_MAX: Duration = Duration::from_secs(8);

/// A client that is frozen or cut off in a transaction holds a lock, which the server must take from it soon. Commits must be
/// durable, and each statement must see all earlier commits, whatever the defaults of the server are. A plan that
/// was made for an empty table is kept while the table grows, so it has to use the index.
const SESSION: &str = "SET search_path = muster; SET client_min_messages = error;
    SET default_transaction_isolation = 'read committed'; SET enable_seqscan = off; SET jit = off;
    SET idle_in_transaction_session_timeout = '5s'; SET lock_timeout = '10s'; SET statement_timeout = 0;
    SET tcp_keepalives_idle = 4; SET tcp_keepalives_interval = 2; SET tcp_keepalives_count = 3; SET tcp_user_timeout = 10000;
    SELECT set_config('synchronous_commit', 'on', false) WHERE current_setting('synchronous_commit') = 'off'";

/// Closes the socket when it is dropped, without waiting for the server.
pub(super) struct Link {
    pub(super) client: Client,
    driver: AbortHandle,
}

impl Drop for Link {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

/// `notified` changes with each notification that the connection gets.
pub(super) async fn connect(settings: &Settings, notified: Option<watch::Sender<()>>) -> Result<Link, Error> {
    let mut reasons = Vec::new();
    for host in &settings.hosts {
        let attempt = Box::pin(log_in(settings, host, notified.clone()));
        let reason = match tokio::time::timeout(settings.connect_timeout, attempt).await {
            Ok(Ok(link)) => return Ok(link),
            Ok(Err(reason)) => reason,
            Err(_) => format!("no answer within {} s", settings.connect_timeout.as_secs()),
        };
        reasons.push(if settings.hosts.len() > 1 { format!("{}:{}: {reason}", host.name, host.port) } else { reason });
    }
    reasons.extend(
        settings.ignored_password_file().map(|file| format!("{} is ignored until it has mode 0600", file.display())),
    );
    Err(Error::Unavailable { location: settings.location(), reason: reasons.join("; ") })
}

/// The server's message without its details, which may quote values.
pub(super) fn reason(error: &tokio_postgres::Error) -> String {
    error.as_db_error().map_or_else(|| chain(error), |error| error.message().to_owned())
}

async fn log_in(settings: &Settings, host: &Host, notified: Option<watch::Sender<()>>) -> Result<Link, String> {
    let stream = dial(settings, host).await.map_err(|error| chain(&error))?;
    let mut config = Config::new();
    config.user(&settings.user).dbname(&settings.database).application_name(&settings.application);
    // The stream is encrypted already.
    config.ssl_mode(SslMode::Disable);
    if let Some(password) = settings.password(host) {
        config.password(password);
    }
    if let Some(options) = &settings.options {
        config.options(options);
    }
    let (client, mut connection) = config.connect_raw(stream, NoTls).await.map_err(|error| reason(&error))?;
    let driver = runtime::spawn(async move {
        while let Some(Ok(message)) = std::future::poll_fn(|context| connection.poll_message(context)).await {
            if let (AsyncMessage::Notification(_), Some(notified)) = (message, &notified) {
                notified.send_replace(());
            }
        }
    });
    let link = Link { client, driver };
    link.client.batch_execute(SESSION).await.map_err(|error| reason(&error))?;
    let facts = "SELECT current_setting('transaction_read_only'), current_setting('server_encoding')";
    let facts = link.client.query_one(facts, &[]).await.map_err(|error| reason(&error))?;
    match (facts.get::<_, &str>(0), facts.get::<_, &str>(1)) {
        ("off", "UTF8" | "SQL_ASCII") => Ok(link),
        ("off", encoding) => Err(format!("it has the encoding {encoding} instead of UTF8")),
        _ => Err("the server is read-only".to_owned()),
    }
}

async fn dial(settings: &Settings, host: &Host) -> io::Result<Box<dyn Duplex>> {
    if host.address.starts_with('/') {
        return Ok(Box::new(UnixStream::connect(format!("{}/.s.PGSQL.{}", host.address, host.port)).await?));
    }
    let mut tcp = resolve_and_connect(host.address.clone(), host.port).await?;
    detect_silence(&tcp)?;
    let Some(trust) = settings.trust.clone() else { return Ok(Box::new(tcp)) };
    tcp.write_all(&TLS_REQUEST).await?;
    match tcp.read_u8().await? {
        b'S' => encrypt(tcp, trust, settings, host).await,
        b'N' if !settings.requires_tls => Ok(Box::new(tcp)),
        b'N' => Err(io::Error::other("the server does not offer TLS, which sslmode requires")),
        _ => Err(io::Error::other("the server does not answer as PostgreSQL does")),
    }
}

async fn encrypt(tcp: TcpStream, trust: Trust, settings: &Settings, host: &Host) -> io::Result<Box<dyn Duplex>> {
    let config =
        tls_config(trust, settings.certificate.clone()).await.map_err(|error| io::Error::other(chain(&error)))?;
    let name = ServerName::try_from(host.name.clone()).map_err(io::Error::other)?;
    Ok(Box::new(TlsConnector::from(config).connect(name, tcp).await?))
}

fn detect_silence(tcp: &TcpStream) -> io::Result<()> {
    tcp.set_nodelay(true)?;
    let socket = SockRef::from(tcp);
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(SILENCE_MAX / 2).with_interval(SILENCE_MAX / 8))?;
    socket.set_tcp_user_timeout(Some(SILENCE_MAX))
}
