//! Backups of data: their section of the cluster file, what owner and nodes tell each other, and which backups count, are
//! restored and are kept. See `docs/decisions/0128-backups-of-data.md`.

mod catalog;
mod messages;
mod node_settings;
mod retention;
mod schedule;
mod section;
mod ssh_keys;
mod status;

pub use catalog::{Catalog, Choice, Doubt, Identity, Record, RecordKind, Size, Snapshot};
pub use messages::{ChosenBackup, Fault, ListedBackup, Message, Order, Preparation, RestoreOrder, RestoreStage};
pub use node_settings::{
    Access, CACHE_FOLDER, Definition, FORMER_DATA, INCOMPLETE, KEPT_DEFAULTS_FILE, NodeSettings, PROGRAM, Repository,
    SERVER_ACCOUNT, SERVER_PORT, SERVER_UNIT, SERVICE_UNIT, SETTINGS_FILE, STATE_FOLDER, Served, Server, Source,
    TIMER_UNIT, UNIT_FOLDER, guard_name, is_own_file_or_unit,
};
pub use retention::Keep;
pub use schedule::{Schedule, parse_time, shown_time};
pub use section::{BackupSection, Settings, Target};
pub use ssh_keys::key_digests;
pub use status::{
    Attempt, DataStatus, LastBackup, LastTest, REPORT_FILE, Report, RepositoryStatus, STATUS_PART, Status,
};

/// The beginning of a text's SHA-256, for comparisons.
pub fn short_digest(text: &str) -> String {
    use sha2::Digest as _;
    hex::encode(&sha2::Sha256::digest(text)[..8])
}
