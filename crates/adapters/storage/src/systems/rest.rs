//! What the systems that are reached over HTTP share: headers, ranges, and the meaning of status codes.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use jiff::fmt::rfc2822::DateTimeParser;
use md5::{Digest as _, Md5};
use muster_http_api::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, Streamed};
use muster_stdx::percent_encode;
use muster_types::{OneLine, Timestamp};

use super::buffers::Buffer;
use crate::{Entry, ErrorKind, Result, StorageError};

/// The hint for a server that answers, but cannot serve the request now.
pub(crate) const BUSY: &str = "the server is overloaded or has a fault; run the command again later";
/// For listings and error messages.
pub(super) const DOCUMENT_BYTES_MAX: usize = 256 << 20;
/// An upload that is slower counts as stuck.
const BYTES_PER_SECOND_MIN: u64 = 10_000;

/// The bucket or container, and the key.
pub(super) fn split(path: &str) -> (&str, &str) {
    path.split_once('/').unwrap_or((path, ""))
}

pub(super) fn encode_path(path: &str) -> String {
    path.split('/').map(percent_encode).collect::<Vec<_>>().join("/")
}

pub(super) fn request(method: &str, url: &str, headers: &[(&'static str, String)], body: Bytes) -> Result<Request> {
    let invalid = || StorageError::new(ErrorKind::Invalid, "the request contains control characters");
    let mut request = Request::new(Method::from_bytes(method.as_bytes()).map_err(|_| invalid())?, url)?;
    for (name, value) in headers {
        request.headers.insert(*name, HeaderValue::from_str(value).map_err(|_| invalid())?);
    }
    if ["PUT", "POST"].contains(&method) {
        request.headers.insert("content-length", body.len().into());
    }
    // Servers answer some requests without a body only when they have copied or joined a large file.
    request.timeout =
        Some(if method == "GET" || method == "HEAD" { Duration::from_mins(1) } else { time_for(body.len() as u64) });
    request.body = body;
    Ok(request)
}

pub(super) fn time_for(bytes: u64) -> Duration {
    Duration::from_secs(300 + bytes / BYTES_PER_SECOND_MIN)
}

pub(super) fn header<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    headers.get(name)?.to_str().ok()
}

/// An entity tag without its quotes.
pub(super) fn tag(text: &str) -> String {
    text.trim_matches('"').to_owned()
}

pub(super) fn md5(data: &[u8]) -> String {
    hex::encode(Md5::digest(data))
}

/// The tag, if it has the form of an MD5 sum.
pub(super) fn as_md5(tag: &str) -> Option<String> {
    (tag.len() == 32 && tag.bytes().all(|digit| digit.is_ascii_hexdigit())).then(|| tag.to_ascii_lowercase())
}

pub(super) fn http_time(text: &str) -> Option<Timestamp> {
    DateTimeParser::new().parse_timestamp(text).ok()
}

/// Listings are more exact than headers, with which they must agree.
pub(super) fn listed_time(text: &str) -> Option<Timestamp> {
    let time: Timestamp = text.parse().or_else(|_| format!("{text}Z").parse()).ok()?;
    Timestamp::from_second(time.as_second()).ok()
}

/// The time of a copy's source as metadata, in the format that rclone and Swift's own client use.
pub(super) fn mtime_text(source: &Entry) -> Option<String> {
    source.modified.map(|time| format!("{}.{:09}", time.as_second(), time.subsec_nanosecond().unsigned_abs()))
}

pub(super) fn parse_mtime(text: &str) -> Option<Timestamp> {
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    Timestamp::new(seconds.parse().ok()?, format!("{fraction:0<9.9}").parse().ok()?).ok()
}

/// A file as the headers of a response describe it.
pub(super) fn entry(headers: &HeaderMap) -> Entry {
    let total = header(headers, "content-range").and_then(|range| range.rsplit('/').next());
    Entry {
        size: total.or(header(headers, "content-length")).and_then(|size| size.parse().ok()).unwrap_or(0),
        modified: header(headers, "last-modified").and_then(http_time),
        version: header(headers, "etag").map(tag),
        ..Entry::default()
    }
}

pub(super) fn range_header(range: &Range<u64>) -> (&'static str, String) {
    ("range", format!("bytes={}-{}", range.start, range.end - 1))
}

/// The body of a successful response to a request with `range_header`.
pub(super) async fn range_body(mut response: Streamed, expected: &Entry, range: &Range<u64>) -> Result<Bytes> {
    let (actual, length) = (entry(&response.headers), range.end - range.start);
    let is_other = match (&actual.version, &expected.version) {
        (Some(actual), Some(expected)) => actual != expected,
        _ => actual.modified.zip(expected.modified).is_some_and(|(actual, expected)| actual != expected),
    };
    if is_other || (actual.size != expected.size && actual.size != 0) {
        return Err(StorageError::changed());
    }
    if response.status != StatusCode::PARTIAL_CONTENT && length != expected.size {
        return Err(StorageError::new(ErrorKind::Failed, "the server does not send parts of files"));
    }
    let mut body = Buffer::new(usize::try_from(length).map_err(std::io::Error::other)?);
    while body.0.len() as u64 <= length
        && let Some(piece) = response.next().await?
    {
        body.0.extend_from_slice(&piece);
    }
    if body.0.len() as u64 == length { Ok(Bytes::from_owner(body)) } else { Err(StorageError::damaged()) }
}

/// `detail` is the server's own explanation, and `credentials` says where they come from.
pub(super) fn failure(response: &Response, detail: &str, credentials: &str) -> StorageError {
    let (kind, hint) = match response.status.as_u16() {
        404 | 410 => return StorageError::not_found(),
        412 | 416 => return StorageError::changed(),
        401 | 403 => (ErrorKind::Denied, credentials),
        507 => (ErrorKind::Full, "make room, then run the command again"),
        408 | 423 | 429 | 498 | 500 | 502..=504 => (ErrorKind::Temporary, BUSY),
        _ => (ErrorKind::Failed, ""),
    };
    let detail = if detail.is_empty() { String::new() } else { format!(": {:.300}", OneLine(detail).to_string()) };
    StorageError::new(kind, format!("the server answers {}{detail}", response.status)).hint(hint)
}
