//! Restores the files that a cluster copies to its nodes, without holding them all in memory.

use muster_store::{COPIED_CONTENT, Documents, StoreError, Write};
use muster_store_sql::{KeptFile, each_kept_file};

use super::Backup;

const COMMIT_BYTES: usize = 4 << 20;

impl Backup {
    /// `cluster` has the documents of the cluster in the state. They are in use only when its record has been restored.
    pub(super) fn restore_content(&self, cluster: &Documents) -> Result<(), StoreError> {
        let target = cluster.at(COPIED_CONTENT);
        let prefix = target.full_name("");
        let mut writes = Vec::new();
        let mut bytes = 0;
        each_kept_file(&self.path, &|path| path.starts_with(&prefix), &mut |KeptFile { path, content }| {
            bytes += path.len() + content.len();
            writes.push(Write::put(&path[prefix.len()..], content));
            if bytes >= COMMIT_BYTES {
                target.commit(std::mem::take(&mut writes))?;
                bytes = 0;
            }
            Ok(())
        })?;
        if !writes.is_empty() {
            target.commit(writes)?;
        }
        Ok(())
    }
}
