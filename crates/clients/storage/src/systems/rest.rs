//! What the systems that are reached over HTTP share: headers, ranges, and the meaning of status codes.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use jiff::fmt::rfc2822::DateTimeParser;
use md5::{Digest as _, Md5};
use muster_http_api::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, Streamed};
use muster_stdx::percent_encode;
use muster_types::{OneLine, Timestamp};

use super::buffers::Buffer;
use crate::system::{PART_BYTES, Source};
use crate::{Entry, ErrorKind, Kind, Result, StorageError};

/// For listings and error messages.
pub(super) const DOCUMENT_BYTES_MAX: usize = 256 << 20;
/// An upload that is slower counts as stuck.
const BYTES_PER_SECOND_MIN: u64 = 10_000;
/// The headers that a copy keeps.
const CONTENT_HEADERS: [&str; 6] =
    ["content-type", "content-encoding", "content-language", "content-disposition", "cache-control", "expires"];
/// The time of a copy's source.
const MTIME: &str = "meta-mtime";

/// The bucket or container, and the key.
pub(super) fn split(path: &str) -> (&str, &str) {
    path.split_once('/').unwrap_or((path, ""))
}

pub(super) fn encode_path(path: &str) -> String {
    // An escaped byte of a name already has the digits that a URL needs.
    path.split('/').map(percent_encode).collect::<Vec<_>>().join("/").replace("%00", "%")
}

