//! A registry with one image, whose only program is a shell, and which demands a login.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::http::{HeaderMap, StatusCode, Uri, header};
use axum::response::{IntoResponse as _, Response};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::json;
use sha2::{Digest as _, Sha256};

use crate::support::{TOOLS, archive};

pub(crate) const USER: &str = "ana";
pub(crate) const PASSWORD: &str = "open:sesame";
const MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";

/// Serves until it is dropped.
pub(crate) struct Registry {
    pub(crate) address: String,
    content: Arc<Content>,
    _runtime: tokio::runtime::Runtime,
}

struct Content {
    manifest: String,
    blobs: [Vec<u8>; 2],
    wrong_logins: AtomicUsize,
}

impl Registry {
    /// Listens on the loopback of the thread's network, where Docker needs no TLS.
    pub(crate) fn start() -> Self {
        let content = Arc::new(Content::new());
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let listener = runtime.block_on(tokio::net::TcpListener::bind("127.0.0.1:0")).unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let served = Arc::clone(&content);
        let answer = move |uri: Uri, headers: HeaderMap| std::future::ready(served.answer(uri.path(), &headers));
        runtime.spawn(axum::serve(listener, axum::Router::new().fallback(answer)).into_future());
        Self { address, content, _runtime: runtime }
    }

    pub(crate) fn wrong_logins(&self) -> usize {
        self.content.wrong_logins.load(Ordering::SeqCst)
    }
}

fn digest(data: &[u8]) -> String {
    format!("sha256:{}", hex::encode(Sha256::digest(data)))
}

impl Content {
    fn new() -> Self {
        let layer = archive(&[("bin/sh", &fs_err::read(format!("{TOOLS}/bin/busybox")).unwrap())]);
        let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
        let root = json!({ "type": "layers", "diff_ids": [digest(&layer)] });
        let config = json!({ "architecture": architecture, "os": "linux", "config": {}, "rootfs": root });
        let config = config.to_string().into_bytes();
        let described = |kind: &str, blob: &[u8]| json!({ "mediaType": format!("application/vnd.docker.{kind}"), "size": blob.len(), "digest": digest(blob) });
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": MANIFEST,
            "config": described("container.image.v1+json", &config),
            "layers": [described("image.rootfs.diff.tar.gzip", &layer)],
        });
        Self { manifest: manifest.to_string(), blobs: [config, layer], wrong_logins: AtomicUsize::new(0) }
    }

    fn answer(&self, path: &str, headers: &HeaderMap) -> Response {
        let expected = format!("Basic {}", BASE64_STANDARD.encode(format!("{USER}:{PASSWORD}")));
        let login = headers.get(header::AUTHORIZATION);
        if login.is_none_or(|login| *login != expected) {
            self.wrong_logins.fetch_add(usize::from(login.is_some()), Ordering::SeqCst);
            let errors = json!({ "errors": [{ "code": "UNAUTHORIZED", "message": "authentication required" }] });
            let challenge = [(header::WWW_AUTHENTICATE, "Basic realm=\"test\"")];
            return (StatusCode::UNAUTHORIZED, challenge, axum::Json(errors)).into_response();
        }
        match self.blobs.iter().find(|blob| path.ends_with(&digest(blob))) {
            Some(blob) => blob.clone().into_response(),
            None => ([(header::CONTENT_TYPE, MANIFEST)], self.manifest.clone()).into_response(),
        }
    }
}
