//! Builds the images of physical machines, and keeps those that records name.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use async_trait::async_trait;
use muster_images::{Layers, LocalImageBuilder, MachineRef, NetworkImage, StoreError};
use muster_provider::{BuildProgress, BuiltImage, ImageBuilder, ImageContext, ImageId, ImageRequest, ProviderError};

use crate::file::definition::INSTALLER_IMAGE;
use crate::messages::ServedFile;
use crate::record::{Image, Record};

pub(crate) struct Images(LocalImageBuilder);

impl Images {
    pub(crate) fn new(program: &Path, context: &ImageContext, mirror: Option<String>) -> Self {
        Self(LocalImageBuilder::new(program, context, mirror).for_network_boot())
    }

    /// `None` if it has not been built.
    pub(crate) fn current(&self, request: &ImageRequest) -> Result<Option<Image>, ProviderError> {
        let found = self.0.store.network_image(&for_builder(request)).map_err(StoreError::for_create)?;
        let Some(NetworkImage { id, folder, sha256 }) = found else { return Ok(None) };
        let file = |name: &str| {
            let unreadable = |error| ProviderError::permanent("create", "cannot use its image").source(error);
            let bytes = fs_err::metadata(folder.join(name)).map_err(unreadable)?.len();
            Ok::<_, ProviderError>(ServedFile::new(name, sha256.get(name).cloned().unwrap_or_default(), bytes))
        };
        Ok(Some(Image { kernel: file("kernel")?, initrd: file("initrd")?, root: file("root")?, id }))
    }

    /// `None` if it was removed.
    pub(crate) fn files(&self, id: &ImageId) -> Option<NetworkImage> {
        self.0.store.network_image_by_id(id).ok().flatten()
    }

    /// Keeps the images of these records from being removed, and releases others. `folder` belongs to the cluster.
    pub(crate) fn keep(&self, scope: &str, folder: &Path, records: &[Record]) -> Result<(), ProviderError> {
        let failed = |error| ProviderError::permanent("keep the images", "cannot use a folder").source(error);
        let served = records.iter().filter(|record| record.is_served());
        let images = served.flat_map(|record| [Some(&record.image), record.previous_image.as_ref()]).flatten();
        let ids: BTreeSet<&ImageId> = images.map(|image| &image.id).collect();
        for id in ids.iter().filter(|id| !folder.join(&id.0).exists()) {
            muster_stdx::create_private_dir(&folder.join(&id.0)).map_err(failed)?;
            let user = MachineRef::new(scope, format!("{scope}: machines"), folder.join(&id.0));
            let layers = Layers { lower: Vec::new(), ids: vec![(*id).clone()] };
            self.0.store.refer(&layers, &user).map_err(StoreError::for_create)?;
        }
        for entry in fs_err::read_dir(folder).into_iter().flatten().flatten() {
            if !ids.iter().any(|id| entry.file_name() == id.0.as_str()) {
                fs_err::remove_dir(entry.path()).map_err(failed)?;
            }
        }
        Ok(())
    }
}

fn is_for_installer(request: &ImageRequest) -> bool {
    request.image.as_deref() == Some(INSTALLER_IMAGE)
}

/// An installer needs only the loaders of the plain image.
fn for_builder(request: &ImageRequest) -> ImageRequest {
    let plain =
        ImageRequest { settings: request.settings.clone(), refresh: request.refresh, ..ImageRequest::default() };
    if is_for_installer(request) { plain } else { request.clone() }
}

#[async_trait]
impl ImageBuilder for Images {
    fn runs_setup_scripts(&self) -> bool {
        true
    }

    async fn is_built(&self, request: &ImageRequest) -> Result<bool, ProviderError> {
        self.0.is_built(&for_builder(request)).await
    }

    async fn build_image(
        &self,
        request: &ImageRequest,
        progress: &(dyn Fn(BuildProgress) + Send + Sync),
    ) -> Result<Option<BuiltImage>, ProviderError> {
        self.0.build_image(&for_builder(request), progress).await
    }

    async fn packages(
        &self,
        request: &ImageRequest,
        status: &str,
        progress: &(dyn Fn(BuildProgress) + Send + Sync),
    ) -> Result<Vec<PathBuf>, ProviderError> {
        if is_for_installer(request) { Ok(Vec::new()) } else { self.0.packages(request, status, progress).await }
    }

    async fn list(&self) -> Result<Vec<BuiltImage>, ProviderError> {
        self.0.list().await
    }

    async fn remove(&self, id: &ImageId) -> Result<(), ProviderError> {
        self.0.remove(id).await
    }

    async fn prune(&self) -> Result<Vec<BuiltImage>, ProviderError> {
        self.0.prune().await
    }
}
