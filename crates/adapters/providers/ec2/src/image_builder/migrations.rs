//! Imports what an interrupted build of an image has left in the cache before version 0.3.

use std::path::Path;

use muster_cloud::SCOPE_DOCUMENT;
use muster_provider::{Documents, ProviderError};

/// Without its record, the machine of that build would never be removed.
pub(crate) fn import_scope(folder: &Path, documents: &Documents) -> Result<(), ProviderError> {
    if let Ok(record) = fs_err::read(folder.join(SCOPE_DOCUMENT)) {
        documents.get_or_put(SCOPE_DOCUMENT, &record)?;
    }
    Ok(())
}
