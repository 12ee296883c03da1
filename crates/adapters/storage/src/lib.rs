//! Reads, writes and copies files in storage systems that URLs name: S3, Swift, SFTP, HTTP, `WebDAV`, and this machine.
//!
//! A [`Place`] is a path in one of them. [`copy`] transfers files between places in parallel parts, and records each part so that
//! it can resume. [`Transfers`] keeps these records, and runs copies in the background.

mod access;
mod compare;
mod copy;
mod error;
mod excludes;
mod location;
mod pace;
mod place;
mod progress;
mod system;
mod systems;
mod task_data;
mod transfers;

pub use access::{Access, Login, SwiftSession};
pub use compare::{Comparison, Difference, compare};
pub use copy::{Change, CopyOptions, FileFailure, Report, copy};
pub use error::{ErrorKind, Result, StorageError};
pub use excludes::Excludes;
pub use location::{Location, is_url};
pub use pace::Pace;
pub use place::{Connector, Keystone, Place};
pub use progress::{Counts, Progress};
pub use system::{Entry, Kind};
pub use systems::PASSWORD_VARIABLE;
pub use task_data::{InputCache, store_output};
pub use transfers::{Order, State, Transfer, Transfers, uuid};
