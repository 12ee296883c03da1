//! Swift, the object storage of `OpenStack`. Large files are static large objects, with their parts in `CONTAINER_segments`.

use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes;
use muster_http_api::{HeaderValue, Response, StatusCode, Streamed};
use muster_stdx::percent_encode;
use serde::Deserialize;
use serde_json::json;
use tokio::sync::Mutex;

use super::rest::{self, DOCUMENT_BYTES_MAX, header, split};
use crate::error::found;
use crate::system::{Features, Part, Source, System, Upload};
use crate::{Access, Entry, ErrorKind, Keystone, Kind, Result, StorageError, SwiftSession};

const MTIME: &str = "x-object-meta-mtime";
const OBJECT_BYTES_MAX: u64 = 5 << 30;
const CREDENTIALS: &str = "check clouds.yaml, or the variables OS_* or ST_*, and the roles of the user";

pub(super) struct Swift {
    cloud: Option<String>,
    access: Access,
    keystone: Keystone,
    session: Mutex<Option<SwiftSession>>,
}

/// An entry of a listing, or of the manifest of a large object.
#[derive(Deserialize)]
struct Listed {
    #[serde(alias = "subdir")]
    name: String,
    #[serde(default)]
    bytes: u64,
    hash: Option<String>,
    slo_etag: Option<String>,
    last_modified: Option<String>,
}

