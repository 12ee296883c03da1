//! Keeps documents in memory, for tests and for data that must not be stored yet.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::documents::{DocumentStore, Documents, Durability, StoredDocument, Visit, Write};
use crate::types::{Revision, StoreError};

#[derive(Default, Clone)]
struct Memory {
    revision: Revision,
    documents: BTreeMap<String, StoredDocument>,
}

impl Documents {
    /// An empty store that lasts as long as its handles.
    pub fn in_memory() -> Self {
        Self::new(Arc::new(Mutex::new(Memory::default())))
    }
}

impl Memory {
    fn names(&self, prefix: &str) -> Vec<String> {
        self.documents.keys().filter(|name| name.starts_with(prefix)).cloned().collect()
    }

    fn apply(&mut self, write: Write) -> Result<(), StoreError> {
        match write {
            Write::Expect { name, revision } => {
                let found = self.documents.get(&name).map_or(0, |found| found.revision);
                if found != revision {
                    return Err(StoreError::Conflict { what: name, expected: revision, found });
                }
            }
            Write::Put { name, content } => {
                self.documents.insert(name.clone(), StoredDocument { name, revision: self.revision, content });
            }
            Write::Remove { name } => drop(self.documents.remove(&name)),
            Write::Trim { prefix, keep } => {
                for name in self.names(&prefix).iter().rev().skip(keep as usize) {
                    self.documents.remove(name);
                }
            }
        }
        Ok(())
    }
}

impl DocumentStore for Mutex<Memory> {
    fn get(&self, name: &str) -> Result<Option<StoredDocument>, StoreError> {
        Ok(self.lock().documents.get(name).cloned())
    }

    fn list(&self, prefix: &str) -> Result<Vec<StoredDocument>, StoreError> {
        Ok(self.lock().documents.values().filter(|found| found.name.starts_with(prefix)).cloned().collect())
    }

    fn names(&self, prefix: &str) -> Result<Vec<String>, StoreError> {
        Ok(self.lock().names(prefix))
    }

    fn scan(&self, visit: Visit<'_>) -> Result<(), StoreError> {
        self.list("")?.into_iter().try_for_each(visit)
    }

    fn commit(&self, writes: Vec<Write>, _: Durability) -> Result<Revision, StoreError> {
        let mut current = self.lock();
        let mut next = current.clone();
        next.revision += 1;
        writes.into_iter().try_for_each(|write| next.apply(write))?;
        *current = next;
        Ok(current.revision)
    }
}
