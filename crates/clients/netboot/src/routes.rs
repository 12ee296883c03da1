//! The paths and messages of HTTP between a booting machine and the service.

use muster_types::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{Mac, Stage};

/// Kernel arguments that the service adds: `muster.server=IP:PORT` and `muster.mac=MAC`.
pub const SERVER_ARGUMENT: &str = "muster.server";
pub const MAC_ARGUMENT: &str = "muster.mac";

pub const REPORT_BYTES_MAX: usize = 256 << 10;
/// A longer `detail` is cut.
pub const DETAIL_BYTES_MAX: usize = 4 << 10;
pub const BOOT_ID_BYTES_MAX: usize = 64;
pub const SEALED_BYTES_MAX: u64 = 32 << 20;

/// With `once`, `Committed` is answered with 409 if another boot has committed the order. The machine must not write then.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// Differs with each boot, as `/proc/sys/kernel/random/boot_id` does.
    pub boot_id: String,
    /// `FirstStage` or a later one.
    pub stage: Stage,
    #[serde(default)]
    pub detail: String,
    #[serde(default)]
    pub facts: Option<serde_json::Value>,
}

/// The answer to a report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// For a machine whose clock is wrong.
    pub time: Timestamp,
    pub order: String,
}

/// GET and HEAD, with one `Range`, for any machine that the service knows.
pub fn file(name: &str) -> String {
    format!("/files/{name}")
}

/// GET. 404 if there is no such document, 410 after its time.
pub fn document(mac: Mac, name: &str) -> String {
    format!("/machines/{mac}/documents/{name}")
}

/// POST, with a `Report` as JSON.
pub fn report(mac: Mac) -> String {
    format!("/machines/{mac}/report")
}

/// GET and PUT. 404 if nothing is stored.
pub fn sealed(mac: Mac) -> String {
    format!("/machines/{mac}/sealed")
}

/// GET.
pub fn ipxe_script(mac: Mac) -> String {
    format!("/machines/{mac}/boot.ipxe")
}