type Headers<'a> = &'a [(&'static str, String)];

fn segments_of(upload: &Upload) -> String {
    format!("{}_segments/{}", split(&upload.path).0, upload.token)
}

fn mtime(source: &Entry) -> Vec<(&'static str, String)> {
    rest::mtime_text(source).map(|time| (MTIME, time)).into_iter().collect()
}

impl Swift {
    pub(super) fn new(cloud: Option<String>, access: &Access, keystone: Keystone) -> Self {
        Self { cloud, access: access.clone(), keystone, session: Mutex::default() }
    }

    async fn log_in(&self) -> Result<SwiftSession> {
        let get = |name| self.access.get(name).filter(|_| self.cloud.is_none());
        let client = self.access.http_client()?;
        let session = |url: &str, token: &str| {
            let token =
                HeaderValue::from_str(token).map_err(|_| StorageError::new(ErrorKind::Denied, "invalid token"))?;
            Ok(SwiftSession { client: client.clone(), url: url.trim_end_matches('/').to_owned(), token })
        };
        if let Some((url, token)) = get("OS_STORAGE_URL").zip(get("OS_AUTH_TOKEN")) {
            return session(url, token);
        }
        let Some(url) = get("ST_AUTH") else { return (self.keystone)(&self.access, self.cloud.clone()).await };
        let login = [("x-auth-user", "ST_USER"), ("x-auth-key", "ST_KEY")];
        let login = login.map(|(header, variable)| (header, get(variable).unwrap_or_default().to_owned()));
        let response = client.send(rest::request("GET", url, &login, Bytes::new())?).await?;
        match header(&response.headers, "x-storage-url").zip(header(&response.headers, "x-auth-token")) {
            Some((url, token)) => session(url, token),
            None => Err(rest::failure(&response, "", CREDENTIALS)),
        }
    }

    /// `refused` is a token that has expired.
    async fn session(&self, refused: Option<&HeaderValue>) -> Result<SwiftSession> {
        let mut current = self.session.lock().await;
        if let Some(session) = current.as_ref().filter(|session| Some(&session.token) != refused) {
            return Ok(session.clone());
        }
        Ok(current.insert(self.log_in().await?).clone())
    }

    /// Returns a successful response.
    async fn call(&self, method: &str, path: &str, query: &str, headers: Headers<'_>, body: Bytes) -> Result<Streamed> {
        let mut refused = None;
        loop {
            let session = self.session(refused.as_ref()).await?;
            let url = format!("{}/{}{query}", session.url, rest::encode_path(path));
            let mut request = rest::request(method, &url, headers, body.clone())?;
            request.headers.insert("x-auth-token", session.token.clone());
            let response = session.client.open(request).await?;
            if response.status.is_success() {
                return Ok(response);
            }
            let response = response.collect(DOCUMENT_BYTES_MAX).await?;
            return Err(match response.status {
                StatusCode::UNAUTHORIZED if refused.replace(session.token).is_none() => continue,
                StatusCode::UNPROCESSABLE_ENTITY => StorageError::damaged(),
                StatusCode::PAYLOAD_TOO_LARGE => StorageError::new(ErrorKind::Full, "the quota is exceeded"),
                // Listings lag behind, so a container may not seem empty yet.
                StatusCode::CONFLICT => StorageError::new(ErrorKind::Temporary, "the container is not empty"),
                _ => rest::failure(
                    &response,
                    Some(response.text().as_str()).filter(|text| !text.starts_with('<')).unwrap_or(""),
                    CREDENTIALS,
                ),
            });
        }
    }

    async fn send(&self, method: &str, path: &str, query: &str, headers: Headers<'_>, body: Bytes) -> Result<Response> {
        Ok(self.call(method, path, query, headers, body).await?.collect(DOCUMENT_BYTES_MAX).await?)
    }

    async fn ask(&self, method: &str, path: &str, query: &str) -> Result<Response> {
        self.send(method, path, query, &[], Bytes::new()).await
    }

    async fn page(&self, container: &str, query: &str) -> Result<Vec<Listed>> {
        let body = self.ask("GET", container, &format!("?format=json&{query}")).await?.body;
        Ok(if body.is_empty() { Vec::new() } else { serde_json::from_slice(&body)? })
    }

    /// The parts of a large object that this program has written; they must be removed when it is replaced.
    async fn old_segments(&self, path: &str) -> Result<Vec<String>> {
        let head = found(self.ask("HEAD", path, "").await)?;
        if head.is_none_or(|head| !head.headers.contains_key("x-static-large-object")) {
            return Ok(Vec::new());
        }
        let parts: Vec<Listed> = serde_json::from_slice(&self.ask("GET", path, "?multipart-manifest=get").await?.body)?;
        let own = format!("{}_segments/", split(path).0);
        let names = parts.into_iter().map(|part| part.name.trim_start_matches('/').to_owned());
        Ok(names.filter(|name| name.starts_with(&own)).collect())
    }

    /// Sends a request that replaces or removes an object. `kept` begins the names of the new parts.
    async fn replace(
        &self,
        path: &str,
        kept: &str,
        request: impl Future<Output = Result<Response>> + Send,
    ) -> Result<()> {
        let old = self.old_segments(path).await?;
        request.await?;
        for segment in old.iter().filter(|segment| kept.is_empty() || !segment.starts_with(kept)) {
            found(self.ask("DELETE", segment, "").await)?;
        }
        Ok(())
    }
}

#[async_trait]
impl System for Swift {
    fn features(&self) -> Features {
        Features { is_flat: true, parts_max: 1000, copies_parts: false }
    }

    async fn stat(&self, path: &str) -> Result<Entry> {
        let (container, key) = split(path);
        if key.is_empty() {
            return self.ask("HEAD", container, "").await.map(|_| Entry::folder(""));
        }
        let Some(Response { headers, .. }) = found(self.ask("HEAD", path, "").await)? else {
            let below = self.page(container, &format!("limit=1&prefix={}%2F", percent_encode(key))).await?;
            return if below.is_empty() { Err(StorageError::not_found()) } else { Ok(Entry::folder("")) };
        };
        let entry = rest::entry(&headers);
        let has_parts = headers.contains_key("x-static-large-object") || headers.contains_key("x-object-manifest");
        Ok(Entry {
            // `Last-Modified` is rounded up, but the times of listings are cut off.
            modified: header(&headers, "x-timestamp").and_then(|time| rest::parse_mtime(time.split('.').next()?)),
            md5: entry.version.as_deref().and_then(rest::as_md5).filter(|_| !has_parts),
            source_modified: header(&headers, MTIME).and_then(rest::parse_mtime),
            ..entry
        })
    }

    async fn list(&self, folder: &str, is_recursive: bool) -> Result<Vec<Entry>> {
        let (container, key) = split(folder);
        if container.is_empty() && is_recursive {
            return Err(StorageError::new(ErrorKind::Invalid, "it names no container"));
        }
        let prefix = if key.is_empty() { String::new() } else { format!("{key}/") };
        let delimiter = if is_recursive { "" } else { "&delimiter=%2F" };
        let (mut entries, mut marker) = (Vec::new(), String::new());
        loop {
            let query = format!("prefix={}&marker={}{delimiter}", percent_encode(&prefix), percent_encode(&marker));
            let page = self.page(container, &query).await?;
            let Some(last) = page.last().filter(|last| last.name != marker) else { return Ok(entries) };
            marker.clone_from(&last.name);
            for Listed { name, bytes, hash, slo_etag, last_modified } in page {
                let Some(name) = name.strip_prefix(&prefix).filter(|name| !name.is_empty()) else { continue };
                let md5 = hash.clone().filter(|_| slo_etag.is_none());
                entries.push(if container.is_empty() || name.ends_with('/') {
                    Entry::folder(name.trim_end_matches('/'))
                } else {
                    let modified = last_modified.as_deref().and_then(rest::listed_time);
                    let version = slo_etag.or(hash).as_deref().map(rest::tag);
                    Entry { name: name.to_owned(), size: bytes, modified, version, md5, ..Entry::default() }
                });
            }
        }
    }

    /// Dynamic large objects are listed as empty.
    async fn open(&self, path: &str, entry: &Entry) -> Result<Source> {
        let entry = if entry.size == 0 { self.stat(path).await? } else { entry.clone() };
        Ok(Source { entry, download: None })
    }

    async fn read(&self, path: &str, entry: &Entry, range: Range<u64>) -> Result<Bytes> {
        let response = self.call("GET", path, "", &[rest::range_header(&range)], Bytes::new()).await?;
        rest::range_body(response, entry, &range).await
    }

    async fn put(&self, upload: &Upload, source: &Entry, data: Bytes) -> Result<()> {
        let headers = [mtime(source), vec![("etag", rest::md5(&data))]].concat();
        self.replace(&upload.path, "", self.send("PUT", &upload.path, "", &headers, data)).await
    }

    async fn begin(&self, upload: &Upload, _: &Entry) -> Result<String> {
        self.ask("HEAD", split(&upload.path).0, "").await?;
        self.ask("PUT", split(&segments_of(upload)).0, "").await.map(|_| String::new())
    }

    async fn write_part(&self, upload: &Upload, part: &Part, data: Bytes) -> Result<String> {
        let (path, md5) = (format!("{}/{:04}", segments_of(upload), part.number), rest::md5(&data));
        self.send("PUT", &path, "", &[("etag", md5.clone())], data).await.map(|_| md5)
    }

    async fn confirm(&self, upload: &Upload, parts: &[Part]) -> Result<Vec<Part>> {
        let stored = self.list(&segments_of(upload), true).await?;
        let is_stored = |part: &&Part| {
            stored.iter().any(|entry| entry.name.parse() == Ok(part.number) && entry.md5.as_ref() == Some(&part.tag))
        };
        Ok(parts.iter().filter(is_stored).cloned().collect())
    }

    async fn finish(&self, upload: &Upload, source: &Entry, parts: &[Part]) -> Result<()> {
        let (segments, headers) = (segments_of(upload), mtime(source));
        let describe = |part: &Part| json!({ "path": format!("/{segments}/{:04}", part.number), "etag": part.tag, "size_bytes": part.size() });
        let manifest = serde_json::to_vec(&parts.iter().map(describe).collect::<Vec<_>>())?;
        let request = self.send("PUT", &upload.path, "?multipart-manifest=put", &headers, manifest.into());
        self.replace(&upload.path, &segments, request).await
    }

    /// If only the answer to `finish` was lost, the parts belong to the object.
    async fn abort(&self, upload: &Upload) -> Result<()> {
        let (segments, used) = (segments_of(upload), self.old_segments(&upload.path).await?);
        for entry in found(self.list(&segments, true).await)?.unwrap_or_default() {
            let path = format!("{segments}/{}", entry.name);
            if !used.contains(&path) {
                found(self.ask("DELETE", &path, "").await)?;
            }
        }
        Ok(())
    }

    async fn copy(&self, from: &str, source: &Entry, to: &Upload) -> Result<bool> {
        if source.size > OBJECT_BYTES_MAX {
            return Ok(false);
        }
        let headers = [mtime(source), vec![("x-copy-from", rest::encode_path(from))]].concat();
        self.replace(&to.path, "", self.send("PUT", &to.path, "", &headers, Bytes::new())).await.map(|()| true)
    }

    async fn make_folder(&self, path: &str) -> Result<()> {
        let (container, key) = split(path);
        self.ask("PUT", container, "").await?;
        if key.is_empty() {
            return Ok(());
        }
        let headers = [("content-type", "application/directory".to_owned())];
        self.send("PUT", &format!("{path}/"), "", &headers, Bytes::new()).await.map(drop)
    }

    async fn remove(&self, path: &str, kind: Kind) -> Result<()> {
        match (kind, split(path)) {
            // The same request without a container would remove the account.
            (_, ("", _)) => Err(StorageError::new(ErrorKind::Invalid, "it names no container")),
            (Kind::Folder, (_, "")) => self.ask("DELETE", path, "").await.map(drop),
            (Kind::Folder, _) => self.ask("DELETE", &format!("{path}/"), "").await.map(drop),
            _ => self.replace(path, "", self.ask("DELETE", path, "")).await,
        }
    }
}
