//! S3 of AWS, and compatible servers.

mod client;

use std::ops::Range;
use std::time::Duration;

use async_trait::async_trait;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use muster_aws::Xml;
use muster_types::Redacted;
use percent_encoding::percent_decode_str;

use super::rest::{self, header, split};
use crate::error::found;
use crate::system::{Features, Part, System, Upload};
use crate::{Access, Entry, ErrorKind, Kind, Result, StorageError};
use client::{Call, Client};

const CRC32: &str = "x-amz-checksum-crc32";
const MTIME: &str = "x-amz-meta-mtime";
/// Larger objects are copied in parts, which shows progress and can resume. S3 allows 5 GiB.
const COPY_BYTES_MAX: u64 = 256 << 20;

pub(super) struct S3 {
    client: Client,
    /// Whether the server verifies CRC-32 sums instead of the signed SHA-256, which takes much longer on both sides.
    uses_crc32: bool,
}

fn crc32_text(crc32: u32) -> String {
    BASE64_STANDARD.encode(crc32.to_be_bytes())
}

fn children<'a>(parent: &'a Xml, name: &'a str) -> impl Iterator<Item = &'a Xml> {
    parent.items("").iter().filter(move |child| child.name() == name)
}

/// A key in a listing. It is encoded, because XML cannot contain all characters.
fn decoded(page: &Xml, text: &str) -> String {
    if page.text("EncodingType") != "url" {
        return text.to_owned();
    }
    percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
}

fn listed(page: &Xml, prefix: &str) -> Vec<Entry> {
    let name = |text: &str| decoded(page, text).strip_prefix(prefix).filter(|name| !name.is_empty()).map(str::to_owned);
    let objects = children(page, "Contents").filter_map(|object| {
        let name = name(object.text("Key"))?;
        if let Some(folder) = name.strip_suffix('/') {
            return Some(Entry::folder(folder));
        }
        let version = rest::tag(object.text("ETag"));
        Some(Entry {
            name,
            size: object.text("Size").parse().unwrap_or(0),
            modified: rest::listed_time(object.text("LastModified")),
            md5: rest::as_md5(&version),
            version: Some(version),
            ..Entry::default()
        })
    });
    let folders = children(page, "CommonPrefixes").filter_map(|folder| name(folder.text("Prefix")));
    objects.chain(folders.map(|folder| Entry::folder(folder.trim_end_matches('/')))).collect()
}

fn tag_element(tag: &str) -> String {
    format!("<ETag>\"{}\"</ETag>", rest::tag(tag))
}

fn prefix_of(key: &str) -> String {
    if key.is_empty() { String::new() } else { format!("{key}/") }
}

fn copy_headers(from: &str, source: &Entry) -> impl Iterator<Item = (&'static str, String)> {
    let condition = source.version.as_ref().map(|version| ("x-amz-copy-source-if-match", format!("\"{version}\"")));
    [("x-amz-copy-source", rest::encode_path(from))].into_iter().chain(condition)
}

impl S3 {
    pub(super) fn new(endpoint: Option<&str>, profile: Option<&str>, access: &Access) -> Result<Self> {
        let setting = access.get("AWS_REQUEST_CHECKSUM_CALCULATION");
        let uses_crc32 = !setting.is_some_and(|setting| setting.eq_ignore_ascii_case("when_required"));
        Ok(Self { client: Client::new(endpoint, profile, access)?, uses_crc32 })
    }

    fn objects<'a>(&'a self, bucket: &'a str, prefix: &str) -> Call<'a> {
        self.client.call("GET", bucket).query("list-type", "2").query("encoding-type", "url").query("prefix", prefix)
    }

