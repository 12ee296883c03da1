//! Records the keys of scheduled backups that a thief or a former operator may have. No backup is written with them any more.

use std::collections::BTreeSet;

use muster_app::error::Failure;
use muster_sql::Key;

use super::installation::Installation;
use crate::context::Context;
use crate::state::backup_log::{BackupLog, is_key_of, key_check, new_key_command};

/// A set of texts like `BackupLog::key_check`. Unlike the log, it moves with the state, and outlasts a change of the target.
const DOCUMENT: &str = "controller/exposed-backup-keys.json";
/// Where `muster state move` puts the key, below the state folder.
pub const KEY_FILE: &str = "controller/backup.key";

/// The keys that `muster state move` has set for the scheduled backups. People have them on their computers.
pub struct LentKeys {
    checks: BTreeSet<String>,
    /// The command that gives the backups another key.
    pub remedy: String,
}

impl LentKeys {
    /// `None` if there are none.
    pub fn find(context: &Context) -> Result<Option<Self>, Failure> {
        let Some(Installation { server, .. }) = Installation::read(context)? else { return Ok(None) };
        let log = BackupLog::read(&context.documents())?;
        let remedy = new_key_command(&server, log.as_ref().map_or("URL", |log| &log.target));
        // No backup may have been written with it yet. A controller does not start with a key that it cannot read.
        let of_file = Key::read(&context.paths.state.join(KEY_FILE)).ok().map(|key| key_check(&key));
        let checks: BTreeSet<String> = log.and_then(|log| log.key_check).into_iter().chain(of_file).collect();
        Ok((!checks.is_empty()).then_some(Self { checks, remedy }))
    }

    pub fn mark_exposed(&self, context: &Context) -> Result<(), Failure> {
        let add = |known: &mut BTreeSet<String>| known.extend(self.checks.iter().cloned());
        Ok(context.documents().update_json(DOCUMENT, add)?)
    }
}

pub fn is_exposed(key: &Key, context: &Context) -> Result<bool, Failure> {
    let checks: BTreeSet<String> = context.documents().json(DOCUMENT)?.unwrap_or_default();
    Ok(checks.iter().any(|check| is_key_of(check, key)))
}
