//! Examines a state from before `documents.db` without migrating it.

use std::path::Path;

use muster_sql::{existing, version_of};
use muster_store::{Lease, LeaseHolder, StoreError};
use muster_types::Timestamp;

use crate::error::Fault;
use crate::lease::is_free;

/// The leases that are held in a state of version 1 or 2, as seen by the process `me`. `None` for any other state.
pub fn leases_of_old_format(path: &Path, me: &LeaseHolder) -> Result<Option<Vec<Lease>>, StoreError> {
    if !path.exists() {
        return Ok(None);
    }
    let connection = existing(path)?;
    let read = || -> Result<_, Fault> {
        if !matches!(version_of(&connection)?, (1 | 2, _)) {
            return Ok(None);
        }
        let mut leases = Vec::new();
        let mut statement = connection.prepare("SELECT held FROM lease WHERE held IS NOT NULL")?;
        for text in statement.query_map((), |row| row.get::<_, String>(0))? {
            leases.push(serde_json::from_str(&text?)?);
        }
        leases.retain(|lease| !is_free(lease, me, Timestamp::now()));
        Ok(Some(leases))
    };
    read().map_err(|fault| fault.during("read the leases"))
}
