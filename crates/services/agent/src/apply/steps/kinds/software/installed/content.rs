//! Describes what is at a path, and recognises it later. Nodes store these types, so later versions must read them.

use std::ffi::OsString;
use std::io;
use std::io::Read as _;
use std::os::unix::ffi::OsStringExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::apply::steps::StepError;
use crate::apply::steps::safe_path::SafePath;

/// A path whose bytes are stored as characters, since JSON has no others and archives have any encoding.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(in crate::apply) struct Name(String);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(in crate::apply) enum Content {
    Folder,
    Link(Name),
    File {
        size: u64,
        /// Seconds and nanoseconds. A file with the same size and time is not read.
        modified: (i64, i64),
        /// `None` for the files of an image, where hashing would delay each new node.
        sha256: Option<String>,
    },
}

impl Name {
    pub(in crate::apply) fn of(path: &Path) -> Self {
        Self(path.as_os_str().as_encoded_bytes().iter().copied().map(char::from).collect())
    }

    pub(in crate::apply) fn path(&self) -> PathBuf {
        OsString::from_vec(self.0.chars().filter_map(|letter| u8::try_from(letter).ok()).collect()).into()
    }
}

impl Content {
    /// Reads no file. `None` if nothing is there.
    pub(in crate::apply) fn at(path: &Path) -> Result<Option<Self>, StepError> {
        let found = match path.symlink_metadata() {
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                return Ok(None);
            }
            found => found.map_err(StepError::read(path))?,
        };
        Ok(Some(if found.is_dir() {
            Self::Folder
        } else if found.is_symlink() {
            Self::Link(Name::of(&fs_err::read_link(path).map_err(StepError::read(path))?))
        } else {
            Self::File { size: found.len(), modified: (found.mtime(), found.mtime_nsec()), sha256: None }
        }))
    }

    pub(in crate::apply) fn hashed(path: &Path) -> Result<Option<Self>, StepError> {
        let mut content = Self::at(path)?;
        if let Some(Self::File { sha256, .. }) = &mut content {
            *sha256 = Some(sha256_of(path)?);
        }
        Ok(content)
    }

    /// Whether it is still at this path. A link to a folder can take the place of that folder.
    pub(in crate::apply) fn is_at(&self, path: &Path) -> Result<bool, StepError> {
        Ok(match (self, Self::at(path)?) {
            (Self::Folder, _) => path.is_dir(),
            (
                Self::File { size, modified, sha256 },
                Some(Self::File { size: size_now, modified: modified_now, .. }),
            ) => {
                *size == size_now && (*modified == modified_now || sha256.is_some() && *sha256 == sha256_of(path).ok())
            }
            (_, found) => found.as_ref() == Some(self),
        })
    }

    /// Compares only contents: two versions of an archive can have files of equal size and time.
    pub(in crate::apply) fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::File { sha256, .. }, Self::File { sha256: other, .. }) => sha256.is_some() && sha256 == other,
            _ => self == other,
        }
    }
}

pub(in crate::apply) fn sha256_of(path: &Path) -> Result<String, StepError> {
    let file = SafePath::find(path)?.map(|spot| spot.read()).transpose()?.flatten();
    let mut file = file.ok_or_else(|| StepError::read(path)(io::ErrorKind::NotFound.into()))?;
    let mut hash = Sha256::new();
    let mut buffer = vec![0; 64 << 10];
    loop {
        match file.read(&mut buffer).map_err(StepError::read(path))? {
            0 => return Ok(hex::encode(hash.finalize())),
            length => hash.update(&buffer[..length]),
        }
    }
}
