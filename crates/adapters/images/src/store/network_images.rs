//! Finds the images of physical machines. They have a store of their own, in which each image is a folder of boot files.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;

use muster_doc::Tree;
use muster_provider::{ImageId, ImageRequest};

use crate::DEBIAN_12;
use crate::store::{Store, StoreError, layer_key};
use crate::worker::network_image;

/// The folder of that store, in the one of sandbox nodes.
pub(crate) const FOLDER: &str = "metal";

#[derive(Debug, Clone)]
pub struct NetworkImage {
    pub id: ImageId,
    /// Has `kernel`, `initrd`, `root`, and the loaders under their usual names.
    pub folder: PathBuf,
    /// Of each file, by its name.
    pub sha256: BTreeMap<String, String>,
}

/// The packages that the provider's settings add to the initramfs.
pub(crate) fn drivers(request: &ImageRequest) -> BTreeSet<String> {
    let Some(tree) = request.settings.as_ref().and_then(|settings| settings.get("drivers")) else { return [].into() };
    let items = tree.as_seq().unwrap_or(std::slice::from_ref(tree));
    items.iter().filter(|item| !item.is_null()).filter_map(Tree::as_str).map(str::to_owned).collect()
}

/// It does not depend on the layers, which may be removed afterwards.
pub(crate) fn key(request: &ImageRequest) -> String {
    let image = request.image.as_deref().unwrap_or(DEBIAN_12);
    layer_key(&ImageId(format!("{} {image} {:?}", network_image::procedure(), drivers(request))), &request.content)
}

impl Store {
    /// `None` if it has not been built.
    pub fn network_image(&self, request: &ImageRequest) -> Result<Option<NetworkImage>, StoreError> {
        self.current(&key(request))?.map_or(Ok(None), |record| self.network_image_by_id(&record.id))
    }

    /// `None` if it was removed.
    pub fn network_image_by_id(&self, id: &ImageId) -> Result<Option<NetworkImage>, StoreError> {
        let folder = self.root(id);
        let sums = match fs_err::read_to_string(folder.join("SHA256SUMS")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            sums => sums.map_err(StoreError::Read)?,
        };
        let sums = sums.lines().filter_map(|line| line.split_once("  "));
        let sha256 = sums.map(|(sum, name)| (name.to_owned(), sum.to_owned())).collect();
        Ok(Some(NetworkImage { id: id.clone(), folder, sha256 }))
    }
}
