//! Reads, writes and copies files in storage systems that URLs name: S3, Swift, SFTP, HTTP, `WebDAV`, and this machine.
//!
//! A [`StoragePath`] is a path in one of them. [`copy`] transfers files between places in parallel parts, and records each part so that
//! it can resume. [`Transfers`] keeps these records, and runs copies in the background.

mod access;
mod checksum;
mod compare;
mod copy;
mod entry;
mod error;
mod excludes;
mod listing;
pub mod local;
mod location;
pub mod name;
mod pace;
mod place;
pub mod plan;
mod progress;
mod shared;
mod survey;
mod system;
mod systems;
mod task_data;
mod transfers;

pub use access::{Access, Login, SwiftSession};
pub use compare::{Comparison, Difference, compare};
pub use copy::{Change, CopyOptions, FileFailure, Report, copy};
pub use entry::{Agreement, Entry, Kind};
pub use error::{ErrorKind, Result, StorageError};
pub use excludes::Excludes;
pub use listing::{Entries, Listing};
pub use location::{Location, is_url};
pub use pace::Pace;
pub use place::{Connector, Keystone, NodeReader, Sessions, StoragePath};
pub use progress::{Counts, Progress};
pub use shared::SharedDownloads;
pub use survey::{Scope, Survey};
pub use systems::{PASSWORD_VARIABLE, serve_files};
pub use task_data::{ContainerFolder, Fetched, InputCache, InputTarget, InputUse, files_below, store_output};
pub use transfers::{CopyRequest, State, Transfer, Transfers, uuid};
