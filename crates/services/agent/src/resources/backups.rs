//! Reports what the node's program for backups has recorded, and removes that when its backups have ended.

use std::io;
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use muster_api::StatusReply;
use muster_backup::{
    CACHE_FOLDER, FORMER_DATA, NodeSettings, REPORT_FILE, SETTINGS_FILE, STATE_FOLDER, STATUS_PART, Status,
};

use crate::node::Node;
use crate::node::records;
use crate::parts::{Parts, StatusPart};

struct Backups(Arc<Node>);

pub(crate) fn add(parts: &mut Parts) {
    parts.status(Backups(Arc::clone(&parts.node)));
}

/// Once the node makes and stores no backups. What restores have moved aside stays.
pub(crate) fn remove_leftovers(root: &Path) -> io::Result<()> {
    let [settings, state, cache] = [SETTINGS_FILE, STATE_FOLDER, CACHE_FOLDER].map(|path| root.join(&path[1..]));
    if !state.exists() || settings.try_exists()? {
        return Ok(());
    }
    let entries = fs_err::read_dir(&state)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    let (kept, own): (Vec<_>, Vec<_>) = (entries.into_iter())
        .partition(|path| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(FORMER_DATA)));
    for path in own.into_iter().chain(cache.exists().then_some(cache)) {
        if path.is_dir() { fs_err::remove_dir_all(path) } else { fs_err::remove_file(path) }?;
    }
    if kept.is_empty() { fs_err::remove_dir(state) } else { Ok(()) }
}

#[async_trait]
impl StatusPart for Backups {
    async fn fill(&self, status: &mut StatusReply, _drift: bool) {
        let inside = |path: &str| self.0.root.join(path.trim_start_matches('/'));
        // Damaged settings are drift, and the program for backups replaces a damaged report.
        let Some(settings) = records::read_or_ignore::<NodeSettings>(&inside(SETTINGS_FILE)) else { return };
        let report = records::read_or_ignore(&inside(STATE_FOLDER).join(REPORT_FILE)).unwrap_or_default();
        status.parts.insert(STATUS_PART.to_owned(), serde_json::json!(Status::new(&settings, report)));
    }
}
