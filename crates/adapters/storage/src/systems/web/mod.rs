//! Web servers, which can only be read, and `WebDAV`.
//!
//! `WebDAV` cannot write parts of a file. They are collected on this machine, sent in one request, and renamed on the server.

mod listing;

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use base64::Engine as _;
use bytes::Bytes;
use muster_aws::Xml;
use muster_http_api::{HttpClient, Request, StatusCode, Streamed};
use tokio::io::AsyncWriteExt as _;
use tokio_util::io::ReaderStream;

use super::Spool;
use super::rest::{self, DOCUMENT_BYTES_MAX, header};
use crate::error::found;
use crate::location::{Server, parent};
use crate::system::{Part, Source, System, Upload};
use crate::{Access, Entry, ErrorKind, Kind, Location, Result, StorageError};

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
    authorization: Option<String>,
    spool: Spool,
}

type Headers<'a> = &'a [(&'static str, String)];

pub(crate) fn read_only() -> StorageError {
    StorageError::new(ErrorKind::Invalid, "web servers can only be read").hint("for WebDAV, write dav:// or davs://")
}

impl Web {
    pub(super) fn new(location: &Location, access: &Access, folder: &Path) -> Result<Self> {
        let Server::Web { origin, query, is_dav } = location.server.clone() else { unreachable!("it is a web server") };
        let host = Request::new(muster_http_api::Method::GET, &origin)?.url.host().unwrap_or_default().to_owned();
        let authorization = access.login_for(&host).map(|login| {
            format!(
                "Basic {}",
                base64::prelude::BASE64_STANDARD.encode(format!("{}:{}", login.user, login.password.expose()))
            )
        });
        let written = location.text.splitn(4, '/').nth(3).unwrap_or_default().replace(' ', "%20");
        let signed = query.map(|query| (location.path.clone(), format!("{written}?{query}")));
        Ok(Self {
            client: access.http_client()?,
            origin,
            signed,
            is_dav,
            authorization,
            spool: Spool(folder.to_owned()),
        })
    }

    fn url(&self, path: &str) -> String {
        let signed = self.signed.as_ref().filter(|(signed, _)| signed == path);
        format!("{}/{}", self.origin, signed.map_or_else(|| rest::encode_path(path), |(_, rest)| rest.clone()))
    }

    fn request(&self, method: &str, url: &str, headers: Headers<'_>, body: Bytes) -> Result<Request> {
        if !self.is_dav && method != "GET" {
            return Err(read_only());
        }
        let is_own = url.strip_prefix(&self.origin).is_some_and(|path| path.starts_with('/'));
        let login = self.authorization.clone().filter(|_| is_own).map(|value| ("authorization", value));
        rest::request(method, url, &headers.iter().cloned().chain(login).collect::<Vec<_>>(), body)
    }

    /// Follows redirects. Returns the last response, whatever its status, and its URL.
    async fn follow(&self, method: &str, path: &str, headers: Headers<'_>, body: Bytes) -> Result<(Streamed, String)> {
        let mut url = self.url(path);
        for _ in 0..REDIRECTS_MAX {
            let response = self.client.open(self.request(method, &url, headers, body.clone())?).await?;
            let Some(next) = header(&response.headers, "location").filter(|_| response.status.is_redirection()) else {
                return Ok((response, url));
            };
            let origin = url.splitn(4, '/').take(3).collect::<Vec<_>>().join("/");
            url = match next {
                _ if next.starts_with("http://") && url.starts_with("https://") => {
                    return Err(StorageError::new(ErrorKind::Failed, "the server redirects from HTTPS to HTTP"));
                }
                _ if crate::is_url(next) => next.to_owned(),
                _ if next.starts_with("//") => format!("{}{next}", origin.split('/').next().unwrap_or_default()),
                _ if next.starts_with('/') => format!("{origin}{next}"),
                _ => format!("{}/{next}", parent(url.split('?').next().unwrap_or_default())),
            };
        }
        Err(StorageError::new(ErrorKind::Failed, "the server redirects too often"))
    }

    async fn call(&self, method: &str, path: &str, headers: Headers<'_>) -> Result<Streamed> {
        successful(self.follow(method, path, headers, Bytes::new()).await?.0).await
    }

    /// For requests whose answer says nothing more than its status.
    async fn order(&self, method: &str, path: &str, headers: Headers<'_>) -> Result<()> {
        Ok(self.call(method, path, headers).await?.collect(DOCUMENT_BYTES_MAX).await.map(drop)?)
    }

    async fn describe(&self, path: &str, depth: &str) -> Result<Vec<Entry>> {
        let response = self.call("PROPFIND", path, &[("depth", depth.to_owned())]).await?;
        let answer = Xml::parse(&response.collect(DOCUMENT_BYTES_MAX).await?.text());
        let answer =
            answer.ok_or_else(|| StorageError::new(ErrorKind::Failed, "the server's answer is not one of WebDAV"))?;
        Ok(listing::described(&answer))
    }

    /// Asks for the first byte. Signed URLs often do not allow HEAD.
    async fn probe(&self, path: &str) -> Result<(Entry, Option<Streamed>)> {
        let (response, url) = self.follow("GET", path, &[rest::range_header(&(0..1))], Bytes::new()).await?;
        if response.status == StatusCode::RANGE_NOT_SATISFIABLE {
            return Ok((Entry::default(), None));
        }
        let response = successful(response).await?;
        let is_page = header(&response.headers, "content-type").is_some_and(|kind| kind.starts_with("text/html"));
        let entry = if is_page && url.ends_with('/') { Entry::folder("") } else { rest::entry(&response.headers) };
        if response.status == StatusCode::PARTIAL_CONTENT {
            response.collect(1).await?;
            return Ok((entry, None));
        }
        Ok((entry, Some(response)))
    }

    fn put_headers(source: &Entry) -> Vec<(&'static str, String)> {
        source.modified.map(|time| ("x-oc-mtime", time.as_second().to_string())).into_iter().collect()
    }

    /// Renames an uploaded file. Servers compute no checksums, so without TLS it is read back first.
    async fn publish(&self, upload: &Upload, parts: &[Part]) -> Result<()> {
        let (partial, size) = (upload.partial_path(), parts.iter().map(Part::size).sum::<u64>());
        let mut is_intact = self.stat(&partial).await?.size == size;
        if is_intact && self.origin.starts_with("http://") {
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
    async fn stat(&self, path: &str) -> Result<Entry> {
        if self.is_dav {
            return self.describe(path, "0").await?.pop().ok_or_else(StorageError::not_found);
        }
        // Not every server redirects to the name with a slash.
        match found(self.probe(path).await)? {
            Some((entry, _)) => Ok(entry),
            None => Ok(self.probe(&format!("{path}/")).await?.0),
        }
    }

    async fn list(&self, folder: &str, _: bool) -> Result<Vec<Entry>> {
        let path = if folder.is_empty() { String::new() } else { format!("{folder}/") };
        if self.is_dav {
            return Ok(listing::children(self.describe(&path, "1").await?, folder));
        }
        let page = self.call("GET", &path, &[]).await?.collect(DOCUMENT_BYTES_MAX).await?;
        Ok(listing::linked(&page.text(), folder))
    }

    async fn open(&self, path: &str, entry: &Entry) -> Result<Source> {
        if self.is_dav && entry.size <= SMALL_BYTES_MAX {
            return Ok(Source { entry: entry.clone(), download: None });
        }
        let (entry, response) = self.probe(path).await?;
        let Some(mut response) = response else { return Ok(Source { entry, download: None }) };
        muster_stdx::create_private_dir(&self.spool.0)?;
        let (mut file, mut size) = (tokio::fs::File::from_std(tempfile::tempfile_in(&self.spool.0)?), 0);
        while let Some(piece) = response.next().await? {
            file.write_all(&piece).await?;
            size += piece.len() as u64;
        }
        file.flush().await?;
        Ok(Source { entry: Entry { size, ..entry }, download: Some(Arc::new(file.into_std().await)) })
    }

    async fn read(&self, path: &str, entry: &Entry, range: Range<u64>) -> Result<Bytes> {
        rest::range_body(self.call("GET", path, &[rest::range_header(&range)]).await?, entry, &range).await
    }

    async fn put(&self, upload: &Upload, source: &Entry, data: Bytes) -> Result<()> {
        let part = Part::whole(&data);
        let (response, _) = self.follow("PUT", &upload.partial_path(), &Self::put_headers(source), data).await?;
        successful(response).await?.collect(DOCUMENT_BYTES_MAX).await?;
        self.publish(upload, &[part]).await
    }

    fn spool(&self) -> &Spool {
        &self.spool
    }

    async fn finish(&self, upload: &Upload, source: &Entry, parts: &[Part]) -> Result<()> {
        let file = self.spool.open(upload).await?;
        let mut request =
            self.request("PUT", &self.url(&upload.partial_path()), &Self::put_headers(source), Bytes::new())?;
        request.headers.insert("content-length", source.size.into());
        request.timeout = Some(rest::time_for(source.size));
        successful(self.client.upload(request, ReaderStream::with_capacity(file, 1 << 20)).await?).await?;
        self.publish(upload, parts).await?;
        self.spool.remove(upload).await
    }

    async fn abort(&self, upload: &Upload) -> Result<()> {
        self.spool.remove(upload).await?;
        found(self.remove(&upload.partial_path(), Kind::File).await).map(drop)
    }

    async fn copy(&self, from: &str, _: &Entry, to: &Upload) -> Result<bool> {
        self.order("COPY", from, &self.destination(&to.partial_path())).await?;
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
                self.order("MKCOL", &format!("{path}/"), &[]).await
            }
        }
    }

    /// The server would remove a folder with its content.
    async fn remove(&self, path: &str, kind: Kind) -> Result<()> {
        if kind != Kind::Folder {
            return self.order("DELETE", path, &[]).await;
        }
        if !self.list(path, false).await?.is_empty() {
            return Err(StorageError::new(ErrorKind::Failed, "the folder is not empty"));
        }
        self.order("DELETE", &format!("{path}/"), &[]).await
    }
}
