//! The HTTP server for loaders and first stages. A connection carries one request, so that files can be sent by `sendfile`.

use std::convert::Infallible;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, SocketAddrV4};
use std::num::NonZeroUsize;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::response::{IntoResponse as _, Response};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, StatusCode, header};
use hyper_util::rt::{TokioIo, TokioTimer};
use muster_stdx::{Backoff, OnError, Supervisor};
use muster_types::Timestamp;
use socket2::SockRef;
use tokio::io::{AsyncWriteExt as _, Interest};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::folder::{blocking, open_with_length};
use crate::limits::Slots;
use crate::loaders::Target;
use crate::routes::{BOOT_ID_BYTES_MAX, DETAIL_BYTES_MAX, REPORT_BYTES_MAX, SEALED_BYTES_MAX};
use crate::state::Shared;
use crate::{Receipt, Report, Stage};

/// All unknown addresses together count as one machine.
const CONNECTIONS_PER_MACHINE: usize = 16;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// A call of `sendfile` may have to wait for the disk.
const SEND_BYTES_MAX: usize = 1 << 20;

pub(crate) struct Server {
    pub(crate) shared: Arc<Shared>,
    pub(crate) address: SocketAddrV4,
    pub(crate) supervisor: Supervisor,
}

enum Reply {
    Message(Response),
    File(Download),
}

struct Download {
    head: String,
    file: fs_err::File,
    range: Range<u64>,
    /// For a file of `files/` that is sent to its end.
    completes: Option<(Target, String)>,
}

