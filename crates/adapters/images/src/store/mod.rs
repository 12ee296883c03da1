//! The folder of images: stores layers, and finds them by name and packages.
//!
//! ```text
//! layers/ID/root      files to stack; appear and vanish by renaming layers/ID
//! layers/ID/layer.json
//! current/KEY         the current ID for a name, or for a base with packages; a refresh changes it
//! refs/ID/…           machines that use the layer
//! lock                shared while images and machines are created; exclusive while something is removed
//! locks/KEY           held while the image is built; KEY.at has the progress
//! .making-KEY/        a build in progress; if its lock is free, a leftover of an interrupted build
//! .removing-NAME/     being deleted by the process that holds the lock `removing`
//! ```

pub(crate) mod disks;
pub(crate) mod lock;
pub(crate) mod network_images;
pub(crate) mod refs;
pub(crate) mod removal;

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use muster_provider::{BuiltImage, ImageContent, ImageContext, ImageId, ProviderError};
use muster_stdx::{FileLock, LockMode};
use muster_sys::user::remove_tree;
use muster_types::Timestamp;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::store::lock::lock;
use crate::store::refs::MachineRef;
use crate::worker::base;
use crate::{DEBIAN_12, HOST, IMAGES, Release};

/// Version of the file formats here.
const VERSION: u32 = 1;
/// Version of the way layers are built: another number results in other images.
const PROCEDURE: u32 = 1;
/// Marks the keys of imported images.
const IMPORTED: &str = ".imported";
/// The file beside a layer's files.
const RECORD: &str = "layer.json";
pub(crate) const MAKING: &str = ".making-";
pub(crate) const REMOVING: &str = ".removing-";
/// A removal holds the lock only for a few renames.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// The layers that form a node's root.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Layers {
    /// Top first.
    pub lower: Vec<PathBuf>,
    pub ids: Vec<ImageId>,
}

