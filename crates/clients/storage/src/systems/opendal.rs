//! Object stores of `OpenDAL`, each behind a feature of this crate.
//!
//! `OpenDAL` cannot resume an upload. Parts are collected on this machine, and sent when all are there; the store shows an
//! object only when it is complete.

use std::ops::Range;
use std::path::Path;

use async_trait::async_trait;
use bytes::Bytes;
use muster_http_api::{HttpClient, HttpError, Request};
use muster_types::OneLine;
use opendal::{Buffer, HttpBody, HttpTransport, HttpTransporter, Metadata, Operator};
use tokio::io::AsyncReadExt as _;

use super::Spool;
use super::rest;
use crate::error::found;
use crate::plan::Layout;
use crate::system::{Features, Part, Sink, Source, System, Upload};
use crate::{Access, Entry, ErrorKind, Kind, Result, StorageError};

const MTIME: &str = "mtime";
const CHUNK_BYTES_MIN: u64 = 8 << 20;
/// The limit of Google Cloud Storage; Azure allows 50,000.
const CHUNKS_MAX: u64 = 10_000;
const CHUNKS_AT_ONCE: usize = 4;

pub(super) struct OpenDal {
    operator: Operator,
    /// Of the variables with its settings.
    prefix: String,
    spool: Spool,
}

/// Gives `OpenDAL` the certificates and proxies of the other systems.
struct Transport(HttpClient);

impl HttpTransport for Transport {
    async fn fetch(&self, request: http::Request<Buffer>) -> opendal::Result<http::Response<HttpBody>> {
        let failed = |error: HttpError| {
            opendal::Error::new(opendal::ErrorKind::Unexpected, muster_stdx::chain(&error))
                .with_temporary(error.is_temporary())
        };
        let (head, body) = request.into_parts();
        let timeout = Some(rest::time_for(body.len() as u64));
        let request =
            Request { method: head.method, url: head.uri, headers: head.headers, body: body.to_bytes(), timeout };
        let url = request.url.clone();
        let answer = self.0.open(request).await.map_err(failed)?;
        let answer = answer.collect(rest::DOCUMENT_BYTES_MAX).await.map_err(failed)?;
        let body = futures_util::stream::iter([Ok(Buffer::from(answer.body))]);
        let mut response = http::Response::new(HttpBody::new(body, None));
        (*response.status_mut(), *response.headers_mut()) = (answer.status, answer.headers);
        response.extensions_mut().insert(url);
        Ok(response)
    }
}

/// The path in the bucket.
fn key(path: &str) -> &str {
    rest::split(path).1
}

fn folder_key(path: &str) -> String {
    format!("{}/", key(path))
}

fn entry(name: &str, metadata: &Metadata) -> Entry {
    if metadata.is_dir() {
        return Entry::folder(name.trim_end_matches('/'));
    }
    Entry {
        name: name.to_owned(),
        size: Some(metadata.content_length()),
        headers: metadata.content_type().map(|kind| ("content-type".to_owned(), kind.to_owned())).into_iter().collect(),
        modified: metadata.last_modified().map(opendal::raw::Timestamp::into_inner),
        version: metadata.etag().map(rest::tag),
        recorded: metadata.user_metadata().and_then(|own| rest::parse_mtime(own.get(MTIME)?)),
        ..Entry::default()
    }
}

impl OpenDal {
    /// The settings of a service are variables, such as `OPENDAL_AZBLOB_ACCOUNT_KEY` for `account_key`.
    pub(super) fn new(service: &str, path: &str, access: &Access, folder: &Path) -> Result<Self> {
        let prefix = format!("OPENDAL_{}_", service.to_ascii_uppercase());
        let setting = |(name, value): (String, String)| Some((name.strip_prefix(&prefix)?.to_ascii_lowercase(), value));
        let settings: Vec<(String, String)> = access.exposed().into_iter().filter_map(setting).collect();
        opendal::init_default_registry();
        let operator = Operator::from_uri((format!("{service}://{}", rest::split(path).0).as_str(), settings))
            .map_err(|error| translate(&error, &prefix))?;
        let context =
            operator.base_context().with_http_transport(HttpTransporter::new(Transport(access.http_client()?)));
        Ok(Self { operator: operator.with_context(context), prefix, spool: Spool(folder.to_owned()) })
    }

    fn checked<T>(&self, result: opendal::Result<T>) -> Result<T> {
        result.map_err(|error| translate(&error, &self.prefix))
    }

    /// `OpenDAL` removes spaces around a path, which would then name another object.
    fn exact(path: &str) -> Result<&str> {
        let key = key(path);
        if key.trim() == key {
            return Ok(key);
        }
        Err(StorageError::new(ErrorKind::Invalid, "its name begins or ends with a space").hint("rename it"))
    }

    async fn writer(&self, upload: &Upload, source: &Entry) -> Result<opendal::Writer> {
        let chunk = CHUNK_BYTES_MIN.max(source.size.unwrap_or(0).div_ceil(CHUNKS_MAX).next_multiple_of(1 << 20));
        let writer = self.operator.writer_with(Self::exact(&upload.path)?).concurrent(CHUNKS_AT_ONCE);
        let writer = writer.chunk(usize::try_from(chunk).map_err(std::io::Error::other)?);
        let writer = writer.content_type(&rest::content_type(&upload.path, source));
        self.checked(writer.user_metadata(rest::mtime_text(source).map(|time| (MTIME.to_owned(), time))).await)
    }

