//! Web servers, which can only be read, and `WebDAV`.
//!
//! `WebDAV` cannot write parts of a file. They are collected on this machine, sent in one request, and renamed on the server.

mod listing;
mod login;

use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use muster_aws::Xml;
use muster_http_api::{HttpClient, Request, StatusCode, Streamed, redirect_target};
use tokio::io::AsyncWriteExt as _;
use tokio_util::io::ReaderStream;

use super::Spool;
use super::rest::{self, DOCUMENT_BYTES_MAX, header};
use crate::error::found;
use crate::location::{Server, parent};
use crate::plan::Layout;
use crate::system::{Content, Features, Part, Sink, Source, System, Times, Upload, size_of};
use crate::{Access, Connector, Entry, ErrorKind, Kind, Location, Progress, Result, StorageError};
use login::Authenticator;

const REDIRECTS_MAX: usize = 10;
/// A smaller file is read with one request, so it does not matter whether the server sends parts.
const SMALL_BYTES_MAX: u64 = 4 << 20;
const CREDENTIALS: &str = "write `machine HOST login USER password PASSWORD` into ~/.netrc, or correct it there";

pub(super) struct Web {
    client: HttpClient,
    origin: String,
    /// The path that the user has named, and the rest of its URL as it was written: signatures depend on the spelling.
    signed: Option<(String, String)>,
    is_dav: bool,
    authenticator: Option<Authenticator>,
    spool: Spool,
    progress: Arc<Progress>,
}