    fn of_upload<'a>(&'a self, method: &'static str, upload: &'a Upload) -> Call<'a> {
        self.client.call(method, &upload.path).query("uploadId", upload.id.as_deref().unwrap_or_default())
    }

    /// Returns the elements that name the data when an upload is completed. The server must confirm a checksum: it repeats the
    /// one that it has verified, or its tag is the MD5 sum.
    async fn send_data(&self, call: Call<'_>, crc32: u32, data: Bytes) -> Result<String> {
        let checksum = [(CRC32, crc32_text(crc32)), ("x-amz-content-sha256", "UNSIGNED-PAYLOAD".to_owned())];
        let response = call.headers(checksum.into_iter().filter(|_| self.uses_crc32)).body(data.clone()).send().await?;
        let tag = header(&response.headers, "etag").map(rest::tag).unwrap_or_default();
        let is_intact = match (header(&response.headers, CRC32), rest::as_md5(&tag)) {
            _ if !self.uses_crc32 => true,
            (Some(confirmed), _) => confirmed == crc32_text(crc32),
            (None, Some(md5)) => md5 == rest::md5(&data),
            (None, None) => {
                return Err(StorageError::new(ErrorKind::Failed, "the server confirms no checksum")
                    .hint("set AWS_REQUEST_CHECKSUM_CALCULATION=when_required"));
            }
        };
        // Servers that ignore the checksum refuse it there.
        let checksum = header(&response.headers, CRC32).filter(|_| self.uses_crc32);
        let checksum = checksum.map(|text| format!("<ChecksumCRC32>{text}</ChecksumCRC32>")).unwrap_or_default();
        if is_intact { Ok(tag_element(&tag) + &checksum) } else { Err(StorageError::damaged()) }
    }

    async fn make_bucket(&self, bucket: &str) -> Result<()> {
        let settings = self.client.location_constraint().map(|region| {
            format!("<CreateBucketConfiguration><LocationConstraint>{region}</LocationConstraint></CreateBucketConfiguration>")
        });
        match self.client.call("PUT", bucket).body(settings.unwrap_or_default()).send().await {
            Err(error) if error.kind != ErrorKind::Exists => Err(error),
            _ => Ok(()),
        }
    }
}

#[async_trait]
impl System for S3 {
    fn features(&self) -> Features {
        Features { is_flat: true, parts_max: 10_000, copies_parts: true }
    }

    async fn stat(&self, path: &str) -> Result<Entry> {
        let (bucket, key) = split(path);
        let mut refusal = None;
        if !key.is_empty() {
            let call = self.client.call("HEAD", path).headers([("x-amz-checksum-mode", "ENABLED".to_owned())]);
            match call.send().await {
                Ok(response) => {
                    let (entry, get) = (rest::entry(&response.headers), |name| header(&response.headers, name));
                    // With these kinds of encryption, the tag only looks like an MD5 sum.
                    let is_opaque = get("x-amz-server-side-encryption").is_some_and(|kind| kind.contains("kms"));
                    let crc32 = get(CRC32).and_then(|text| BASE64_STANDARD.decode(text).ok()?.try_into().ok());
                    return Ok(Entry {
                        md5: entry.version.as_deref().and_then(rest::as_md5).filter(|_| !is_opaque),
                        crc32: crc32.map(u32::from_be_bytes),
                        source_modified: get(MTIME).and_then(rest::parse_mtime),
                        ..entry
                    });
                }
                Err(error) if error.kind == ErrorKind::NotFound => {}
                // An answer to HEAD has no explanation, but the next one will.
                Err(error) if error.kind == ErrorKind::Denied => refusal = Some(error),
                Err(error) => return Err(error),
            }
        }
        if bucket.is_empty() {
            return Ok(Entry::folder(""));
        }
        let page = self.objects(bucket, &prefix_of(key)).query("max-keys", "1").xml().await?;
        if key.is_empty() || page.at("Contents").is_some() {
            return Ok(Entry::folder(""));
        }
        Err(refusal.unwrap_or_else(StorageError::not_found))
    }

    async fn list(&self, folder: &str, is_recursive: bool) -> Result<Vec<Entry>> {
        let (bucket, key) = split(folder);
        if bucket.is_empty() {
            if is_recursive {
                return Err(StorageError::new(ErrorKind::Invalid, "it names no bucket"));
            }
            let answer = self.client.call("GET", "").xml().await?;
            let entry = |bucket: &Xml| Entry {
                modified: rest::listed_time(bucket.text("CreationDate")),
                ..Entry::folder(bucket.text("Name"))
            };
            return Ok(answer.items("Buckets").iter().map(entry).collect());
        }
        let (prefix, mut entries) = (prefix_of(key), Vec::new());
        let first = self.objects(bucket, &prefix);
        let first = if is_recursive { first } else { first.query("delimiter", "/") };
        let mut call = first.clone();
        loop {
            let page = call.xml().await?;
            entries.extend(listed(&page, &prefix));
            match page.text("NextContinuationToken") {
                token if page.text("IsTruncated") == "true" && !token.is_empty() => {
                    call = first.clone().query("continuation-token", token);
                }
                _ if page.text("IsTruncated") == "true" => {
                    return Err(StorageError::new(ErrorKind::Failed, "the server does not support ListObjectsV2"));
                }
                _ => return Ok(entries),
            }
        }
    }

    async fn read(&self, path: &str, entry: &Entry, range: Range<u64>) -> Result<Bytes> {
        let response = self.client.call("GET", path).headers([rest::range_header(&range)]).open().await?;
        rest::range_body(response, entry, &range).await
    }

