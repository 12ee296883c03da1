//! Access keys. The administrator's is in a file that may be edited; of the others, only hashes are stored.

use std::io;
use std::path::{Path, PathBuf};

use muster_stdx::{create_private_dir, write_atomic};
use sha2::{Digest as _, Sha256};

pub(crate) struct Keys {
    pub(crate) admin_file: PathBuf,
    folder: PathBuf,
}

/// The holder of a key.
pub(crate) struct Owner {
    pub(crate) name: String,
    pub(crate) is_admin: bool,
}

pub(crate) fn new_id() -> String {
    muster_storage::uuid(rand::random())
}

pub(crate) fn hash(secret: &str) -> String {
    hex::encode(Sha256::digest(secret.trim()))
}

impl Keys {
    pub(crate) fn open(folder: &Path) -> io::Result<Self> {
        let keys = Self { admin_file: folder.join("admin.key"), folder: folder.join("keys") };
        create_private_dir(&keys.folder)?;
        if !keys.admin_file.exists() {
            write_atomic(&keys.admin_file, format!("{}\n", new_id()).as_bytes(), 0o600)?;
        }
        Ok(keys)
    }

    /// Compares hashes, so that the duration reveals nothing about a key.
    pub(crate) fn owner(&self, key: &str) -> Option<Owner> {
        let shown = Some(hash(key)).filter(|_| !key.trim().is_empty())?;
        let is_admin = fs_err::read_to_string(&self.admin_file).is_ok_and(|admin| hash(&admin) == shown);
        (is_admin || self.folder.join(&shown).exists()).then(|| Owner { name: shown[..32].to_owned(), is_admin })
    }

    /// `holder` says who gets it. Removing its file revokes it.
    pub(crate) fn create(&self, holder: &serde_json::Value) -> io::Result<String> {
        let key = new_id();
        write_atomic(&self.folder.join(hash(&key)), holder.to_string().as_bytes(), 0o600).map(|()| key)
    }
}
