//! The state store in an `SQLite` file or in `PostgreSQL`: records of clusters, and leases that give each cluster a single writer.
//!
//! One thread owns the connection. Writes that wait at the same time share one transaction, so that a hundred nodes
//! cost a few disk flushes and not a hundred. Each has its own savepoint, so that a failed write does not
//! affect the others. A write returns after the commit has reached the disk.

mod backup;
mod change_watch;
mod documents;
pub mod encrypted_file;
mod error;
mod lease;
pub mod migrations;
mod rows;
mod schema;
mod shrink;
mod store;
mod worker;

pub use backup::{Keep, KeptFile, add_queue, back_up, each_kept_file, extract_queue, has_queue, kept_files, snapshot};
pub use change_watch::CommitWatcher;
pub use documents::{SqlDocuments, documents};
pub use lease::{held_leases, release_own_leases, release_own_leases_in_file, skip_generations};
pub use schema::{DOCUMENTS, DOCUMENTS_FILE, RECORDS};
pub use store::{Clock, SqlStore};

#[cfg(test)]
mod tests;