    async fn put(&self, upload: &Upload, source: &Entry, data: Bytes) -> Result<()> {
        let call = self.client.call("PUT", &upload.path).headers(rest::mtime_text(source).map(|time| (MTIME, time)));
        self.send_data(call, crc32fast::hash(&data), data).await.map(drop)
    }

    async fn begin(&self, upload: &Upload, source: &Entry) -> Result<String> {
        let algorithm = (self.uses_crc32 && !upload.is_copy).then(|| ("x-amz-checksum-algorithm", "CRC32".to_owned()));
        let call = self.client.call("POST", &upload.path).query("uploads", "").headers(algorithm);
        Ok(call.headers(rest::mtime_text(source).map(|time| (MTIME, time))).xml().await?.text("UploadId").to_owned())
    }

    async fn write_part(&self, upload: &Upload, part: &Part, data: Bytes) -> Result<String> {
        let call = self.of_upload("PUT", upload).query("partNumber", &part.number.to_string());
        self.send_data(call, part.crc32, data).await
    }

    /// S3 has confirmed each recorded part, and compares their tags again at the end.
    async fn confirm(&self, upload: &Upload, parts: &[Part]) -> Result<Vec<Part>> {
        self.of_upload("GET", upload).query("max-parts", "1").send().await.map(|_| parts.to_vec())
    }

    async fn finish(&self, upload: &Upload, _: &Entry, parts: &[Part]) -> Result<()> {
        let element = |Part { number, tag, .. }: &Part| format!("<Part><PartNumber>{number}</PartNumber>{tag}</Part>");
        let list = parts.iter().map(element).collect::<Vec<_>>().concat();
        let call =
            self.of_upload("POST", upload).body(format!("<CompleteMultipartUpload>{list}</CompleteMultipartUpload>"));
        call.xml().await.map(drop)
    }

    /// Without an id, it aborts the uploads of the object that have no parts: the answer to `begin` was lost.
    async fn abort(&self, upload: &Upload) -> Result<()> {
        if upload.id.is_some() {
            return found(self.of_upload("DELETE", upload).send().await).map(drop);
        }
        let (bucket, key) = split(&upload.path);
        let call =
            self.client.call("GET", bucket).query("uploads", "").query("encoding-type", "url").query("prefix", key);
        let page = match call.xml().await {
            Err(error) if [ErrorKind::NotFound, ErrorKind::Denied].contains(&error.kind) => return Ok(()),
            page => page?,
        };
        let open: Vec<&Xml> =
            children(&page, "Upload").filter(|open| decoded(&page, open.text("Key")) == key).collect();
        for open in open {
            let open = Upload { id: Some(open.text("UploadId").to_owned()), ..upload.clone() };
            let parts = found(self.of_upload("GET", &open).query("max-parts", "1").xml().await)?;
            if parts.is_some_and(|parts| parts.at("Part").is_none()) {
                self.abort(&open).await?;
            }
        }
        Ok(())
    }

    async fn copy(&self, from: &str, source: &Entry, to: &Upload) -> Result<bool> {
        if source.size > COPY_BYTES_MAX {
            return Ok(false);
        }
        self.client.call("PUT", &to.path).headers(copy_headers(from, source)).xml().await.map(|_| true)
    }

    async fn copy_part(&self, from: &str, source: &Entry, to: &Upload, part: &Part) -> Result<String> {
        let call = self.of_upload("PUT", to).query("partNumber", &part.number.to_string());
        let range = ("x-amz-copy-source-range", rest::range_header(&part.range).1);
        Ok(tag_element(call.headers(copy_headers(from, source)).headers([range]).xml().await?.text("ETag")))
    }

    async fn make_folder(&self, path: &str) -> Result<()> {
        let (bucket, key) = split(path);
        if bucket.is_empty() {
            return Err(StorageError::new(ErrorKind::Invalid, "it names no bucket"));
        }
        if found(self.stat(bucket).await)?.is_none() {
            self.make_bucket(bucket).await?;
        }
        if key.is_empty() { Ok(()) } else { self.client.call("PUT", &format!("{path}/")).send().await.map(drop) }
    }

    async fn remove(&self, path: &str, kind: Kind) -> Result<()> {
        let slash = if kind == Kind::Folder && !split(path).1.is_empty() { "/" } else { "" };
        self.client.call("DELETE", &format!("{path}{slash}")).send().await.map(drop)
    }

    async fn presign(&self, path: &str, valid: Duration) -> Result<Option<Redacted<String>>> {
        self.client.presign(path, valid).await
    }
}
