//! Says where the state is, which controllers share it, and how old its last backup is.

use muster_api::Condition;
use muster_app::document::{Document, VERSION, Version};
use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_cluster::controller::installation::Installation;
use muster_cluster::state::backup_log::BackupLog;
use muster_cluster::state::controllers::{Controllers, Member};
use muster_store::StoreError;
use muster_types::Timestamp;
use schemars::JsonSchema;
use serde::Serialize;

/// The state as a whole.
#[derive(Debug, Serialize, JsonSchema)]
pub struct StateOverview {
    pub version: Version,
    /// The URL of the database without user and password, or the state folder.
    pub place: String,
    /// Whether the state is in `PostgreSQL`.
    pub is_shared: bool,
    /// The address of the controller, if `muster state move` has installed it on a host.
    pub server: Option<String>,
    /// The controllers that have recently reached a shared state.
    pub controllers: Vec<SharingController>,
    /// When the last scheduled backup was made.
    pub backup_at: Option<Timestamp>,
    /// The health of the scheduled backups, if there are any.
    pub backups: Option<Condition>,
}

#[derive(Debug, Serialize, JsonSchema)]
pub struct SharingController {
    /// `HOST:PORT`.
    pub address: String,
    pub is_active: bool,
}

impl Document for StateOverview {}

pub fn overview(context: &Context) -> Result<StateOverview, Failure> {
    let server = context.shared()?;
    let all = server.as_ref().map(Controllers::read).transpose().map_err(StoreError::from)?.unwrap_or_default();
    let listed =
        |member: &Member| SharingController { address: member.to_string(), is_active: all.active() == Some(member) };
    let mut controllers: Vec<SharingController> = all.present.iter().map(listed).collect();
    controllers.sort_by(|one, other| one.address.cmp(&other.address));
    let log = BackupLog::read(&context.documents())?;
    Ok(StateOverview {
        version: VERSION,
        is_shared: server.is_some(),
        place: server.map_or_else(|| context.paths.state.display().to_string(), |server| server.location()),
        server: Installation::here(context)?.map(|installation| installation.server),
        controllers,
        backup_at: log.as_ref().and_then(|log| log.last_at),
        backups: log.map(|log| log.condition(Timestamp::now())),
    })
}
