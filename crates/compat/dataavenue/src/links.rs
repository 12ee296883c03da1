//! Gives others access: by a new key, by a session for one download, or by an alias, which is a URL that needs no key.

use std::io::{self, Read as _, Seek as _};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::header::SET_COOKIE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse as _;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use muster_storage::{Access, CopyOptions};
use muster_types::Timestamp;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::task::spawn_blocking;

use crate::files;
use crate::keys::{hash, new_id};
use crate::lenient::{field, flag};
use crate::refusal::{Answer, Refusal, bad_request, not_found};
use crate::request::{Call, Resource, document, header};
use crate::service::{Service, Session};

const SESSION: Duration = Duration::from_mins(5);
const SESSIONS_MAX: usize = 10_000;
const LIFETIME_DEFAULT_S: u32 = 3600;
/// The headers of a form's part, and the boundary at its end, are within this many bytes.
const FORM_MARGIN: u64 = 16 << 10;

#[derive(Serialize, Deserialize)]
struct Alias {
    owner: String,
    resource: Resource,
    is_read: bool,
    /// A folder as `.tar.gz`.
    is_archive: bool,
    redirects: bool,
    ends_at_s: i64,
}

pub(crate) async fn create_key(call: Call, body: String) -> Answer<String> {
    if !call.owner.is_admin {
        return Err(Refusal(StatusCode::UNAUTHORIZED, "This key may not create keys!".to_owned()));
    }
    Ok(call.service.keys.create(&document(&body)?)?)
}

pub(crate) async fn open_session(call: Call) -> Answer {
    let (place, id, cookie, now) = (files::file(call.place()?)?, new_id(), new_id(), Instant::now());
    let mut sessions = call.service.sessions.lock();
    sessions.retain(|_, session| now < session.ends_at);
    if sessions.len() >= SESSIONS_MAX {
        return Err(Refusal(StatusCode::SERVICE_UNAVAILABLE, "Too many open sessions!".to_owned()));
    }
    let header = format!("JSESSIONID={cookie}; Path=/dataavenue; HttpOnly");
    sessions.insert(
        id.clone(),
        Session { place, cookie, accepts_redirects: call.accepts_redirects(), ends_at: now + SESSION },
    );
    Ok(([(SET_COOKIE, header)], id).into_response())
}

pub(crate) async fn use_session(
    State(service): State<Arc<Service>>,
    Path(id): Path<String>,
    headers: HeaderMap,
) -> Answer {
    let cookies = header(&headers, "cookie").unwrap_or_default();
    let is_valid = |session: &Session| cookies.contains(&session.cookie) && Instant::now() < session.ends_at;
    let session = service.sessions.lock().extract_if(|known, session| *known == id && is_valid(session)).next();
    let (_, session) = session.ok_or_else(|| not_found(format!("Invalid session id: {id}")))?;
    files::send(&session.place, session.accepts_redirects).await
}

/// Removes an alias that has expired, with its credentials.
fn read(service: &Service, name: &str) -> Option<Alias> {
    let alias: Alias = service.aliases.json(name).ok()??;
    if alias.ends_at_s <= Timestamp::now().as_second() {
        service.aliases.remove(name).ok();
        return None;
    }
    Some(alias)
}

fn alias(service: &Service, id: &str, fits: impl Fn(&Alias) -> bool) -> Answer<Alias> {
    read(service, &hash(id)).filter(fits).ok_or_else(|| not_found(format!("Invalid alias: {id}")))
}

pub(crate) async fn create_alias(call: Call, body: String) -> Answer<Json<Value>> {
    let (service, id, resource) = (&call.service, new_id(), call.resource()?);
    let body = if body.trim().is_empty() { Value::Null } else { document(&body)? };
    let lifetime = field(&body, "lifetime").map_or(Ok(LIFETIME_DEFAULT_S), |text| text.parse());
    let lifetime = lifetime.map_err(|_| bad_request("The lifetime is not a number of seconds!"))?;
    let [is_read, is_archive, redirects] = [("read", true), ("archive", false), ("redirect", true)]
        .map(|(key, default)| flag(&body, key).unwrap_or(default));
    let place = if is_archive { call.place()? } else { files::file(call.place()?)? };
    let host = header(&call.headers, "host").unwrap_or_default();
    let is_behind_tls = header(&call.headers, "x-forwarded-proto").is_some_and(|scheme| scheme == "https");
    let scheme = if is_behind_tls { "https" } else { "http" };
    let mut answer = json!({ "id": id, "url": format!("{scheme}://{host}/dataavenue/aliases/{id}") });
    if is_read
        && redirects
        && !is_archive
        && let Some(url) = place.presign(Duration::from_secs(lifetime.into())).await?
    {
        answer["directURL"] = url.expose().as_str().into();
    }
    service.aliases.names().map_err(io::Error::from)?.iter().for_each(|name| drop(read(service, name)));
    let (owner, ends_at_s) = (call.owner.name.clone(), Timestamp::now().as_second() + i64::from(lifetime));
    let alias = serde_json::to_vec(&Alias { owner, resource, is_read, is_archive, redirects, ends_at_s })
        .map_err(io::Error::from)?;
    service.aliases.put(&hash(&id), alias).map_err(io::Error::from)?;
    Ok(Json(answer))
}