#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error("there is no image `{0}`")]
    Unknown(String),
    #[error("there is no image `{0}` for virtual machines")]
    UnknownDisk(String),
    #[error("cannot read the image folder")]
    Read(#[source] io::Error),
    #[error("cannot write to the image folder")]
    Write(#[source] io::Error),
    #[error("the image folder is in use: {0}")]
    Busy(&'static str),
}

impl StoreError {
    /// The error of a provider that creates a machine.
    pub fn for_create(self) -> ProviderError {
        ProviderError::permanent("create", "cannot use its image").hint(self.hint()).source(self)
    }

    pub(crate) fn hint(&self) -> String {
        match self {
            Self::Unknown(_) => {
                format!("available are {}, and images imported by `muster image import NAME FILE`", IMAGES.join(", "))
            }
            Self::UnknownDisk(name) => {
                format!("use {DEBIAN_12}, or import it: `muster image import {name} FILE.qcow2`")
            }
            Self::Read(_) | Self::Write(_) => "check that the folder is writable and its disk is not full".to_owned(),
            Self::Busy(_) => "try again when that is finished".to_owned(),
        }
    }
}

/// The stored description of a layer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LayerRecord {
    pub(crate) version: u32,
    pub(crate) id: ImageId,
    pub(crate) image: String,
    /// The layer below it; `None` for a base.
    pub(crate) base: Option<ImageId>,
    pub(crate) packages: ImageContent,
    pub(crate) bytes: u64,
    pub(crate) built_at: Timestamp,
    /// Set for imported images: they cannot be rebuilt here.
    #[serde(default)]
    pub(crate) imported: bool,
}

impl LayerRecord {
    /// The id is derived from the content, once that is known.
    pub(crate) fn new(image: &str, base: Option<&ImageId>, packages: Option<&ImageContent>, bytes: u64) -> Self {
        Self {
            version: VERSION,
            id: ImageId(String::new()),
            image: image.to_owned(),
            base: base.cloned(),
            packages: packages.cloned().unwrap_or_default(),
            bytes,
            built_at: Timestamp::now(),
            imported: false,
        }
    }
}

/// A layer that was just built.
#[derive(Debug)]
pub(crate) struct NewLayer {
    pub(crate) key: String,
    pub(crate) record: LayerRecord,
    /// The installed packages: the same content results in the same id.
    pub(crate) content: String,
}

#[derive(Debug, Clone)]
pub struct Store {
    pub(crate) folder: PathBuf,
    pub(crate) cache: PathBuf,
}

impl Store {
    pub(crate) fn new(context: &ImageContext) -> Self {
        Self { folder: context.images_dir.clone(), cache: context.cache_dir.clone() }
    }

    /// Whether an image of this name was imported as one whose nodes install their packages themselves.
    pub fn is_imported(&self, image: &str) -> bool {
        self.folder.join("current").join(imported_key(image)).symlink_metadata().is_ok()
    }

    /// The release that an image is built from. An image that was imported before its name was built in keeps that name.
    pub(crate) fn release(&self, image: &str) -> Option<Release> {
        Release::of_image(image).filter(|_| !self.is_imported(image))
    }

    /// The layers for a node with this image and these packages; `None` if they have not been built.
    pub fn layers(&self, image: &str, content: &ImageContent) -> Result<Option<Layers>, StoreError> {
        match image {
            HOST => return Ok(Some(Layers::default())),
            built if self.release(built).is_some() => {}
            other => {
                let record = self.current(&imported_key(other))?;
                let record = record.ok_or_else(|| StoreError::Unknown(other.to_owned()))?;
                return Ok(Some(Layers { lower: vec![self.root(&record.id)], ids: vec![record.id] }));
            }
        }
        let Some(base) = self.current(&base_key(image))? else { return Ok(None) };
        let mut layers = Layers { lower: vec![self.root(&base.id)], ids: vec![base.id.clone()] };
        if !content.is_empty() {
            let Some(layer) = self.current(&layer_key(&base.id, content))? else { return Ok(None) };
            layers.lower.insert(0, self.root(&layer.id));
            layers.ids.insert(0, layer.id);
        }
        Ok(Some(layers))
    }

    /// While this lock is held, neither images nor machines are created.
    pub(crate) async fn hold_exclusive(&self) -> Result<FileLock, StoreError> {
        fs_err::create_dir_all(&self.folder).map_err(StoreError::Write)?;
        let held = lock(&self.lock(), LockMode::Exclusive, LOCK_TIMEOUT).await.map_err(StoreError::Write)?;
        held.ok_or(StoreError::Busy("an image or a machine is being created"))
    }

    pub(crate) fn lock(&self) -> PathBuf {
        self.folder.join("lock")
    }

    /// While this lock is held, nothing is removed.
    pub async fn hold(&self) -> Result<FileLock, StoreError> {
        fs_err::create_dir_all(&self.folder).map_err(StoreError::Write)?;
        let held = lock(&self.lock(), LockMode::Shared, LOCK_TIMEOUT).await.map_err(StoreError::Write)?;
        held.ok_or(StoreError::Busy("images are being removed"))
    }

    /// Records that a machine that is about to be created needs these layers. The caller holds the store until it exists.
    pub fn refer(&self, layers: &Layers, machine: &MachineRef) -> Result<(), StoreError> {
        let refs = self.refs();
        layers.ids.iter().try_for_each(|id| machine.write(&refs, id)).map_err(StoreError::Write)
    }

    /// The record that a name, or a base with packages, currently refers to.
    pub(crate) fn current(&self, key: &str) -> Result<Option<LayerRecord>, StoreError> {
        let text = match fs_err::read_to_string(self.folder.join("current").join(key)) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(StoreError::Read(error)),
        };
        self.record(&ImageId(text.trim().to_owned()))
    }

    pub(crate) fn record(&self, id: &ImageId) -> Result<Option<LayerRecord>, StoreError> {
        let text = match fs_err::read(self.layer(id).join(RECORD)) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(StoreError::Read(error)),
        };
        let record = serde_json::from_slice(&text).map_err(|error| StoreError::Read(io::Error::other(error)))?;
        Ok(Some(record).filter(|record: &LayerRecord| record.version == VERSION))
    }

    pub(crate) fn layer(&self, id: &ImageId) -> PathBuf {
        self.folder.join("layers").join(&id.0)
    }

    /// Machines that use the layer.
    pub(crate) fn machines_of(&self, id: &ImageId) -> Result<Vec<MachineRef>, StoreError> {
        refs::of_layer(&self.refs(), id).map_err(StoreError::Read)
    }

    pub(crate) fn root(&self, id: &ImageId) -> PathBuf {
        self.layer(id).join("root")
    }

    pub(crate) fn refs(&self) -> PathBuf {
        self.folder.join("refs")
    }

    pub(crate) fn lock_of(&self, key: &str) -> PathBuf {
        self.folder.join("locks").join(key)
    }

    pub(crate) fn progress_of(&self, key: &str) -> PathBuf {
        self.folder.join("locks").join(format!("{key}.at"))
    }

    pub(crate) fn making(&self, key: &str) -> PathBuf {
        self.folder.join(format!("{MAKING}{key}"))
    }

    /// Names the download folder of a build: several stores may share a cache.
    pub(crate) fn download_name(&self, key: &str) -> String {
        format!("{}{key}", self.download_prefix())
    }

    pub(crate) fn download_prefix(&self) -> String {
        format!("{}-", short(&Sha256::digest(self.folder.as_os_str().as_encoded_bytes())))
    }

    /// Creates the folders of the store and of the cache.
    pub(crate) fn prepare(&self) -> Result<(), StoreError> {
        for name in ["layers", "current", "refs", "locks"] {
            fs_err::create_dir_all(self.folder.join(name)).map_err(StoreError::Write)?;
        }
        fs_err::create_dir_all(&self.cache).map_err(StoreError::Write)
    }

    /// Creates an empty folder to build an image in. The caller holds its lock.
    pub(crate) fn remake_making(&self, key: &str) -> Result<(), StoreError> {
        let making = self.making(key);
        remove_tree(&making).map_err(StoreError::Write)?;
        for name in ["work", "layer"] {
            fs_err::create_dir_all(making.join(name)).map_err(StoreError::Write)?;
        }
        Ok(())
    }

    /// Removes leftovers of a failed image build. If that fails, a later sweep does it.
    pub(crate) fn remove_making(&self, key: &str) {
        if let Err(error) = remove_tree(&self.making(key)) {
            tracing::warn!(%error, "cannot remove the leftovers of a failed image build");
        }
    }

    /// Publishes a layer. Its files are flushed to disk before it gets its name, so that after a power failure it is
    /// complete or absent.
    pub(crate) fn publish(&self, new: NewLayer, making: &Path) -> Result<LayerRecord, StoreError> {
        let NewLayer { key, mut record, content } = new;
        let base = record.base.as_ref().map(ToString::to_string).unwrap_or_default();
        let packages = Vec::from_iter(record.packages.entries()).join(" ");
        record.id = ImageId(short(&Sha256::digest(format!("{}\n{base}\n{packages}\n{content}", procedure()))));
        let text = serde_json::to_vec(&record).map_err(|error| StoreError::Write(io::Error::other(error)))?;
        if self.record(&record.id)?.is_some() {
            // A layer with the same content exists: it stays, because machines may use it.
            muster_stdx::write_atomic(&self.layer(&record.id).join(RECORD), &text, 0o644).map_err(StoreError::Write)?;
        } else {
            self.install(&record, &text, &making.join("layer")).map_err(StoreError::Write)?;
        }
        let pointer = self.folder.join("current").join(key);
        muster_stdx::write_atomic(&pointer, record.id.0.as_bytes(), 0o644).map_err(StoreError::Write)?;
        remove_tree(making).map_err(StoreError::Write)?;
        Ok(record)
    }

    fn install(&self, record: &LayerRecord, text: &[u8], layer: &Path) -> io::Result<()> {
        muster_stdx::write_atomic(&layer.join(RECORD), text, 0o644)?;
        nix::unistd::syncfs(fs_err::File::open(layer)?.file())?;
        // There may be a layer in another format.
        self.unpublish(&record.id)?;
        fs_err::rename(layer, self.layer(&record.id))?;
        fs_err::File::open(self.folder.join("layers"))?.sync_all()
    }

    /// Removes a layer's name. Deleting its files takes longer and is left to `removal::clear`.
    pub(crate) fn unpublish(&self, id: &ImageId) -> io::Result<()> {
        self.set_aside(&self.layer(id), &id.0)
    }

    /// Renames a folder so that it is deleted later. Does nothing if it does not exist.
    pub(crate) fn set_aside(&self, folder: &Path, name: &str) -> io::Result<()> {
        let free = |number: &u32| !self.folder.join(format!("{REMOVING}{name}.{number}")).exists();
        let number = (0..u32::MAX).find(free).unwrap_or_default();
        let removing = self.folder.join(format!("{REMOVING}{name}.{number}"));
        match fs_err::rename(folder, removing) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            result => result,
        }
    }

    /// The records of all layers.
    pub(crate) fn records(&self) -> Result<Vec<LayerRecord>, StoreError> {
        let mut records = Vec::new();
        for name in names(&self.folder.join("layers")).map_err(StoreError::Read)? {
            records.extend(self.record(&ImageId(name))?);
        }
        records.sort_by_cached_key(|record| (record.image.clone(), record.packages.entries(), record.built_at));
        Ok(records)
    }

    pub(crate) fn list(&self) -> Result<Vec<BuiltImage>, StoreError> {
        let records = self.records()?;
        records.iter().map(|record| self.describe(record, &records)).collect()
    }

    /// Includes what uses the layer: machines, and the layers of `all` that are on top of it.
    pub(crate) fn describe(&self, record: &LayerRecord, all: &[LayerRecord]) -> Result<BuiltImage, StoreError> {
        let above = all.iter().filter(|other| other.base.as_ref() == Some(&record.id));
        let base_of: Vec<_> = above.map(|other| other.id.clone()).collect();
        let mut used_by: Vec<String> = base_of.iter().map(|id| format!("image {id}")).collect();
        used_by.extend(self.machines_of(&record.id)?.into_iter().map(|machine| machine.shown));
        Ok(BuiltImage {
            id: record.id.clone(),
            image: record.image.clone(),
            packages: record.packages.names().into_iter().collect(),
            bytes: record.bytes,
            built_at: record.built_at,
            used_by,
            base_of,
        })
    }
}

