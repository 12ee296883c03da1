//! Remembers where links led when a path was written, so that its removal cannot reach another file.

use std::path::{Path, PathBuf};

use super::change::{Change, target_key};
use super::file_systems::without_links;
use super::ledger::Ledger;
use crate::apply::steps::StepError;
use crate::apply::steps::files::resolve_path;

impl Ledger<'_> {
    fn target(&self, path: &Path) -> Result<Option<PathBuf>, StepError> {
        Ok(if let Some(Change::Target { target, .. }) = self.get(&target_key(path))? { Some(target) } else { None })
    }

    /// Most paths have no links, and need no record.
    pub(crate) fn record_target(&self, path: PathBuf) -> Result<(), StepError> {
        let target = without_links(&resolve_path(self.machine, path.clone())?);
        if *self.target(&path)?.as_ref().unwrap_or(&path) == target {
            return Ok(());
        }
        self.put(Change::Target { path, target })
    }

    /// Whether the path may now lead to another file than the one that was written.
    pub(super) fn is_redirected(&self, path: &Path) -> Result<bool, StepError> {
        let resolved = resolve_path(self.machine, path.to_owned())?;
        Ok(match self.target(path)? {
            Some(target) => target != without_links(&resolved) && (target.exists() || resolved.exists()),
            None => resolved != path && resolved.exists(),
        })
    }
}