impl Server {
    pub(crate) async fn serve(self, listener: TcpListener) -> io::Result<()> {
        let (server, mut slots) = (Arc::new(self), Slots::new(CONNECTIONS_PER_MACHINE));
        let mut backoff = Backoff::from_millis(10, 1000);
        loop {
            match listener.accept().await {
                Ok((stream, SocketAddr::V4(peer))) => {
                    backoff.reset();
                    let known = server.shared.with(|state| state.mac_at(*peer.ip())).map(|_| *peer.ip());
                    let connection = Arc::clone(&server).connection(stream, *peer.ip());
                    let connection = slots.run(known.unwrap_or(Ipv4Addr::UNSPECIFIED), connection);
                    server.supervisor.spawn("HTTP connection", OnError::Log, connection);
                }
                Ok(_) => {}
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    backoff.wait().await;
                }
            }
        }
    }

    async fn connection(self: Arc<Self>, mut stream: TcpStream, peer: Ipv4Addr) -> io::Result<()> {
        muster_http_api::watch_connection(&stream)?;
        let (sender, mut downloads) = mpsc::channel(1);
        let (server, sender) = (&self, &sender);
        let service = service_fn(move |request| async move {
            match server.reply(peer, request).await {
                Ok(Reply::Message(response)) => Ok::<_, Infallible>(response),
                Ok(Reply::File(download)) => {
                    sender.send(download).await.ok();
                    std::future::pending().await
                }
                Err(error) => {
                    tracing::warn!(%error, %peer, "cannot answer a machine");
                    Ok(text(StatusCode::INTERNAL_SERVER_ERROR, &error.kind().to_string()))
                }
            }
        });
        let mut builder = http1::Builder::new();
        builder.timer(TokioTimer::new()).header_read_timeout(REQUEST_TIMEOUT).max_buf_size(64 << 10);
        let served = builder.keep_alive(false).half_close(true).serve_connection(TokioIo::new(&mut stream), service);
        let download = tokio::select! {
            // Only one can happen: hyper gets no response to a request for a file, and writes nothing.
            result = served => return result.map_err(io::Error::other),
            Some(download) = downloads.recv() => download,
        };
        let result = send_file(&mut stream, &download).await;
        match (&result, download.completes) {
            (Ok(()), Some((target, name))) => self.shared.note_sent(&target, &name),
            (Err(error), Some((target, name))) => self.shared.with(|state| {
                state.change(target.mac, |status| {
                    status.observed.failed_transfer = Some(format!("{name} by HTTP: {error}"));
                });
            }),
            (_, None) => {}
        }
        result
    }

    async fn reply(&self, peer: Ipv4Addr, request: Request<Incoming>) -> io::Result<Reply> {
        let forbidden = || Ok(Reply::Message(text(StatusCode::FORBIDDEN, &format!("this is not served to {peer}"))));
        let Some(target) = self.shared.with(|state| state.target(state.mac_at(peer)?)) else { return forbidden() };
        let (path, method) = (
            request.uri().path().replace("%3A", ":").replace("%3a", ":").replace("%2B", "+"),
            request.method().clone(),
        );
        let parts: Vec<&str> = path.split('/').skip(1).collect();
        // Documents and sealed data go only to the configured address of a listed machine.
        let is_listed = target.name.is_some() && target.address == peer;
        let response = match (method, parts.as_slice()) {
            (Method::GET | Method::HEAD, ["files", name]) => return self.file(target, name, &request),
            (_, ["machines", mac, ..]) if mac.parse() != Ok(target.mac) => return forbidden(),
            (Method::GET, ["machines", _, "boot.ipxe"]) => self.script(&target),
            (Method::POST, ["machines", _, "report"]) => self.report(&target, request.into_body()).await?,
            (_, ["machines", ..]) if !is_listed => return forbidden(),
            (Method::GET, ["machines", _, "documents", name]) => self.document(&target, name).await?,
            (Method::GET, ["machines", _, "sealed"]) => match open_with_length(&self.shared.folder.sealed(target.mac))?
            {
                Some((file, length)) => return Ok(download(file, length, &request, None)),
                None => text(StatusCode::NOT_FOUND, "nothing is stored"),
            },
            (Method::PUT, ["machines", _, "sealed"]) => self.seal(&target, request.into_body()).await?,
            _ => text(StatusCode::NOT_FOUND, "there is no such route"),
        };
        Ok(Reply::Message(response))
    }

    fn file(&self, target: Target, name: &str, request: &Request<Incoming>) -> io::Result<Reply> {
        let Some((file, length)) = self.shared.folder.open_file(name)? else {
            if self.shared.config().is_some_and(|config| config.files().contains(name)) {
                self.shared.note(target.mac, |status, _| status.observed.missing_files.extend([name.to_owned()]));
            }
            return Ok(Reply::Message(text(StatusCode::NOT_FOUND, "there is no such file")));
        };
        Ok(download(file, length, request, Some((target, name.to_owned()))))
    }

    fn script(&self, target: &Target) -> Response {
        let stage = if target.linux.is_some() { Stage::ConfigurationSent } else { Stage::SentToDisk };
        self.shared.note(target.mac, |status, now| status.reach(stage, now));
        target.ipxe_script(self.address).into_response()
    }

    async fn document(&self, target: &Target, name: &str) -> io::Result<Response> {
        let found = self.shared.with(|state| {
            let machine = state
                .machine(target.mac)
                .filter(|machine| machine.committing_document.is_none() || !state.is_withdrawn(machine.mac))?;
            Some((machine.documents.get(name)?.clone(), machine.committing_document.as_deref() == Some(name)))
        });
        let Some((document, commits)) = found else {
            return Ok(text(StatusCode::NOT_FOUND, "there is no such document"));
        };
        if document.until.is_some_and(|until| until < Timestamp::now()) {
            self.shared.note(target.mac, |status, _| status.observed.expired_document = Some(name.to_owned()));
            return Ok(text(StatusCode::GONE, "the document has expired"));
        }
        if commits {
            let (shared, mac, detail) = (Arc::clone(&self.shared), target.mac, "its installer runs".to_owned());
            let report = Report { boot_id: "installer".to_owned(), stage: Stage::Committed, detail, facts: None };
            let copy = report.clone();
            blocking(move || shared.record(mac, &copy)).await?;
            self.shared.note(mac, |status, now| status.report(report, now));
        }
        self.shared.note(target.mac, |status, _| {
            let count = status.documents_sent.entry(name.to_owned()).or_default();
            *count = count.saturating_add(1);
            status.observed.expired_document.take_if(|expired| expired == name);
        });
        // The answers for an installer are the user's text.
        let placeholder = if commits { "http://{server}/machines/" } else { "{server}" };
        Ok(document
            .text
            .replace(placeholder, &placeholder.replace("{server}", &self.address.to_string()))
            .into_response())
    }

    async fn report(&self, target: &Target, body: Incoming) -> io::Result<Response> {
        let Ok(body) = timeout(REQUEST_TIMEOUT, Limited::new(body, REPORT_BYTES_MAX).collect()).await? else {
            return Ok(text(StatusCode::PAYLOAD_TOO_LARGE, "the report is too long, or incomplete"));
        };
        let is_id =
            |id: &str| (1..=BOOT_ID_BYTES_MAX).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_graphic());
        let report = serde_json::from_slice::<Report>(&body.to_bytes()).ok();
        let Some(mut report) = report.filter(|report| report.stage.is_reported() && is_id(&report.boot_id)) else {
            return Ok(text(
                StatusCode::BAD_REQUEST,
                "expected JSON with `boot_id` and a `stage` that machines report",
            ));
        };
        report.detail.truncate(report.detail.floor_char_boundary(DETAIL_BYTES_MAX));
        let mac = target.mac;
        if report.stage == Stage::Committed && self.shared.with(|state| state.is_withdrawn(mac)) {
            self.shared.note(mac, |_, _| {});
            return Ok(text(
                StatusCode::SERVICE_UNAVAILABLE,
                "the run that gave the order has ended; nothing is written before the next one",
            ));
        }
        if matches!(report.stage, Stage::Committed | Stage::Installed) {
            let (shared, copy) = (Arc::clone(&self.shared), report.clone());
            if !blocking(move || shared.record(mac, &copy)).await? {
                self.shared.note(mac, |status, _| status.second_boot_id = Some(report.boot_id));
                return Ok(text(StatusCode::CONFLICT, "there is no order, or another boot has begun to carry it out"));
            }
        }
        let mut receipt = Receipt { time: Timestamp::now(), order: String::new() };
        self.shared.note(mac, |status, now| {
            status.report(report, now);
            receipt.order.clone_from(&status.order);
        });
        Ok(Json(receipt).into_response())
    }

    async fn seal(&self, target: &Target, body: Incoming) -> io::Result<Response> {
        let Some(upload) = self.shared.folder.receive(body, SEALED_BYTES_MAX).await? else {
            return Ok(text(StatusCode::PAYLOAD_TOO_LARGE, "at most 32 MiB can be stored"));
        };
        let (shared, mac) = (Arc::clone(&self.shared), target.mac);
        blocking(move || {
            let _writing = shared.writing.lock();
            if shared.with(|state| state.machine(mac).is_none()) {
                return Ok(text(StatusCode::FORBIDDEN, "the machine is no longer listed"));
            }
            upload.rename(&shared.folder.sealed(mac))?;
            shared.note(mac, |_, _| {});
            Ok(StatusCode::NO_CONTENT.into_response())
        })
        .await
    }
}