/// The names in a folder, which may be missing.
pub(crate) fn names(folder: &Path) -> io::Result<Vec<String>> {
    let entries = match fs_err::read_dir(folder) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
    entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

fn procedure() -> String {
    short(&Sha256::digest(format!("{PROCEDURE}\n{}", base::procedure())))
}

/// The key of a base; includes the version of the build procedure.
pub(crate) fn base_key(image: &str) -> String {
    format!("{image}.{}", procedure())
}

/// The key of an imported image.
pub(crate) fn imported_key(image: &str) -> String {
    format!("{image}{IMPORTED}")
}

/// The names of imported images.
pub fn imported(folder: &Path) -> Vec<String> {
    let keys = names(&folder.join("current")).unwrap_or_default();
    keys.iter().filter_map(|key| Some(key.strip_suffix(IMPORTED)?.to_owned())).collect()
}

/// The key of the packages for a machine with this dpkg status file.
pub(crate) fn packages_key(status: &str, content: &ImageContent) -> String {
    let mut hash = Sha256::new();
    for part in content.entries().iter().map(String::as_str).chain([status]) {
        hash.update(format!("{part}\n"));
    }
    format!("packages-{}", short(&hash.finalize()))
}

/// The key of a base with packages: equal for the same base, packages and build procedure.
pub(crate) fn layer_key(base: &ImageId, content: &ImageContent) -> String {
    let mut hash = Sha256::new();
    hash.update(format!("{}\n{base}\n", procedure()));
    for entry in content.entries() {
        hash.update(format!("{entry}\n"));
    }
    short(&hash.finalize())
}

/// Twelve digits: unique among the images of a machine, and short enough to type.
pub(crate) fn short(hash: &[u8]) -> String {
    hex::encode(&hash[..6])
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packages(names: &[&str]) -> ImageContent {
        ImageContent::of_packages(names.iter().map(|name| (*name).to_owned()).collect())
    }

    #[test]
    fn a_layer_s_key_depends_on_its_base_and_packages() {
        let (one, other) = (ImageId("one".to_owned()), ImageId("other".to_owned()));
        let key = layer_key(&one, &packages(&["munge", "slurmd"]));
        assert_eq!(key, layer_key(&one, &packages(&["slurmd", "munge"])));
        assert_ne!(key, layer_key(&other, &packages(&["munge", "slurmd"])));
        assert_ne!(key, layer_key(&one, &packages(&["mungeslurmd"])));
    }

    /// Another key would have every user build all images again.
    #[test]
    fn keys_and_records_stay_as_released() {
        let stored = r#"["munge","tool\necho\n","zsh"]"#;
        let content: ImageContent = serde_json::from_str(stored).unwrap();
        assert_eq!((content.packages.len(), content.scripts.len()), (2, 1));
        assert_eq!(serde_json::to_string(&content).unwrap(), stored);
        assert_eq!(base_key(DEBIAN_12), "debian-12.bae162f18514");
        assert_eq!(layer_key(&ImageId("one".to_owned()), &content), "a98cb789ed11");
        assert_eq!(disks::key(DEBIAN_12, &ImageContent::default()), "6dc51eb8e9ee");
    }

    #[test]
    fn the_host_image_needs_no_layers_and_others_must_be_built() {
        let folder = tempfile::tempdir().unwrap();
        let context = ImageContext { images_dir: folder.path().to_owned(), cache_dir: folder.path().to_owned() };
        let store = Store::new(&context);
        assert_eq!(store.layers(HOST, &packages(&["x"])).unwrap(), Some(Layers::default()));
        assert_eq!(store.layers(DEBIAN_12, &packages(&[])).unwrap(), None);
        assert!(matches!(store.layers("debian-99", &packages(&[])), Err(StoreError::Unknown(_))));
    }
}
