//! The routes by which the owner controls a boot service. Whoever serves them must authenticate the caller.

mod client;

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use muster_api::ApiError;
use muster_stdx::chain;
use serde::Deserialize;

pub use self::client::BootClient;
use crate::folder::blocking;
use crate::{BootConfig, BootError, BootService, BootStatus, StoredFile, is_plain_name};

/// POST, with a `BootConfig` or `null`.
pub const CONFIG: &str = "/v1/boot/config";
/// POST, with `?name=&sha256=` and the content.
pub const FILE: &str = "/v1/boot/file";
/// GET.
pub const FILES: &str = "/v1/boot/files";
/// POST.
pub const REMOVE_UNUSED: &str = "/v1/boot/remove-unused-files";
/// GET; with `?after=COUNTER&wait_ms=` it waits for a change.
pub const STATUS: &str = "/v1/boot/status";
/// POST, with `?order=`. Answers after some seconds.
pub const HOLD: &str = "/v1/boot/hold";
/// POST, with an order and a `BootConfig`.
const EXTENSION: &str = "/v1/boot/extension";
/// GET, with `?mac=`.
const SEALED: &str = "/v1/boot/sealed";

const CONFIG_BYTES_MAX: usize = 64 << 20;
const FILE_BYTES_MAX: u64 = 64 << 30;
const WAIT_MAX: Duration = Duration::from_mins(1);

#[derive(Debug, Deserialize)]
struct FileQuery {
    name: String,
    sha256: String,
}

#[derive(Debug, Deserialize)]
struct StatusQuery {
    after: Option<u64>,
    wait_ms: Option<u64>,
}

#[derive(Debug, Deserialize)]
struct HoldQuery {
    order: String,
}

#[derive(Debug, Deserialize)]
struct MachineQuery {
    mac: crate::Mac,
}

pub fn control_routes(service: BootService) -> Router {
    Router::new()
        .route(CONFIG, post(put_config))
        .route(FILE, post(put_file))
        .route(FILES, get(list_files))
        .route(REMOVE_UNUSED, post(remove_unused_files))
        .route(STATUS, get(get_status))
        .route(HOLD, post(hold))
        .route(EXTENSION, post(extend).layer(axum::extract::DefaultBodyLimit::max(CONFIG_BYTES_MAX)))
        .route(SEALED, get(get_sealed))
        .with_state(service)
}

async fn hold(
    State(service): State<BootService>,
    query: Result<Query<HoldQuery>, QueryRejection>,
) -> Result<Json<()>, BootError> {
    let Query(query) = query.map_err(|_| BootError::request("`order` is missing"))?;
    crate::holds::hold(&service.shared, &query.order).await;
    Ok(Json(()))
}

async fn extend(State(service): State<BootService>, body: bytes::Bytes) -> Result<Json<()>, BootError> {
    let (order, config) =
        serde_json::from_slice(&body).map_err(|_| BootError::request("it is no configuration of this version"))?;
    service.shared.with(|state| state.extend(order, config)).map(Json)
}

async fn get_sealed(
    State(service): State<BootService>,
    Query(query): Query<MachineQuery>,
) -> Result<Json<String>, BootError> {
    let content = crate::folder::if_found(fs_err::tokio::read(service.shared.folder.sealed(query.mac)).await)?;
    Ok(Json(hex::encode(content.unwrap_or_default())))
}

async fn put_config(State(service): State<BootService>, body: Body) -> Result<Json<()>, BootError> {
    let bytes = axum::body::to_bytes(body, CONFIG_BYTES_MAX).await;
    let bytes = bytes.map_err(|_| BootError::request("the configuration is incomplete, or longer than 64 MiB"))?;
    // The parser's message could quote a secret.
    let config: Option<BootConfig> = serde_json::from_slice(&bytes).map_err(|error| {
        BootError::request(format!("it is no configuration of this version, at column {}", error.column()))
    })?;
    match config {
        Some(config) => service.apply(config).await.map(Json),
        None => service.clear().await.map(Json),
    }
}

/// Transfers of the file's previous content are not disturbed.
async fn put_file(
    State(service): State<BootService>,
    query: Result<Query<FileQuery>, QueryRejection>,
    body: Body,
) -> Result<Json<()>, BootError> {
    let Query(FileQuery { name, sha256: expected }) =
        query.map_err(|_| BootError::request("a file needs `name` and `sha256`"))?;
    if !is_plain_name(&name) {
        return Err(BootError::request("the name of a file has up to 100 letters, digits and `._+-`"));
    }
    let upload = service.shared.folder.receive(body, FILE_BYTES_MAX).await?;
    let upload = upload.ok_or_else(|| BootError::request("the file is longer than 64 GiB"))?;
    if !upload.sha256.eq_ignore_ascii_case(&expected) {
        return Err(BootError::Checksum { name, expected, found: upload.sha256 });
    }
    let shared = Arc::clone(&service.shared);
    Ok(Json(blocking(move || shared.folder.store_file(&name, upload)).await?))
}

async fn list_files(State(service): State<BootService>) -> Result<Json<Vec<StoredFile>>, BootError> {
    service.files().await.map(Json)
}

async fn remove_unused_files(State(service): State<BootService>) -> Result<Json<Vec<String>>, BootError> {
    service.remove_unused_files().await.map(Json)
}

async fn get_status(State(service): State<BootService>, Query(query): Query<StatusQuery>) -> Json<BootStatus> {
    let limit = query.wait_ms.map_or(WAIT_MAX, Duration::from_millis).min(WAIT_MAX);
    Json(match query.after {
        Some(counter) => service.status_after(counter, limit).await,
        None => service.status(),
    })
}

impl IntoResponse for BootError {
    fn into_response(self) -> Response {
        let status = match self.code() {
            "bad_request" => StatusCode::BAD_REQUEST,
            "internal" => StatusCode::INTERNAL_SERVER_ERROR,
            _ => StatusCode::CONFLICT,
        };
        let error =
            ApiError { code: self.code().to_owned(), message: chain(&self), hint: self.hint().unwrap_or_default() };
        (status, Json(error)).into_response()
    }
}
