//! Connects and logs in to the current primary, or else to a server that can be read.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use muster_http_api::{Duplex, Trust, resolve_and_connect, tls_config_with};
use muster_stdx::chain;
use rustls_pki_types::ServerName;
use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::timeout;
use tokio_postgres::config::{ChannelBinding, SslMode, SslNegotiation};
use tokio_postgres::error::SqlState;
use tokio_postgres::{AsyncMessage, Client, Config};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ProtocolVersion;

use super::channel_binding::Binding;
use super::settings::{Host, Settings};
use super::timeline::Timeline;
use super::trust::PostgresPolicy;
use super::{pooler, runtime};
use crate::Error;

/// The message `SSLRequest` of the protocol.
const TLS_REQUEST: [u8; 8] = [0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f];
/// A server that acknowledges nothing for this time counts as gone.
const SILENCE_MAX: Duration = Duration::from_secs(8);

/// For a further connection that only checks the first.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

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
    pub(super) timeline: Option<Timeline>,
    /// When the server was started.
    pub(super) started: String,
    is_writable: bool,
    is_replica: bool,
}

impl Drop for Link {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

/// `notified` changes with each notification that the connection gets.
pub(super) async fn connect(settings: &Settings, notified: Option<watch::Sender<()>>) -> Result<Link, Error> {
    let (mut reasons, mut read_only) = (Vec::new(), None);
    let is_first = settings.first_refusals.get().is_none();
    for (position, host) in settings.hosts.iter().enumerate() {
        let reason = match attempt(settings, host, notified.clone()).await {
            Ok(link) if link.is_writable => {
                let later = if is_first { &settings.hosts[position + 1..] } else { &[] };
                let successor = successor(settings, later, link.timeline).await;
                return Ok(chosen(successor.unwrap_or(link), reasons, settings));
            }
            Ok(link) if !link.is_replica || settings.uses_replica.get() != Some(&false) => {
                read_only.get_or_insert(link);
                continue;
            }
            Ok(_) => "the server is a read-only replica".to_owned(),
            Err(reason) => reason,
        };
        reasons.push(if settings.hosts.len() > 1 { format!("{}:{}: {reason}", host.name, host.port) } else { reason });
    }
    if let Some(link) = read_only {
        return Ok(chosen(link, reasons, settings));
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

fn chosen(link: Link, refusals: Vec<String>, settings: &Settings) -> Link {
    settings.newest.note(link.timeline);
    settings.uses_replica.get_or_init(|| link.is_replica);
    settings.first_refusals.get_or_init(|| refusals);
    link
}

/// The newest of these hosts that was promoted after a timeline.
pub(super) async fn successor(settings: &Settings, hosts: &[Host], timeline: Option<Timeline>) -> Option<Link> {
    let timeline = timeline?;
    let answers = join_all(hosts.iter().map(|host| timeout(PROBE_TIMEOUT, attempt(settings, host, None)))).await;
    let newer =
        answers.into_iter().flatten().flatten().filter(|link| link.timeline.is_some_and(|it| timeline.precedes(it)));
    newer.max_by_key(|link| link.timeline.map(|it| it.number))
}

async fn attempt(settings: &Settings, host: &Host, notified: Option<watch::Sender<()>>) -> Result<Link, String> {
    let late = |_| format!("no answer within {} s", settings.connect_timeout.as_secs());
    let link = timeout(settings.connect_timeout, Box::pin(log_in(settings, host, notified))).await.map_err(late)??;
    if settings.first_refusals.get().is_none() {
        let probe = async {
            pooler::shares_sessions(&link.client, &log_in(settings, host, None).await.ok()?.client).await.ok()
        };
        let is_full = |_| "a second session gets no answer; if there is a pooler, it is full".to_owned();
        if timeout(settings.connect_timeout, Box::pin(probe)).await.map_err(is_full)? == Some(true) {
            return Err(pooler::REFUSAL.to_owned());
        }
    }
    timeout(settings.connect_timeout, Box::pin(prepare(link, settings))).await.map_err(late)?
}

/// Unless TLS is required, tries without it if the handshake or `pg_hba.conf` refuses it, as libpq does.
async fn log_in(settings: &Settings, host: &Host, notified: Option<watch::Sender<()>>) -> Result<Link, String> {
    let may_fall_back = settings.trust.is_some() && !settings.required.tls;
    let cause = match dial(settings, host, settings.trust.clone()).await {
        Ok(stream) => match authenticate(stream, settings, host, notified.clone()).await {
            Err(error) if may_fall_back && error.code() == Some(&SqlState::INVALID_AUTHORIZATION_SPECIFICATION) => {
                reason(&error)
            }
            result => return result.map_err(|error| reason(&error)),
        },
        Err(error) if may_fall_back && error.kind() == io::ErrorKind::InvalidData => chain(&error),
        Err(error) => return Err(chain(&error)),
    };
    let Ok(stream) = dial(settings, host, None).await else { return Err(cause) };
    authenticate(stream, settings, host, notified).await.map_err(|error| match reason(&error) {
        second if second == cause => cause,
        second => format!("{cause}; without TLS: {second}"),
    })
}

async fn authenticate(
    (stream, binding): Stream,
    settings: &Settings,
    host: &Host,
    notified: Option<watch::Sender<()>>,
) -> Result<Link, tokio_postgres::Error> {
    let mut config = Config::new();
    config.user(&settings.user).dbname(&settings.database).application_name(&settings.application);
    // TLS has been negotiated already.
    config.ssl_mode(SslMode::Disable);
    if settings.required.channel_binding {
        config
            .ssl_mode(SslMode::Require)
            .ssl_negotiation(SslNegotiation::Direct)
            .channel_binding(ChannelBinding::Require);
    }
    if let Some(password) = settings.password(host) {
        config.password(password);
    }
    if let Some(options) = &settings.options {
        config.options(options);
    }
    let (client, mut connection) = config.connect_raw(stream, binding).boxed().await?;
    let driver = runtime::spawn(async move {
        while let Some(Ok(message)) = std::future::poll_fn(|context| connection.poll_message(context)).await {
            if let (AsyncMessage::Notification(_), Some(notified)) = (message, &notified) {
                notified.send_replace(());
            }
        }
    });
    Ok(Link { client, driver, timeline: None, started: String::new(), is_writable: false, is_replica: false })
}

async fn prepare(mut link: Link, settings: &Settings) -> Result<Link, String> {
    let failed = |error| reason(&error);
    link.client.batch_execute(SESSION).await.map_err(failed)?;

    let facts = "SELECT current_setting('transaction_read_only') = 'off', pg_is_in_recovery(),
                 CAST(pg_postmaster_start_time() AS text), current_setting('server_encoding')";
    let facts = link.client.query_one(facts, &[]).await.map_err(failed)?;
    (link.is_writable, link.is_replica, link.started) = (facts.get(0), facts.get(1), facts.get(2));
    // Only now: a replica that is promoted in between would otherwise count as a primary without a timeline.
    link.timeline = Timeline::read(&link.client).await.map_err(failed)?;
    settings.newest.check(link.timeline)?;

    if link.is_replica || settings.uses_replica.get() == Some(&true) {
        link.client.batch_execute("SET default_transaction_read_only = on").await.map_err(failed)?;
    }
    match facts.get(3) {
        "UTF8" | "SQL_ASCII" => Ok(link),
        encoding => Err(format!("it has the encoding {encoding} instead of UTF8")),
    }
}

type Stream = (Box<dyn Duplex>, Binding);

async fn dial(settings: &Settings, host: &Host, trust: Option<Trust>) -> io::Result<Stream> {
    if host.address.starts_with('/') {
        let socket = UnixStream::connect(format!("{}/.s.PGSQL.{}", host.address, host.port)).await?;
        settings.peer.iter().try_for_each(|account| require_peer(&socket, account))?;
        return Ok((Box::new(socket), Binding::default()));
    }
    let mut tcp = resolve_and_connect(host.address.clone(), host.port).await?;
    detect_silence(&tcp)?;
    let Some(trust) = trust else { return Ok((Box::new(tcp), Binding::default())) };
    tcp.write_all(&TLS_REQUEST).await?;
    match tcp.read_u8().await? {
        b'S' => encrypt(tcp, trust, settings, host).await,
        b'N' if !settings.required.tls => Ok((Box::new(tcp), Binding::default())),
        b'N' => Err(io::Error::other("the server does not offer TLS, which sslmode requires")),
        _ => Err(io::Error::other("the server does not answer as PostgreSQL does")),
    }
}

fn require_peer(socket: &UnixStream, account: &str) -> io::Result<()> {
    let found = muster_sys::accounts::Database::system().user_name(socket.peer_cred()?.uid());
    if found == account {
        return Ok(());
    }
    Err(io::Error::other(format!("the server runs as {found}, but requirepeer demands {account}")))
}

async fn encrypt(tcp: TcpStream, trust: Trust, settings: &Settings, host: &Host) -> io::Result<Stream> {
    let failed = |error| io::Error::other(chain(&error));
    let certificate = settings.certificate.clone();
    let configure = move || tls_config_with(Arc::new(PostgresPolicy::new(&trust)?), certificate.as_ref());
    let config = Arc::new(tokio::task::spawn_blocking(configure).await?.map_err(failed)?);

    let name = ServerName::try_from(host.name.clone()).map_err(io::Error::other)?;
    let stream = TlsConnector::from(config).connect(name, tcp).await?;
    let session = stream.get_ref().1;
    if settings.required.tls_1_3 && session.protocol_version() != Some(ProtocolVersion::TLSv1_3) {
        return Err(io::Error::other("the server does not offer TLS 1.3, which ssl_min_protocol_version requires"));
    }
    let binding = session.peer_certificates().and_then(<[_]>::first).map(|own| Binding::of(own)).unwrap_or_default();
    Ok((Box::new(stream), binding))
}

fn detect_silence(tcp: &TcpStream) -> io::Result<()> {
    tcp.set_nodelay(true)?;
    let socket = SockRef::from(tcp);
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(SILENCE_MAX / 2).with_interval(SILENCE_MAX / 8))?;
    socket.set_tcp_user_timeout(Some(SILENCE_MAX))
}
