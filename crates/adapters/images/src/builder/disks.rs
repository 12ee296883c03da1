//! Decides what to build for the image of a virtual or a physical machine.

use muster_provider::{BuiltImage, ImageContext, ImageId, ImageRequest};
use muster_stdx::FileLock;
use muster_sys::user;

use super::{LocalImageBuilder, Product, Progress, check_names};
use crate::error::ImageBuildError;
use crate::store::{StoreError, base_key, disks, layer_key, network_images, removal};
use crate::worker::{disk, network_image};
use crate::{DEBIAN_12, DISKS_FOLDER, QEMU_IMG, Release};

pub(super) fn named(request: &ImageRequest) -> &str {
    request.image.as_deref().unwrap_or(DEBIAN_12)
}

impl LocalImageBuilder {
    /// A builder of disks that gets its layers from this one.
    pub fn for_disks(self) -> Self {
        self.below(DISKS_FOLDER)
    }

    /// A builder of boot files for physical machines that gets its layers from this one.
    pub fn for_network_boot(self) -> Self {
        Self { boots_from_network: true, ..self.below(network_images::FOLDER) }
    }

    fn below(self, folder: &str) -> Self {
        let context = ImageContext { images_dir: self.store.folder.join(folder), cache_dir: self.store.cache.clone() };
        let images = Self::new(&self.program, &context, self.mirror.clone());
        Self { layers: Some(Box::new(self)), ..images }
    }

    /// Prepares both stores for a build, and keeps their images from being removed.
    async fn hold_with(&self, layers: &Self) -> Result<[FileLock; 2], ImageBuildError> {
        if !user::can_map_accounts() {
            return Err(ImageBuildError::OneAccount);
        }
        for store in [&self.store, &layers.store] {
            store.prepare()?;
            removal::sweep_if_idle(store).await?;
        }
        Ok([self.store.hold().await?, layers.store.hold().await?])
    }

    pub(super) async fn make_network_image(
        &self,
        layers: &Self,
        request: &ImageRequest,
        progress: Progress<'_>,
    ) -> Result<BuiltImage, ImageBuildError> {
        let (image, key) = (named(request), network_images::key(request));
        if let Some(record) = self.store.current(&key)?.filter(|_| !request.refresh) {
            return Ok(self.store.describe(&record, &[])?);
        }
        let release = Release::of_image(image).ok_or_else(|| StoreError::Unknown(image.to_owned()))?;
        let packages = network_image::boot_packages(release, &network_images::drivers(request));
        [&packages, &request.content].into_iter().try_for_each(check_names)?;
        let _held = self.hold_with(layers).await?;
        let requested = self.requested(image, request);
        let base = layers.ensure(&base_key(image), &requested, Product::Base, progress).await?.id;
        let boot = layer_key(&ImageId(format!("{base} {}", network_image::layer_procedure())), &packages);
        let product = Product::NetworkLayer(&base, &packages);
        let boot = layers.ensure(&format!("boot-{boot}"), &requested, product, progress).await?.id;
        let lower = [layers.store.root(&boot), layers.store.root(&base)];
        let record = self.ensure(&key, &requested, Product::NetworkImage(&lower, &request.content), progress).await?;
        Ok(self.store.describe(&record, &[])?)
    }

    pub(super) async fn make_disk(
        &self,
        layers: &Self,
        request: &ImageRequest,
        progress: Progress<'_>,
    ) -> Result<BuiltImage, ImageBuildError> {
        let (image, content) = (named(request), &request.content);
        if let Some(found) = self.store.disk(image, content)?.filter(|found| found.imported || !request.refresh)
            && let Some(record) = self.store.record(&found.id)?
        {
            return Ok(self.store.describe(&record, &[])?);
        }
        check_names(content)?;
        muster_sys::find_program(QEMU_IMG).ok_or(ImageBuildError::NoQemuImg)?;
        let _held = self.hold_with(layers).await?;
        let requested = self.requested(image, request);
        let base = layers.ensure(&base_key(image), &requested, Product::Base, progress).await?.id;
        let key = format!("boot-{}", layer_key(&base, &disk::boot_packages()));
        let boot = layers.ensure(&key, &requested, Product::BootLayer(&base), progress).await?.id;
        let lower = [layers.store.root(&boot), layers.store.root(&base)];
        let record =
            self.ensure(&disks::key(image, content), &requested, Product::Disk(&lower, content), progress).await?;
        Ok(self.store.describe(&record, &[])?)
    }
}