    async fn send(&self, writer: &mut opendal::Writer, upload: &Upload) -> Result<()> {
        let mut file = self.spool.open(upload).await?;
        loop {
            let mut data = Vec::new();
            if (&mut file).take(CHUNK_BYTES_MIN).read_to_end(&mut data).await? == 0 {
                return self.checked(writer.close().await).map(drop);
            }
            self.checked(writer.write(data).await)?;
        }
    }
}

fn translate(error: &opendal::Error, prefix: &str) -> StorageError {
    let settings = format!("check the variables {prefix}*");
    let (kind, hint) = match error.kind() {
        opendal::ErrorKind::NotFound => return StorageError::not_found(),
        opendal::ErrorKind::ConditionNotMatch | opendal::ErrorKind::RangeNotSatisfied => {
            return StorageError::changed();
        }
        opendal::ErrorKind::PermissionDenied => (ErrorKind::Denied, settings.as_str()),
        opendal::ErrorKind::ConfigInvalid => (ErrorKind::Invalid, settings.as_str()),
        _ if error.is_temporary() => (ErrorKind::Temporary, settings.as_str()),
        _ => (ErrorKind::Failed, ""),
    };
    // The whole error contains the URL of the request, which may contain a token.
    let message = if error.message().is_empty() { error.kind().into_static() } else { error.message() };
    let translated = StorageError::new(kind, format!("{:.300}", OneLine(message).to_string())).hint(hint);
    if error.kind() == opendal::ErrorKind::RateLimited { translated.busy() } else { translated }
}

#[async_trait]
impl System for OpenDal {
    fn features(&self) -> Features {
        Features::of(Layout::Objects)
    }

    async fn stat(&self, path: &str) -> Result<Entry> {
        if !key(path).is_empty()
            && let Some(metadata) = found(self.checked(self.operator.stat(Self::exact(path)?).await))?
        {
            return Ok(entry("", &metadata));
        }
        self.stat_folder(path).await
    }

    async fn stat_folder(&self, path: &str) -> Result<Entry> {
        let mut lister = self.checked(self.operator.lister_with(&folder_key(path)).limit(1).await)?;
        let first = self.checked(futures_util::TryStreamExt::try_next(&mut lister).await)?;
        if first.is_some() || key(path).is_empty() { Ok(Entry::folder("")) } else { Err(StorageError::not_found()) }
    }

    async fn list(&self, folder: &str, is_recursive: bool, sink: Sink<'_>) -> Result<()> {
        let prefix = folder_key(folder);
        let listed = self.checked(self.operator.list_with(&prefix).recursive(is_recursive).await)?;
        let below = |listed: &opendal::Entry| {
            let name = listed.path().strip_prefix(prefix.trim_start_matches('/'))?;
            (!["", "/"].contains(&name)).then(|| entry(name, listed.metadata()))
        };
        listed.iter().filter_map(below).try_for_each(sink)
    }

    async fn open(&self, path: &str, _: &Entry) -> Result<Source> {
        Source::remote(self.stat(path).await?)
    }

    async fn read(&self, path: &str, entry: &Entry, range: Range<u64>) -> Result<Bytes> {
        let mut read = self.operator.read_with(Self::exact(path)?).range(range);
        if let Some(version) = entry.version.as_ref().filter(|_| self.operator.info().capability().read_with_if_match) {
            read = read.if_match(&format!("\"{version}\""));
        }
        Ok(self.checked(read.await)?.to_bytes())
    }

    async fn put(&self, upload: &Upload, source: &Entry, data: Bytes) -> Result<()> {
        let mut writer = self.writer(upload, source).await?;
        self.checked(writer.write(data).await)?;
        self.checked(writer.close().await).map(drop)
    }

    fn spool(&self) -> &Spool {
        &self.spool
    }

    async fn finish(&self, upload: &Upload, source: &Entry, _: &[Part]) -> Result<()> {
        let mut writer = self.writer(upload, source).await?;
        if let Err(error) = self.send(&mut writer, upload).await {
            writer.abort().await.ok();
            return Err(error);
        }
        self.abort(upload).await
    }

    async fn abort(&self, upload: &Upload) -> Result<()> {
        self.spool.remove(upload).await
    }

    async fn make_folder(&self, path: &str) -> Result<()> {
        if !key(path).is_empty() {
            return self.checked(self.operator.create_dir(&folder_key(path)).await);
        }
        found(self.stat(path).await)?.map(drop).ok_or_else(no_buckets)
    }

    async fn remove(&self, path: &str, kind: Kind) -> Result<()> {
        match kind {
            _ if key(path).is_empty() => Err(no_buckets()),
            Kind::Folder => self.checked(self.operator.delete(&folder_key(path)).await),
            _ => self.checked(self.operator.delete(Self::exact(path)?).await),
        }
    }
}

fn no_buckets() -> StorageError {
    StorageError::new(ErrorKind::Invalid, "buckets of this system cannot be created or removed")
        .hint("use the tools of its provider")
}
