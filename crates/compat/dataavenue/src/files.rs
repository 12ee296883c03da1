//! Lists, reads, writes and removes files and folders.

use std::path::Path;
use std::time::Duration;

use axum::Json;
use axum::body::Body;
use axum::http::StatusCode;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_TYPE};
use axum::response::{IntoResponse as _, Redirect};
use futures_util::TryStreamExt as _;
use muster_stdx::percent_encode;
use muster_storage::{CopyOptions, Entry, Kind, StoragePath};
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt as _;

use crate::lenient::field;
use crate::refusal::{Answer, Refusal, bad_request};
use crate::request::{Call, Resource, document, header};
use crate::service::Service;

const REDIRECT_VALID: Duration = Duration::from_mins(10);
const DOCUMENT_BYTES_MAX: usize = 1 << 20;

/// A folder may be written without a slash, as the tutorial does.
async fn folder(call: &Call) -> Answer<StoragePath> {
    let place = call.place()?;
    if place.stat().await?.is_folder() { Ok(place) } else { Err(bad_request("Not a directory URI!")) }
}

pub(crate) fn file(place: StoragePath) -> Answer<StoragePath> {
    let is_folder = place.location.ends_with_slash || place.location.name().is_empty();
    if is_folder { Err(bad_request("Not a file URI!")) } else { Ok(place) }
}

fn name(entry: &Entry) -> String {
    format!("{}{}", entry.name, if entry.is_folder() { "/" } else { "" })
}

fn described(entry: &Entry) -> Value {
    let mode = entry.mode.unwrap_or(if entry.is_folder() { 0o700 } else { 0o600 });
    let rights = "rwxrwxrwx".char_indices().map(|(at, letter)| if mode & (0o400 >> at) == 0 { '-' } else { letter });
    let rights: String = std::iter::once(if entry.is_folder() { 'd' } else { '-' }).chain(rights).collect();
    let date = entry.modified.map_or(0, muster_types::Timestamp::as_millisecond);
    json!({ "name": name(entry), "date": date, "size": entry.size.unwrap_or(0), "perm": rights })
}

pub(crate) async fn list(call: Call) -> Answer<Json<Vec<String>>> {
    Ok(Json(folder(&call).await?.list().await?.iter().map(name).collect()))
}

pub(crate) async fn make_folder(call: Call) -> Answer<()> {
    let place = call.place()?;
    if !place.location.ends_with_slash || place.location.name().is_empty() {
        return Err(bad_request("Not a directory URI!"));
    }
    Ok(place.make_folder().await?)
}

pub(crate) async fn rename_folder(_: Call) -> Refusal {
    Refusal(StatusCode::METHOD_NOT_ALLOWED, "Operation not supported!".to_owned())
}

pub(crate) async fn remove_folder(call: Call) -> Answer<()> {
    let place = folder(&call).await?;
    if place.location.name().is_empty() {
        return Err(bad_request("The root cannot be deleted!"));
    }
    Ok(place.remove_tree().await?)
}

pub(crate) async fn attributes(call: Call) -> Answer<Json<Value>> {
    Ok(Json(described(&call.place()?.stat().await?)))
}

pub(crate) async fn list_attributes(call: Call, body: String) -> Answer<Json<Vec<Value>>> {
    let wanted = if body.trim().is_empty() { Value::Null } else { document(&body)? };
    let wanted: Vec<&str> = wanted.as_array().into_iter().flatten().filter_map(Value::as_str).collect();
    let is_wanted =
        |entry: &&Entry| wanted.is_empty() || wanted.iter().any(|name| name.trim_end_matches('/') == entry.name);
    Ok(Json(folder(&call).await?.list().await?.iter().filter(is_wanted).map(described).collect()))
}

pub(crate) async fn set_attributes(_: Call) -> Refusal {
    bad_request("Not yet implemented")
}

pub(crate) async fn download(call: Call) -> Answer {
    send(&file(call.place()?)?, call.accepts_redirects()).await
}

