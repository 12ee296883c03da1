//! The interface of storage systems. Each call is one attempt, and may be repeated.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use muster_types::{Redacted, Timestamp};
use serde::{Deserialize, Serialize};

use crate::Result;
use crate::location::{join, parent};
use crate::systems::Spool;

/// Begins the names of incomplete files.
const PARTIAL: &str = ".muster-part-";

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Kind {
    #[default]
    File,
    Folder,
    /// A socket, a device, or a link that leads to no file.
    Special,
    /// Its real name is not valid UTF-8.
    Misnamed,
}

/// A file or folder.
#[derive(Debug, Clone, Default)]
pub struct Entry {
    /// Its path below the listed folder.
    pub name: String,
    pub kind: Kind,
    pub size: u64,
    pub modified: Option<Timestamp>,
    pub mode: Option<u32>,
    /// Changes with the content.
    pub(crate) version: Option<String>,
    /// Of the whole content, in hexadecimal.
    pub(crate) md5: Option<String>,
    pub(crate) crc32: Option<u32>,
    /// The time of the file that it is a copy of.
    pub(crate) source_modified: Option<Timestamp>,
}

impl Entry {
    pub(crate) fn folder(name: impl Into<String>) -> Self {
        Self { name: name.into(), kind: Kind::Folder, ..Self::default() }
    }

    pub fn is_folder(&self) -> bool {
        self.kind == Kind::Folder
    }

    /// Equal for the same content of the same file.
    pub(crate) fn identity(&self) -> String {
        format!("{} {:?} {:?}", self.size, self.modified, self.version)
    }
}

/// A file that is about to be read.
pub(crate) struct Source {
    pub(crate) entry: Entry,
    /// Its content, if the system cannot send parts of it.
    pub(crate) download: Option<Arc<std::fs::File>>,
}

/// A file that is being written. It gets its name when it is complete.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Upload {
    pub(crate) path: String,
    /// Unique, and the same when the transfer is resumed.
    pub(crate) token: String,
    /// From `System::begin`.
    pub(crate) id: Option<String>,
    /// Whether its parts come from `System::copy_part`.
    pub(crate) is_copy: bool,
}

impl Upload {
    /// The name of the incomplete file, in the same folder.
    pub(crate) fn partial_path(&self) -> String {
        join(parent(&self.path), &format!("{PARTIAL}{}", self.token))
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Part {
    /// From 1.
    pub(crate) number: u64,
    pub(crate) range: Range<u64>,
    pub(crate) crc32: u32,
    /// What the system has returned for it.
    pub(crate) tag: String,
}

impl Part {
    pub(crate) fn size(&self) -> u64 {
        self.range.end - self.range.start
    }

    /// The only part of a small file.
    pub(crate) fn whole(data: &[u8]) -> Self {
        Self { number: 1, range: 0..data.len() as u64, crc32: crc32fast::hash(data), tag: String::new() }
    }
}

/// The checksum of a file, from those of all its parts in order.
pub(crate) fn crc32_of(parts: &[Part]) -> u32 {
    let mut whole = crc32fast::Hasher::new();
    for part in parts {
        whole.combine(&crc32fast::Hasher::new_with_initial_len(part.crc32, part.size()));
    }
    whole.finalize()
}

/// What a system can do.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Features {
    /// Whether it stores objects: folders exist only as beginnings of names, and `list` can be recursive.
    pub(crate) is_flat: bool,
    pub(crate) parts_max: u64,
    /// Whether `copy_part` works.
    pub(crate) copies_parts: bool,
}

#[async_trait]
pub(crate) trait System: Send + Sync {
    fn features(&self) -> Features {
        Features { is_flat: false, parts_max: 1 << 20, copies_parts: false }
    }

    /// Fails with `NotFound` if there is neither a file nor a folder.
    async fn stat(&self, path: &str) -> Result<Entry>;

    /// `is_recursive` is true only for flat systems.
    async fn list(&self, folder: &str, is_recursive: bool) -> Result<Vec<Entry>>;

    /// Completes what a listing has said about a file.
    async fn open(&self, _path: &str, entry: &Entry) -> Result<Source> {
        Ok(Source { entry: entry.clone(), download: None })
    }

    /// Fails with `Changed` if the file is no longer the one that `entry` describes.
    async fn read(&self, path: &str, entry: &Entry, range: Range<u64>) -> Result<Bytes>;

    /// Writes a small file.
    async fn put(&self, upload: &Upload, source: &Entry, data: Bytes) -> Result<()> {
        let part = Part::whole(&data);
        self.begin(upload, source).await?;
        self.write_part(upload, &part, data).await?;
        self.finish(upload, source, &[part]).await
    }

    /// A system that cannot write parts has this instead of the next three, and sends the whole file in `finish`.
    fn spool(&self) -> &Spool {
        unreachable!("the system writes parts itself")
    }

    /// Returns the id of the upload, if the system has ids.
    async fn begin(&self, upload: &Upload, source: &Entry) -> Result<String> {
        self.spool().begin(upload, source).await
    }

    /// Returns the tag of the part.
    async fn write_part(&self, upload: &Upload, part: &Part, data: Bytes) -> Result<String> {
        self.spool().write_part(upload, part, data).await
    }

    /// Those of the parts of an interrupted upload that are intact. Fails with `NotFound` if the upload is gone.
    async fn confirm(&self, upload: &Upload, parts: &[Part]) -> Result<Vec<Part>> {
        self.spool().confirm(upload, parts).await
    }

    /// Gives the file its name.
    async fn finish(&self, upload: &Upload, source: &Entry, parts: &[Part]) -> Result<()>;

    /// Removes everything that an upload has written, also if its id is unknown.
    async fn abort(&self, upload: &Upload) -> Result<()>;

    /// Has the server copy one of its files. Returns whether it can do that.
    async fn copy(&self, _from: &str, _source: &Entry, _to: &Upload) -> Result<bool> {
        Ok(false)
    }

    /// The same for a part; returns its tag.
    async fn copy_part(&self, _from: &str, _source: &Entry, _to: &Upload, _part: &Part) -> Result<String> {
        unreachable!("the features say that it cannot copy parts")
    }

    /// Returns whether it can rename files.
    async fn rename(&self, _from: &str, _to: &str) -> Result<bool> {
        Ok(false)
    }

    /// Also creates its parents. Succeeds if it exists.
    async fn make_folder(&self, path: &str) -> Result<()>;

    /// Removes a file, or an empty folder.
    async fn remove(&self, path: &str, kind: Kind) -> Result<()>;

    /// A URL at which anybody can read the file for some time, if the system has such URLs.
    async fn presign(&self, _path: &str, _valid: Duration) -> Result<Option<Redacted<String>>> {
        Ok(None)
    }
}
