//! Tells clients, without a key, which protocols there are and what they need.

use axum::Json;
use axum::extract::Path;
use axum::http::HeaderMap;
use serde_json::{Value, json};

use crate::refusal::{Answer, bad_request};

/// `s3+http` reaches S3 without TLS on a port other than 80.
pub(crate) const PROTOCOLS: [&str; 8] = ["http", "https", "sftp", "s3", "s3+http", "swift", "dav", "davs"];
const READING: [&str; 2] = ["LIST", "INPUT_STREAM"];
const WRITING: [&str; 9] =
    ["MKDIR", "RMDIR", "DELETE", "RENAME", "OUTPUT_STREAM", "COPY_FILE", "MOVE_FILE", "COPY_DIR", "MOVE_DIR"];

fn known(protocol: &str) -> Answer<&'static str> {
    let found = PROTOCOLS.into_iter().find(|known| known.eq_ignore_ascii_case(protocol));
    found.ok_or_else(|| bad_request(format!("Unsupported protocol: {protocol}")))
}

pub(crate) async fn protocols() -> Json<[&'static str; 8]> {
    Json(PROTOCOLS)
}

pub(crate) async fn operations(Path(protocol): Path<String>) -> Answer<Json<Vec<&'static str>>> {
    let writing = if known(&protocol)?.starts_with("http") { &[][..] } else { &WRITING };
    Ok(Json([&READING, writing].concat()))
}

pub(crate) async fn authentication(Path(protocol): Path<String>) -> Answer<Json<Value>> {
    let mut fields = vec![("UserID", "Username", ""), ("UserPass", "Password", "")];
    match known(&protocol)? {
        "s3" | "s3+http" => fields = vec![("UserID", "Access key", ""), ("UserPass", "Secret key", "")],
        "swift" => fields.extend([
            ("authPrefix", "Path or URL of Keystone", "/v3"),
            ("protocol", "Protocol of Keystone", "https"),
            ("projectName", "Project", ""),
            ("projectDomain", "Domain of the project", "Default"),
            ("userDomain", "Domain of the user", "Default"),
        ]),
        _ => {}
    }
    let field = |(key, name, default): (&str, &str, &str)| json!({ "keyName": key, "displayName": name, "defaultValue": default, "type": if key == "UserPass" { "password" } else { "text" } });
    let fields: Vec<Value> = fields.into_iter().map(field).collect();
    Ok(Json(json!([{ "type": "UserPass", "displayName": "Username and password", "fields": fields }])))
}

pub(crate) async fn version(headers: HeaderMap) -> String {
    let cores = std::thread::available_parallelism().ok().filter(|_| headers.contains_key("x-details"));
    let details = cores.map(|cores| format!(", cores: {cores}")).unwrap_or_default();
    format!("3.0.0 (build: muster {}){details}", env!("CARGO_PKG_VERSION"))
}