pub(crate) async fn send(place: &StoragePath, accepts_redirects: bool) -> Answer {
    let entry = place.stat().await?;
    if accepts_redirects
        && entry.kind == Kind::File
        && let Some(url) = place.presign(REDIRECT_VALID).await?
    {
        return Ok(Redirect::temporary(url.expose()).into_response());
    }
    let (size, parts) = place.stream(&entry).await?;
    Ok(attachment(&entry.name, size, Body::from_stream(parts)))
}

pub(crate) fn attachment(name: &str, size: u64, body: Body) -> axum::response::Response {
    let is_plain = |letter: char| letter == ' ' || (letter.is_ascii_graphic() && !"\"\\".contains(letter));
    let exact =
        if name.chars().all(is_plain) { String::new() } else { format!("; filename*=UTF-8''{}", percent_encode(name)) };
    let disposition = format!("attachment; filename=\"{}\"{exact}", name.replace(|letter| !is_plain(letter), "_"));
    let kind = "application/octet-stream".to_owned();
    ([(CONTENT_TYPE, kind), (CONTENT_LENGTH, size.to_string()), (CONTENT_DISPOSITION, disposition)], body)
        .into_response()
}

pub(crate) async fn create(call: Call, body: Body) -> Answer<()> {
    if file(call.place()?)?.find().await?.is_some() {
        return Err(bad_request("URI already exists (use PUT to overwrite)!"));
    }
    upload(&call, body).await
}

/// With JSON, it renames the file.
pub(crate) async fn replace(call: Call, body: Body) -> Answer<()> {
    let place = file(call.place()?)?;
    if !header(&call.headers, "content-type")
        .is_some_and(|kind| kind.to_ascii_lowercase().starts_with("application/json"))
    {
        return upload(&call, body).await;
    }
    let body = axum::body::to_bytes(body, DOCUMENT_BYTES_MAX).await.map_err(|error| bad_request(error.to_string()))?;
    let name = field(&document(&body)?, "newName");
    let name = name.filter(|name| !name.contains('/') && !["", ".", ".."].contains(&name.as_str()));
    let to = place.parent().join(&name.ok_or_else(|| bad_request("Missing or invalid newName!"))?);
    if place.stat().await?.is_folder() || to.find().await?.is_some() {
        return Err(bad_request("Not a file URI, or the new name exists already!"));
    }
    if place.rename(&to).await? {
        return Ok(());
    }
    let (options, journals) = (CopyOptions { moves: true, ..CopyOptions::default() }, call.service.temporary_folder()?);
    Ok(Box::pin(muster_storage::copy(&[place], &to, &options, journals.path(), &crate::keys::new_id()))
        .await?
        .complete()?)
}

pub(crate) async fn remove(call: Call) -> Answer<()> {
    let place = file(call.place()?)?;
    if place.stat().await?.is_folder() {
        Err(bad_request("Not a file URI!"))
    } else {
        Ok(place.remove(Kind::File).await?)
    }
}

async fn upload(call: &Call, body: Body) -> Answer<()> {
    let folder = call.service.temporary_folder()?;
    receive(body, &folder.path().join("body")).await?;
    store(&call.service, folder, "body", &call.resource()?).await
}

/// The storage gets a file only when all of it has arrived.
pub(crate) async fn receive(body: Body, path: &Path) -> Answer<()> {
    let (mut file, mut pieces) = (fs_err::tokio::File::create(path).await?, body.into_data_stream());
    while let Some(piece) = pieces.try_next().await.map_err(|error| bad_request(error.to_string()))? {
        file.write_all(&piece).await?;
    }
    Ok(file.flush().await?)
}

/// Continues if the client disconnects, so that no unfinished upload is left.
pub(crate) async fn store(service: &Service, folder: tempfile::TempDir, name: &str, target: &Resource) -> Answer<()> {
    let target = service.transfers.connector().open(target.url.trim_end_matches('/'), &target.access)?;
    let (path, (done, result)) = (folder.path().join(name), tokio::sync::oneshot::channel());
    muster_stdx::Supervisor::new().spawn("upload", muster_stdx::OnError::Log, async move {
        let stored = muster_storage::store_output(&path, &[], &target, &folder.path().join("journals")).await;
        done.send(stored.map(drop)).map_err(|_| "the client has disconnected")
    });
    Ok(result.await.map_err(std::io::Error::other)??)
}
