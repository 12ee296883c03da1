//! Named documents with revisions: keys, secrets, and all other lasting state that is not a record of a cluster or a node.

use std::fmt;
use std::sync::Arc;

use muster_types::ClusterName;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::types::{Revision, StoreError};

/// The prefix of everything that belongs to one cluster, and is deleted with it.
pub const CLUSTERS: &str = "clusters";
/// The prefix, within a cluster, of the files that are copied to nodes by hash. They may not fit into memory.
pub const COPIED_CONTENT: &str = "copied-content";
/// Attempts of an update. Each conflict means that another writer has succeeded.
const ATTEMPTS_MAX: usize = 1000;

#[derive(Clone, PartialEq, Eq)]
pub struct StoredDocument {
    /// Its parts are separated by `/`.
    pub name: String,
    /// The number of the commit that wrote it. No number is used twice, even if a document is deleted and created again.
    pub revision: Revision,
    pub content: Vec<u8>,
}

/// One step of a commit.
pub enum Write {
    /// Fails the commit with `StoreError::Conflict` unless the document has this revision; 0: unless it is absent.
    Expect {
        name: String,
        revision: Revision,
    },
    Put {
        name: String,
        content: Vec<u8>,
    },
    Remove {
        name: String,
    },
    /// Removes the documents whose names start with `prefix`, apart from the last `keep` in the order of names.
    Trim {
        prefix: String,
        keep: u32,
    },
}

/// What a commit survives once it has returned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Durability {
    PowerFailure,
    /// For frequent log entries, which should not wait for the disk.
    ProcessCrash,
}

/// Gets one document after the other. An error ends the scan.
pub type Visit<'a> = &'a mut dyn FnMut(StoredDocument) -> Result<(), StoreError>;

/// The storage behind [`Documents`]. Calls block. Lists are sorted by the bytes of the names.
pub trait DocumentStore: Send + Sync {
    fn get(&self, name: &str) -> Result<Option<StoredDocument>, StoreError>;

    /// The documents whose names start with `prefix`, as they were at one moment.
    fn list(&self, prefix: &str) -> Result<Vec<StoredDocument>, StoreError>;

    fn names(&self, prefix: &str) -> Result<Vec<String>, StoreError>;

    /// Visits all documents as they were at one moment, in any order, and holds only a few in memory.
    fn scan(&self, visit: Visit<'_>) -> Result<(), StoreError>;

    /// Carries out all steps in order, or none. Returns the revision of the documents that it has written.
    fn commit(&self, writes: Vec<Write>, durability: Durability) -> Result<Revision, StoreError>;
}

/// The documents below one prefix, to which all names are relative. Cheap to clone.
#[derive(Clone)]
pub struct Documents {
    store: Arc<dyn DocumentStore>,
    /// Empty, or ends with `/`.
    prefix: String,
}

impl Documents {
    pub fn new(store: Arc<dyn DocumentStore>) -> Self {
        Self { store, prefix: String::new() }
    }

    /// The documents below `part/`.
    #[must_use]
    pub fn at(&self, part: &str) -> Self {
        Self { store: Arc::clone(&self.store), prefix: format!("{}{part}/", self.prefix) }
    }

    #[must_use]
    pub fn cluster(&self, name: &ClusterName) -> Self {
        self.at(CLUSTERS).at(name.as_str())
    }

