//! Backs up the state for a command, and removes what killed backups have left.

use std::path::Path;
use std::time::Duration;

use muster_app::error::Failure;
use muster_sql::Key;
use muster_store::StoreError;

use crate::context::Context;
use crate::store::backup_file::{TEMPORARY, Written, write_state};

/// No backup takes this long.
const ABANDONED_AFTER: Duration = Duration::from_hours(6);

/// Other commands may run meanwhile. The file appears only when it is complete. Blocks.
pub fn write(file: &Path, key: Option<&Key>, context: &Context) -> Result<Written, Failure> {
    write_part(file, key, &|_| true, context)
}

/// The same with only those documents and files whose names `is_wanted` accepts.
pub(crate) fn write_part(
    file: &Path,
    key: Option<&Key>,
    is_wanted: &dyn Fn(&str) -> bool,
    context: &Context,
) -> Result<Written, Failure> {
    // Creates or converts the state.
    context.store()?;
    if let Some(server) = context.shared()? {
        super::rollback::warn_of_replica(&server, context)?;
    }
    write_state(file, key, is_wanted, &context.paths, &context.documents)
}

/// Fails unless the file can encrypt backups.
pub fn check_key(file: &Path) -> Result<(), StoreError> {
    Ok(Key::read(file).map(drop)?)
}

/// Removes what killed backups have left in the state folder.
pub fn remove_unfinished(context: &Context) {
    for entry in fs_err::read_dir(&context.paths.state).into_iter().flatten().flatten() {
        let age = entry.metadata().and_then(|found| found.modified()).ok().and_then(|at| at.elapsed().ok());
        if entry.file_name().to_string_lossy().starts_with(TEMPORARY) && age.is_some_and(|age| age > ABANDONED_AFTER) {
            fs_err::remove_dir_all(entry.path()).ok();
        }
    }
}
