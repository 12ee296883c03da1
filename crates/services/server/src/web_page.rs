//! Serves the files of the web interface, and prepares all responses for browsers: security headers and compression.

use std::io::Write as _;

use axum::body::{Body, HttpBody as _};
use axum::extract::Request;
use axum::http::header::{
    ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, ETAG, IF_NONE_MATCH, VARY,
};
use axum::http::{HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use flate2::Compression;
use flate2::write::GzEncoder;

use crate::errors::Problem;

/// The page may use only its own files and its own server, and cannot turn text into markup or code.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; \
                      base-uri 'none'; form-action 'none'; frame-ancestors 'none'; \
                      require-trusted-types-for 'script'; trusted-types 'none'";
const HEADERS: [(&str, &str); 6] = [
    ("content-security-policy", POLICY),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "same-origin"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];
/// Smaller responses fit into a packet or two anyway.
const COMPRESSED_BYTES_MIN: u64 = 2048;

/// Built from `web/src` by `cargo xtask generate`.
#[derive(rust_embed::Embed)]
#[folder = "$CARGO_MANIFEST_DIR/../../../web/dist"]
struct Files;

/// The requested file, if the interface has it. The files contain no data, so everybody may read them.
pub(crate) fn file(request: &Request) -> Option<Response> {
    let name = file_name(request)?;
    let kind = match name.rsplit_once('.')?.1 {
        "html" => "text/html; charset=utf-8",
        "js" => "text/javascript; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    let file = Files::get(name)?;
    let tag = format!("W/\"{}\"", BASE64_URL_SAFE_NO_PAD.encode(file.metadata.sha256_hash()));
    let headers = [(CONTENT_TYPE, kind), (CACHE_CONTROL, "no-cache"), (ETAG, tag.as_str())];
    if request.headers().get(IF_NONE_MATCH).is_some_and(|known| *known == tag) {
        return Some((StatusCode::NOT_MODIFIED, headers).into_response());
    }
    Some((headers, file.data).into_response())
}

/// The name of the requested file; `None` if the request could be one for the API, where no first segment has a dot.
pub(crate) fn file_name(request: &Request) -> Option<&str> {
    match request.uri().path().strip_prefix('/').filter(|_| request.method().is_safe())? {
        "" => Some("index.html"),
        name => (name.contains('.') && !name.contains(['/', '\\'])).then_some(name),
    }
}

/// Middleware for all routes. Streams are not compressed, because that would delay their lines.
pub(crate) async fn for_browsers(request: Request, next: Next) -> Result<Response, Problem> {
    let accepted = request.headers().get(ACCEPT_ENCODING).and_then(|value| value.to_str().ok());
    let accepts_gzip = accepted.is_some_and(|accepted| accepted.split(',').any(|name| name.trim() == "gzip"));
    let (mut head, body) = next.run(request).await.into_parts();
    for (name, value) in HEADERS {
        head.headers.entry(name).or_insert(HeaderValue::from_static(value));
    }
    if !accepts_gzip || body.size_hint().exact().is_none_or(|bytes| bytes < COMPRESSED_BYTES_MIN) {
        return Ok(Response::from_parts(head, body));
    }
    let plain = axum::body::to_bytes(body, usize::MAX).await.map_err(|error| Problem::internal(&error))?;
    let compressing = tokio::task::spawn_blocking(move || {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        encoder.write_all(&plain)?;
        encoder.finish()
    });
    let compressed =
        compressing.await.map_err(std::io::Error::from).flatten().map_err(|error| Problem::internal(&error))?;
    head.headers.remove(CONTENT_LENGTH);
    head.headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    head.headers.insert(VARY, ACCEPT_ENCODING.into());
    Ok(Response::from_parts(head, Body::from(compressed)))
}