pub(crate) async fn remove_alias(call: Call, Path(id): Path<String>) -> Answer<()> {
    alias(&call.service, &id, |alias| alias.owner == call.owner.name)?;
    Ok(call.service.aliases.remove(&hash(&id)).map_err(io::Error::from)?)
}

pub(crate) async fn read_alias(State(service): State<Arc<Service>>, Path(id): Path<String>) -> Answer {
    let alias = alias(&service, &id, |alias| alias.is_read)?;
    let place = alias.resource.open(&service)?;
    if !alias.is_archive {
        return files::send(&place, alias.redirects).await;
    }
    let (folder, journals, name) =
        (service.temporary_folder()?, service.temporary_folder()?, place.location.name().to_owned());
    let here = service.transfers.connector().open(&format!("{}/", folder.path().display()), &Access::default())?;
    Box::pin(muster_storage::copy(&[place], &here, &CopyOptions::default(), journals.path(), "")).await?.complete()?;
    let pack = move || {
        let mut archive =
            tar::Builder::new(GzEncoder::new(tempfile::tempfile_in(journals.path())?, Compression::fast()));
        archive.append_dir_all(".", folder.path())?;
        let mut file = archive.into_inner()?.finish()?;
        file.rewind().and_then(|()| Ok((file.metadata()?.len(), file)))
    };
    let (size, file) = spawn_blocking(pack).await.map_err(io::Error::other)??;
    let body = Body::from_stream(tokio_util::io::ReaderStream::new(tokio::fs::File::from_std(file)));
    Ok(files::attachment(&format!("{name}.tgz"), size, body))
}

pub(crate) async fn write_alias(
    State(service): State<Arc<Service>>,
    Path(id): Path<String>,
    headers: HeaderMap,
    body: Body,
) -> Answer<()> {
    let (alias, folder) = (alias(&service, &id, |alias| !alias.is_read)?, service.temporary_folder()?);
    let (received, content) = (folder.path().join("body"), folder.path().join("content"));
    files::receive(body, &received).await?;
    let is_form = header(&headers, "content-type").is_some_and(|kind| kind.starts_with("multipart/form-data"));
    let unpack = move || {
        let file = fs_err::File::open(received)?;
        let mut data = if is_form { part_of_form(file)? } else { file.take(u64::MAX) };
        if alias.is_archive {
            extract(data, &content)
        } else {
            io::copy(&mut data, &mut fs_err::File::create(content)?).map(drop)
        }
    };
    spawn_blocking(unpack)
        .await
        .map_err(io::Error::other)?
        .map_err(|error| bad_request(format!("Invalid body: {}", error.kind())))?;
    files::store(&service, folder, "content", &alias.resource).await
}

/// Links are left out: storing them would read files of this machine.
fn extract(archive: impl io::Read, to: &std::path::Path) -> io::Result<()> {
    fs_err::create_dir(to)?;
    for entry in tar::Archive::new(GzDecoder::new(archive)).entries()? {
        let mut entry = entry?;
        if entry.header().entry_type().is_file() {
            entry.unpack_in(to)?;
        }
    }
    Ok(())
}

/// The content of the file in a form, which must be its last part.
fn part_of_form(mut file: fs_err::File) -> io::Result<io::Take<fs_err::File>> {
    let (size, mut head) = (file.metadata()?.len(), Vec::new());
    (&file).take(FORM_MARGIN).read_to_end(&mut head)?;
    let after = |from: usize, mark: &[u8]| {
        head[from..].windows(mark.len()).position(|it| it == mark).map(|at| from + at + mark.len())
    };
    let start = after(0, b"filename=").and_then(|name| after(name, b"\r\n\r\n"));
    let (first_line, start) = after(0, b"\r\n").zip(start).ok_or(io::ErrorKind::InvalidData)?;
    let end = [b"\r\n", &head[..first_line - 2]].concat();
    let (tail_start, mut tail) = (size.saturating_sub(FORM_MARGIN).max(start as u64), Vec::new());
    file.seek(io::SeekFrom::Start(tail_start)).and_then(|_| file.read_to_end(&mut tail))?;
    let end = tail.windows(end.len()).position(|it| it == end).ok_or(io::ErrorKind::InvalidData)?;
    file.seek(io::SeekFrom::Start(start as u64))?;
    Ok(file.take(tail_start + end as u64 - start as u64))
}
