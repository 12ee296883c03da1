//! Caches the specifications of tasks that are currently assigned to workers. The others are only on disk.

use std::collections::HashMap;
use std::sync::Arc;

use muster_sql::Connection;
use muster_task::{Items, TaskId, TaskSpec};

use crate::error::Fault;
use crate::rows::{Text, natural};

const KEPT_MAX: usize = 4096;

#[derive(Default)]
pub(crate) struct Specs {
    kept: HashMap<TaskId, Arc<CachedSpec>>,
}

pub(crate) struct CachedSpec {
    /// The specification as sent to workers.
    pub(crate) spec: Arc<TaskSpec>,
    pub(crate) items: Option<Items>,
}

impl Specs {
    pub(crate) fn put(&mut self, id: TaskId, mut spec: TaskSpec) -> Arc<CachedSpec> {
        if self.kept.len() >= KEPT_MAX {
            self.kept.clear();
        }
        // The only item of an array shares no files with others, which its worker must know.
        let items = if spec.count() > 1 { spec.items.take() } else { spec.items.clone() };
        spec.after.clear();
        spec.retry.clear();
        let kept = Arc::new(CachedSpec { spec: Arc::new(spec), items });
        self.kept.insert(id, Arc::clone(&kept));
        kept
    }

    /// Caches a newly accepted task, since it may be assigned immediately, unless many were accepted or it has files.
    pub(crate) fn offer(&mut self, id: TaskId, spec: TaskSpec) {
        if self.kept.len() < KEPT_MAX && spec.files.is_empty() {
            self.put(id, spec);
        }
    }

    /// Reads those that are missing with one request.
    pub(crate) fn prefetch(&mut self, connection: &Connection, ids: &[TaskId]) -> Result<(), Fault> {
        if ids.iter().all(|id| self.kept.contains_key(id)) {
            return Ok(());
        }
        if self.kept.len() + ids.len() > KEPT_MAX {
            self.kept.retain(|id, _| ids.contains(id));
        }
        let missing: Vec<_> = ids.iter().filter(|id| !self.kept.contains_key(id)).map(|id| id.0.to_string()).collect();
        let sql = format!("SELECT id, spec, item_values FROM task WHERE id IN ({})", missing.join(", "));
        for row in connection.query_once(&sql, &[])? {
            self.put(TaskId(natural(row.get(0)?)), Text { spec: row.get(1)?, values: row.get(2)? }.parse()?);
        }
        Ok(())
    }

    pub(crate) fn get(&mut self, connection: &Connection, id: TaskId) -> Result<Arc<CachedSpec>, Fault> {
        if let Some(kept) = self.kept.get(&id) {
            return Ok(Arc::clone(kept));
        }
        let spec = Text::read(connection, id)?.parse()?;
        Ok(self.put(id, spec))
    }

    pub(crate) fn drop(&mut self, id: TaskId) {
        self.kept.remove(&id);
    }
}