type Headers<'a> = &'a [(&'static str, String)];

enum Body<'a> {
    Memory(Bytes),
    /// With its size.
    Spooled(&'a Upload, u64),
}

const NO_BODY: Body<'static> = Body::Memory(Bytes::new());

fn last_name(url: &str) -> String {
    listing::path_of(url.split('?').next().unwrap_or_default()).rsplit('/').next().unwrap_or_default().to_owned()
}

fn redirected_away() -> StorageError {
    StorageError::new(ErrorKind::Denied, "the server redirects to another page, probably for a log-in")
        .hint(CREDENTIALS)
}

pub(crate) fn read_only() -> StorageError {
    StorageError::new(ErrorKind::Invalid, "web servers can only be read").hint("for WebDAV, write dav:// or davs://")
}

impl Web {
    pub(super) fn new(location: &Location, access: &Access, connector: &Connector) -> Result<Self> {
        let Server::Web { origin, query, is_dav } = location.server.clone() else { unreachable!("it is a web server") };
        let host = Request::new(muster_http_api::Method::GET, &origin)?.url.host().unwrap_or_default().to_owned();
        let authenticator = access.login_for(&host)?.map(Authenticator::new);
        let written = location.text.splitn(4, '/').nth(3).unwrap_or_default().replace(' ', "%20");
        let signed = query.map(|query| (location.path.clone(), format!("{written}?{query}")));
        Ok(Self {
            client: access.http_client()?,
            origin,
            signed,
            is_dav,
            authenticator,
            spool: Spool(connector.folder.clone()),
            progress: Arc::clone(&connector.progress),
        })
    }

    fn url(&self, path: &str) -> String {
        let signed = self.signed.as_ref().filter(|(signed, _)| signed == path);
        format!("{}/{}", self.origin, signed.map_or_else(|| rest::encode_path(path), |(_, rest)| rest.clone()))
    }

    /// Credentials go only to the server that the user has named.
    async fn send(&self, method: &str, url: &str, headers: Headers<'_>, body: &Body<'_>) -> Result<Streamed> {
        if !self.is_dav && method != "GET" {
            return Err(read_only());
        }
        let own = self.authenticator.as_ref().zip(url.strip_prefix(&self.origin).filter(|path| path.starts_with('/')));
        let mut may_repeat = true;
        loop {
            let login = own.map(|(authenticator, path)| ("authorization", authenticator.header(method, path)));
            let headers: Vec<_> = headers.iter().cloned().chain(login).collect();
            let response = match body {
                Body::Memory(data) => self.client.open(rest::request(method, url, &headers, data.clone())?).await?,
                Body::Spooled(upload, size) => {
                    let mut request = rest::request(method, url, &headers, Bytes::new())?;
                    request.headers.insert("content-length", (*size).into());
                    request.timeout = Some(rest::time_for(*size));
                    self.client
                        .upload(request, ReaderStream::with_capacity(self.spool.open(upload).await?, 1 << 20))
                        .await?
                }
            };
            let is_challenge =
                response.status == StatusCode::UNAUTHORIZED && own.is_some_and(|it| it.0.learn(&response.headers));
            if !(is_challenge && std::mem::take(&mut may_repeat)) {
                return Ok(response);
            }
        }
    }

    /// Follows redirects. Returns the last response, whatever its status, and its URL.
    async fn follow(
        &self,
        method: &str,
        path: &str,
        headers: Headers<'_>,
        body: Body<'_>,
    ) -> Result<(Streamed, String)> {
        let mut url = self.url(path);
        for _ in 0..REDIRECTS_MAX {
            let response = self.send(method, &url, headers, &body).await?;
            let Some(next) = header(&response.headers, "location").filter(|_| response.status.is_redirection()) else {
                return Ok((response, url));
            };
            // Only these two codes ask for the same request at any other URL.
            if method != "GET" && ![307, 308].contains(&response.status.as_u16()) && last_name(next) != last_name(&url)
            {
                return Err(redirected_away());
            }
            if next.starts_with("http://") && url.starts_with("https://") {
                return Err(StorageError::new(ErrorKind::Failed, "the server redirects from HTTPS to HTTP"));
            }
            let Some(target) = redirect_target(&url, next) else { return Ok((response, url)) };
            url = target;
        }
        Err(StorageError::new(ErrorKind::Failed, "the server redirects too often"))
    }

    async fn call(&self, method: &str, path: &str, headers: Headers<'_>) -> Result<Streamed> {
        successful(self.follow(method, path, headers, NO_BODY).await?.0).await
    }

    /// For requests that change something. The status 207 lists what has failed (RFC 4918, 9.6.1).
    async fn order(&self, method: &str, path: &str, headers: Headers<'_>) -> Result<()> {
        let response = self.call(method, path, headers).await?.collect(DOCUMENT_BYTES_MAX).await?;
        if response.status != StatusCode::MULTI_STATUS {
            return Ok(());
        }
        let answer = Xml::parse(&response.text()).unwrap_or_default();
        let statuses = answer.items("").iter().filter_map(|part| Some(part.find("status")?.text("")));
        match statuses.max_by_key(|status| !status.contains(" 20")) {
            Some(status) if status.contains(" 20") => Ok(()),
            status => Err(rest::failure(&response, status.unwrap_or_default(), "")),
        }
    }

    async fn propfind(&self, path: &str, depth: &str) -> Result<String> {
        let response = self.call("PROPFIND", path, &[("depth", depth.to_owned())]).await?;
        Ok(response.collect(DOCUMENT_BYTES_MAX).await?.text())
    }

    /// Asks for the first byte. Signed URLs often do not allow HEAD.
    async fn probe(&self, path: &str) -> Result<(Entry, Option<Streamed>)> {
        let (response, url) = self.follow("GET", path, &[rest::range_header(&(0..1))], NO_BODY).await?;
        if response.status == StatusCode::RANGE_NOT_SATISFIABLE {
            return Ok((Entry { size: Some(0), ..Entry::default() }, None));
        }
        let response = successful(response).await?;
        let is_page = header(&response.headers, "content-type").is_some_and(|kind| kind.starts_with("text/html"));
        let entry = if is_page && url.ends_with('/') { Entry::folder("") } else { rest::entry(&response.headers) };
        if is_page && !entry.is_folder() && last_name(&url) != last_name(&self.url(path)) {
            let page = self.call("GET", path, &[]).await?.collect(DOCUMENT_BYTES_MAX).await?;
            let is_other_type = mime_guess::from_path(path).first_raw().is_some_and(|kind| kind != "text/html");
            if is_other_type || listing::asks_for_password(&page.text()) {
                return Err(redirected_away());
            }
        }
        if response.headers.contains_key("content-range") {
            response.collect(1).await.ok();
            return Ok((entry, None));
        }
        Ok((entry, Some(response)))
    }

    /// Uploads a file, and renames it. Servers compute no checksums, so without TLS or a stored size it is read back first.
    async fn publish(&self, upload: &Upload, source: &Entry, parts: &[Part], body: Body<'_>) -> Result<()> {
        let (partial, mut headers) =
            (upload.partial_path(), vec![("content-type", rest::content_type(&upload.path, source))]);
        headers.extend(source.time().map(|time| ("x-oc-mtime", time.as_second().to_string())));
        successful(self.follow("PUT", &partial, &headers, body).await?.0).await?.collect(DOCUMENT_BYTES_MAX).await?;
        let stored = self.stat(&partial).await?.size;
        let mut is_intact = stored.is_none_or(|size| size == size_of(parts));
        if is_intact && (stored.is_none() || self.origin.starts_with("http://")) {
            let (mut response, mut actual) = (self.call("GET", &partial, &[]).await?, crc32fast::Hasher::new());
            while let Some(piece) = response.next().await? {
                actual.update(&piece);
            }
            is_intact = actual.finalize() == crate::system::crc32_of(parts);
        }
        if is_intact { self.rename(&partial, &upload.path).await.map(drop) } else { Err(StorageError::damaged()) }
    }

    fn destination(&self, path: &str) -> [(&'static str, String); 2] {
        [("destination", self.url(path)), ("overwrite", "T".to_owned())]
    }
}

async fn successful(response: Streamed) -> Result<Streamed> {
    match response.status {
        status if status.is_success() => Ok(response),
        StatusCode::CONFLICT => Err(StorageError::new(ErrorKind::NotFound, "its folder does not exist")),
        _ => Err(rest::failure(&response.collect(DOCUMENT_BYTES_MAX).await?, "", CREDENTIALS)),
    }
}

#[async_trait]
impl System for Web {
    fn features(&self) -> Features {
        Features { times: Times::Unreliable, ..Features::of(Layout::Folders) }
    }

    async fn stat(&self, path: &str) -> Result<Entry> {
        if self.is_dav {
            return listing::single(&self.propfind(path, "0").await?);
        }
        // Not every server redirects to the name with a slash.
        match found(self.probe(path).await)? {
            Some((entry, _)) => Ok(entry),
            None => Ok(self.probe(&format!("{path}/")).await?.0),
        }
    }

    async fn list(&self, folder: &str, _: bool, sink: Sink<'_>) -> Result<()> {
        let path = if folder.is_empty() { String::new() } else { format!("{folder}/") };
        if self.is_dav {
            let entries = listing::described(&self.propfind(&path, "1").await?)?;
            return listing::children(entries, folder)?.into_iter().try_for_each(sink);
        }
        let (response, url) = self.follow("GET", &path, &[], NO_BODY).await?;
        let page = successful(response).await?.collect(DOCUMENT_BYTES_MAX).await?;
        listing::linked(&page.text(), &url, folder)?.into_iter().try_for_each(sink)
    }

    async fn open(&self, path: &str, entry: &Entry) -> Result<Source> {
        if self.is_dav && entry.size.is_some_and(|size| size <= SMALL_BYTES_MAX) {
            return Source::remote(entry.clone());
        }
        let (entry, mut response) = match self.probe(path).await? {
            (entry, _) if entry.is_folder() => return Err(StorageError::new(ErrorKind::Failed, "it is a folder")),
            (entry, Some(response)) => (entry, response),
            (entry, None) if entry.size.is_some() => return Source::remote(entry),
            (entry, None) => (entry, self.call("GET", path, &[]).await?),
        };
        let (mut file, mut size) = (tokio::fs::File::from_std(self.spool.temporary_file()?), 0);
        let mut arriving = self.progress.arriving();
        while let Some(piece) = response.next().await? {
            file.write_all(&piece).await?;
            arriving.add(piece.len() as u64);
            size += piece.len() as u64;
        }
        file.flush().await?;
        Ok(Source::new(entry, size, Content::File(Arc::new(file.into_std().await))))
    }

    async fn read(&self, path: &str, entry: &Entry, range: Range<u64>) -> Result<Bytes> {
        rest::range_body(self.call("GET", path, &[rest::range_header(&range)]).await?, entry, &range).await
    }

    async fn put(&self, upload: &Upload, source: &Entry, data: Bytes) -> Result<()> {
        self.publish(upload, source, &[Part::whole(&data)], Body::Memory(data)).await
    }

    fn spool(&self) -> &Spool {
        &self.spool
    }

    async fn finish(&self, upload: &Upload, source: &Entry, parts: &[Part]) -> Result<()> {
        self.publish(upload, source, parts, Body::Spooled(upload, size_of(parts))).await?;
        self.spool.remove(upload).await
    }

    async fn abort(&self, upload: &Upload) -> Result<()> {
        self.spool.remove(upload).await?;
        found(self.remove(&upload.partial_path(), Kind::File).await).map(drop)
    }

    async fn copy(&self, from: &str, source: &Entry, to: &Upload) -> Result<bool> {
        self.order("COPY", from, &self.destination(&to.partial_path())).await?;
        if self.stat(&to.partial_path()).await?.size != source.size {
            return Err(StorageError::changed());
        }
        self.rename(&to.partial_path(), &to.path).await
    }

    async fn rename(&self, from: &str, to: &str) -> Result<bool> {
        self.order("MOVE", from, &self.destination(to)).await.map(|()| true)
    }

    async fn make_folder(&self, path: &str) -> Result<()> {
        match found(self.stat(path).await)? {
            Some(entry) if entry.is_folder() => Ok(()),
            Some(_) => Err(StorageError::new(ErrorKind::Exists, "it is a file, not a folder")),
            None if path.is_empty() => Err(StorageError::not_found()),
            None => {
                self.make_folder(parent(path)).await?;
                match self.order("MKCOL", &format!("{path}/"), &[]).await {
                    // Another copy has created it meanwhile.
                    Err(_) if self.stat(path).await.is_ok_and(|entry| entry.is_folder()) => Ok(()),
                    result => result,
                }
            }
        }
    }

    /// The server would remove a folder with its content.
    async fn remove(&self, path: &str, kind: Kind) -> Result<()> {
        if kind != Kind::Folder {
            return self.order("DELETE", path, &[]).await;
        }
        if !super::entries(self, path, false).await?.is_empty() {
            return Err(StorageError::new(ErrorKind::Failed, "the folder is not empty"));
        }
        self.order("DELETE", &format!("{path}/"), &[]).await
    }
}