pub(super) fn request(method: &str, url: &str, headers: &[(impl AsRef<str>, String)], body: Bytes) -> Result<Request> {
    let invalid = || StorageError::new(ErrorKind::Invalid, "the request contains control characters");
    let mut request = Request::new(Method::from_bytes(method.as_bytes()).map_err(|_| invalid())?, url)?;
    for (name, value) in headers {
        let name = HeaderName::from_bytes(name.as_ref().as_bytes()).map_err(|_| invalid())?;
        request.headers.insert(name, HeaderValue::from_str(value).map_err(|_| invalid())?);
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

/// An entity tag without its quotes. Apache marks the tag of a new file as weak for a second.
pub(super) fn tag(text: &str) -> String {
    text.trim_start_matches("W/").trim_matches('"').to_owned()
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
    source.time().map(|time| format!("{}.{:09}", time.as_second(), time.subsec_nanosecond().unsigned_abs()))
}

pub(super) fn parse_mtime(text: &str) -> Option<Timestamp> {
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    Timestamp::new(seconds.parse().ok()?, format!("{fraction:0<9.9}").parse().ok()?).ok()
}

/// A file as the headers of a response describe it.
pub(super) fn entry(headers: &HeaderMap) -> Entry {
    let total = header(headers, "content-range").and_then(|range| range.rsplit('/').next());
    Entry {
        size: total.or(header(headers, "content-length")).and_then(|size| size.parse().ok()),
        modified: header(headers, "last-modified").and_then(http_time),
        version: header(headers, "etag").map(tag).filter(|tag| !tag.is_empty()),
        headers: CONTENT_HEADERS[..2].iter().filter_map(|name| kept(headers, name)).collect(),
        ..Entry::default()
    }
}

fn kept(headers: &HeaderMap, name: &str) -> Option<(String, String)> {
    // This encoding describes the request that has uploaded an object, not its content.
    let values: Vec<&str> = header(headers, name)?.split(',').filter(|value| value.trim() != "aws-chunked").collect();
    (!values.is_empty()).then(|| (name.to_owned(), values.join(",")))
}

/// The same for an object, whose metadata has this prefix before `meta-`.
pub(super) fn object(headers: &HeaderMap, prefix: &str) -> Entry {
    let own = headers.iter().filter_map(|(name, value)| {
        let name = name.as_str().strip_prefix(prefix).filter(|name| name.starts_with("meta-") && *name != MTIME)?;
        Some((name.to_owned(), value.to_str().ok()?.to_owned()))
    });
    Entry {
        recorded: header(headers, &format!("{prefix}{MTIME}")).and_then(parse_mtime),
        headers: CONTENT_HEADERS.iter().filter_map(|name| kept(headers, name)).chain(own).collect(),
        ..entry(headers)
    }
}

/// That of the source, or else the usual one for this name.
pub(super) fn content_type(path: &str, source: &Entry) -> String {
    let own = source.headers.iter().find(|(name, _)| name == "content-type").map(|(_, value)| value.as_str());
    own.or(mime_guess::from_path(path).first_raw()).unwrap_or("application/octet-stream").to_owned()
}

/// The headers with which a copy is stored as an object.
pub(super) fn object_headers(path: &str, source: &Entry, prefix: &str) -> Vec<(String, String)> {
    let time = mtime_text(source).map(|time| (MTIME.to_owned(), time));
    let all =
        source.headers.iter().cloned().chain(time).chain([("content-type".to_owned(), content_type(path, source))]);
    all.map(|(name, value)| (if name.starts_with("meta-") { format!("{prefix}{name}") } else { name }, value)).collect()
}

/// An empty object whose name ends with a slash marks a folder. The empty name is that of the listed folder.
pub(super) fn listed_object(entry: Entry) -> Option<Entry> {
    match entry.name.strip_suffix('/') {
        _ if entry.name.is_empty() => (!entry.is_empty_file()).then(|| Entry::new("", Kind::Special)),
        _ if entry.name.contains('\0') => Some(Entry::unreadable(entry.name, "its name contains the character NUL")),
        Some(folder) if entry.is_empty_file() && !folder.is_empty() => Some(Entry::folder(folder)),
        _ => Some(entry),
    }
}

/// The request that opens an object: one answer has the headers and the content of a small one.
pub(super) fn opening(listed: &Entry) -> &'static str {
    if listed.size.is_some_and(|size| size <= PART_BYTES) { "GET" } else { "HEAD" }
}

/// Reads the answer to `opening`, whose headers describe `entry`.
pub(super) async fn opened(response: Streamed, listed: &Entry, entry: Entry) -> Result<Source> {
    match entry.size.or(listed.size) {
        Some(size) if size <= PART_BYTES && opening(listed) == "GET" => {
            Ok(Source::memory(entry, body(response, size).await?))
        }
        size => Source::remote(Entry { size, ..entry }),
    }
}

pub(super) fn range_header(range: &Range<u64>) -> (&'static str, String) {
    ("range", format!("bytes={}-{}", range.start, range.end - 1))
}

/// The body of a successful response to a request with `range_header`.
pub(super) async fn range_body(response: Streamed, expected: &Entry, range: &Range<u64>) -> Result<Bytes> {
    check_range(&response.headers, expected, range)?;
    body(response, range.end - range.start).await
}

/// The status does not count, since some servers send a range with 200.
fn check_range(headers: &HeaderMap, expected: &Entry, range: &Range<u64>) -> Result<()> {
    let actual = entry(headers);
    // A weak tag may stay the same when the content changes.
    let is_weak = header(headers, "etag").is_some_and(|tag| tag.starts_with("W/"));
    if !actual.is_version_of(expected) || (is_weak && !Entry { version: None, ..actual }.is_version_of(expected)) {
        return Err(StorageError::changed());
    }
    let sent = header(headers, "content-range").map(|text| text.trim_start_matches(|it: char| !it.is_ascii_digit()));
    match sent {
        Some(sent) if sent.starts_with(&format!("{}-{}/", range.start, range.end - 1)) => Ok(()),
        Some(_) => Err(StorageError::new(ErrorKind::Failed, "the server sends another part than the requested one")),
        None if expected.size == Some(range.end - range.start) => Ok(()),
        None => Err(StorageError::new(ErrorKind::Failed, "the server does not send parts of files")),
    }
}

async fn body(mut response: Streamed, length: u64) -> Result<Bytes> {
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
    let detail = if detail.is_empty() { String::new() } else { format!(": {:.300}", OneLine(detail).to_string()) };
    let message = format!("the server answers {}{detail}", response.status);
    let (kind, hint) = match response.status.as_u16() {
        404 | 410 => return StorageError::not_found(),
        412 | 416 => return StorageError::changed(),
        401 | 403 => (ErrorKind::Denied, credentials),
        507 => (ErrorKind::Full, "make room, then run the command again"),
        408 | 423 | 429 | 498 | 500 | 502..=504 => return StorageError::new(ErrorKind::Temporary, message).busy(),
        _ => (ErrorKind::Failed, ""),
    };
    StorageError::new(kind, message).hint(hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_must_be_the_requested_part_of_the_same_version() {
        let headers = |range: &str, tag: &str, second: u8| {
            let time = format!("Sat, 01 Jan 2000 00:00:0{second} GMT");
            let all = [("content-range", range.to_owned()), ("etag", tag.to_owned()), ("last-modified", time)];
            request("GET", "http://h/", &all, Bytes::new()).unwrap().headers
        };
        let first = entry(&headers("bytes 0-0/9", "W/\"a\"", 0));
        let check =
            |range, tag, second| check_range(&headers(range, tag, second), &first, &(3..6)).map_err(|it| it.kind);
        assert_eq!(check("bytes 3-5/9", "\"a\"", 0), Ok(()));
        assert_eq!(check("bytes 0-2/9", "\"a\"", 0), Err(ErrorKind::Failed));
        assert_eq!(check("bytes 3-5/9", "W/\"a\"", 1), Err(ErrorKind::Changed));
        assert_eq!(check("bytes 3-5/9", "\"b\"", 0), Err(ErrorKind::Changed));
    }
}