fn text(status: StatusCode, message: &str) -> Response {
    (status, format!("{message}\n")).into_response()
}

fn download(
    file: fs_err::File,
    length: u64,
    request: &Request<Incoming>,
    completes: Option<(Target, String)>,
) -> Reply {
    let asked = request.headers().get(header::RANGE).and_then(|value| range(value.to_str().ok()?, length));
    let (mut range, status) = match asked {
        None => (0..length, "200 OK".to_owned()),
        Some(range) if range.is_empty() => {
            let headers = [(header::CONTENT_RANGE, format!("bytes */{length}"))];
            return Reply::Message((StatusCode::RANGE_NOT_SATISFIABLE, headers).into_response());
        }
        Some(Range { start, end }) => {
            (start..end, format!("206 Partial Content\r\nContent-Range: bytes {start}-{}/{length}", end - 1))
        }
    };
    let date =
        jiff::fmt::rfc2822::DateTimePrinter::new().timestamp_to_rfc9110_string(&Timestamp::now()).unwrap_or_default();
    let head = format!(
        "HTTP/1.1 {status}\r\nDate: {date}\r\nContent-Length: {}\r\nContent-Type: application/octet-stream\r\n\
         Accept-Ranges: bytes\r\nConnection: close\r\n\r\n",
        range.end - range.start
    );
    if request.method() == Method::HEAD {
        range = 0..0;
    }
    Reply::File(Download { head, file, completes: completes.filter(|_| range.end == length), range })
}

/// `None` for a header that is to be ignored, such as one with several ranges. Empty if no byte of the file is in it.
fn range(header: &str, length: u64) -> Option<Range<u64>> {
    let number = |text: &str| text.trim().parse::<u64>().ok();
    match header.strip_prefix("bytes=")?.split_once('-')? {
        ("", last_bytes) => Some(length.saturating_sub(number(last_bytes)?)..length),
        (first, "") => Some(number(first)?..length),
        (first, last) => {
            let (first, last) = (number(first)?, number(last)?);
            (first <= last).then(|| first..last.saturating_add(1).min(length))
        }
    }
}

async fn send_file(stream: &mut TcpStream, download: &Download) -> io::Result<()> {
    stream.write_all(download.head.as_bytes()).await?;
    let position = |offset: u64| usize::try_from(offset).map_err(io::Error::other);
    let (mut offset, end) = (position(download.range.start)?, position(download.range.end)?);
    while let Some(rest) = NonZeroUsize::new((end - offset).min(SEND_BYTES_MAX)) {
        let send = || SockRef::from(&*stream).sendfile(download.file.file(), offset, Some(rest));
        match stream.async_io(Interest::WRITABLE, send).await? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            sent => offset += sent,
        }
        tokio::task::yield_now().await;
    }
    stream.shutdown().await
}