    /// The name with the prefix, as messages show it.
    pub fn full_name(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    pub fn get(&self, name: &str) -> Result<Option<StoredDocument>, StoreError> {
        Ok(self.store.get(&self.full_name(name))?.map(|found| StoredDocument { name: name.to_owned(), ..found }))
    }

    pub fn contains(&self, name: &str) -> Result<bool, StoreError> {
        Ok(self.get(name)?.is_some())
    }

    pub fn text(&self, name: &str) -> Result<Option<String>, StoreError> {
        let text = self.get(name)?.map(|found| String::from_utf8(found.content)).transpose();
        text.map_err(|_| self.damaged(name, "it is not text".to_owned()))
    }

    pub fn json<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, StoreError> {
        self.get(name)?.map(|found| self.parse(&found)).transpose()
    }

    /// Parses a document as JSON. The error does not quote the content, which may be secret.
    pub fn parse<T: DeserializeOwned>(&self, document: &StoredDocument) -> Result<T, StoreError> {
        serde_json::from_slice(&document.content).map_err(|error| {
            self.damaged(&document.name, format!("line {} is invalid at column {}", error.line(), error.column()))
        })
    }

    /// All documents, at any depth.
    pub fn list(&self) -> Result<Vec<StoredDocument>, StoreError> {
        let relative =
            |mut found: StoredDocument| StoredDocument { name: found.name.split_off(self.prefix.len()), ..found };
        Ok(self.store.list(&self.prefix)?.into_iter().map(relative).collect())
    }

    /// The same one by one and in any order, for documents that may not fit into memory. It reads the whole store.
    pub fn scan(&self, visit: Visit<'_>) -> Result<(), StoreError> {
        self.store.scan(&mut |found| match found.name.strip_prefix(&self.prefix) {
            Some(name) => visit(StoredDocument { name: name.to_owned(), ..found }),
            None => Ok(()),
        })
    }

    pub fn names(&self) -> Result<Vec<String>, StoreError> {
        Ok(self.store.names(&self.prefix)?.into_iter().map(|mut name| name.split_off(self.prefix.len())).collect())
    }

    pub fn is_empty(&self) -> Result<bool, StoreError> {
        Ok(self.names()?.is_empty())
    }

    /// Creates or replaces a document, whatever its revision is.
    pub fn put(&self, name: &str, content: impl Into<Vec<u8>>) -> Result<(), StoreError> {
        self.commit(vec![Write::put(name, content)]).map(drop)
    }

    pub fn put_json(&self, name: &str, value: &impl Serialize) -> Result<(), StoreError> {
        self.put(name, encode(value)?)
    }

    /// Creates a document unless it exists, and returns the stored content: concurrent callers get the same.
    pub fn get_or_put(&self, name: &str, content: &[u8]) -> Result<Vec<u8>, StoreError> {
        self.update(name, |found| {
            Ok(match found {
                Some(found) => (Vec::new(), found.content),
                None => (vec![Write::put(name, content)], content.to_vec()),
            })
        })
    }

    /// Commits the steps that `decide` derives from a document, and returns its result. Calls it again if another writer has
    /// changed that document meanwhile.
    pub fn update<R, E: From<StoreError>>(
        &self,
        name: &str,
        mut decide: impl FnMut(Option<StoredDocument>) -> Result<(Vec<Write>, R), E>,
    ) -> Result<R, E> {
        let mut attempts = 1;
        loop {
            let found = self.get(name)?;
            let revision = found.as_ref().map_or(0, |found| found.revision);
            let (mut writes, result) = decide(found)?;
            if writes.is_empty() {
                return Ok(result);
            }
            writes.insert(0, Write::Expect { name: name.to_owned(), revision });
            match self.commit(writes) {
                Ok(_) => return Ok(result),
                Err(StoreError::Conflict { .. }) if attempts < ATTEMPTS_MAX => attempts += 1,
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// `update` for JSON. An absent document has the default value; an unchanged value is not written.
    pub fn update_json<T, R>(&self, name: &str, mut change: impl FnMut(&mut T) -> R) -> Result<R, StoreError>
    where
        T: Default + Serialize + DeserializeOwned,
    {
        self.update(name, |found| {
            let mut value: T = found.map(|found| self.parse(&found)).transpose()?.unwrap_or_default();
            let before = encode(&value)?;
            let result = change(&mut value);
            let after = encode(&value)?;
            Ok((if after == before { Vec::new() } else { vec![Write::put(name, after)] }, result))
        })
    }

    /// Succeeds also if the document is absent.
    pub fn remove(&self, name: &str) -> Result<(), StoreError> {
        if self.contains(name)? {
            self.commit(vec![Write::Remove { name: name.to_owned() }])?;
        }
        Ok(())
    }

    /// Removes all documents, at any depth.
    pub fn clear(&self) -> Result<(), StoreError> {
        if !self.is_empty()? {
            self.commit(vec![Write::clear()])?;
        }
        Ok(())
    }

    /// Carries out all steps or none. When it returns, they are on disk.
    pub fn commit(&self, writes: Vec<Write>) -> Result<Revision, StoreError> {
        self.commit_with(writes, Durability::PowerFailure)
    }

    pub fn commit_with(&self, mut writes: Vec<Write>, durability: Durability) -> Result<Revision, StoreError> {
        for write in &mut writes {
            let (Write::Expect { name, .. }
            | Write::Put { name, .. }
            | Write::Remove { name }
            | Write::Trim { prefix: name, .. }) = write;
            name.insert_str(0, &self.prefix);
        }
        self.store.commit(writes, durability)
    }

    fn damaged(&self, name: &str, detail: String) -> StoreError {
        StoreError::Damaged { name: self.full_name(name), detail }
    }
}

impl Write {
    pub fn put(name: impl Into<String>, content: impl Into<Vec<u8>>) -> Self {
        Self::Put { name: name.into(), content: content.into() }
    }

    pub fn json(name: impl Into<String>, value: &impl Serialize) -> Result<Self, StoreError> {
        Ok(Self::put(name, encode(value)?))
    }

    /// Removes all documents of the handle that commits it.
    pub fn clear() -> Self {
        Self::Trim { prefix: String::new(), keep: 0 }
    }
}

/// `name` is the full name of a document.
pub fn is_copied_content(name: &str) -> bool {
    matches!(name.splitn(4, '/').collect::<Vec<_>>()[..], [CLUSTERS, _, COPIED_CONTENT, _])
}

fn encode(value: &impl Serialize) -> Result<Vec<u8>, StoreError> {
    serde_json::to_vec(value).map_err(|error| StoreError::Io { operation: "encode a document", source: error.into() })
}

impl fmt::Debug for StoredDocument {
    /// Leaves out the content, which may be secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Document").field("name", &self.name).field("revision", &self.revision).finish_non_exhaustive()
    }
}

impl fmt::Debug for Documents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Documents").field("prefix", &self.prefix).finish_non_exhaustive()
    }
}
