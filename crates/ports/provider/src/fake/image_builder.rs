//! The fake provider's images: names in a set.

use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use muster_types::{NodeName, Timestamp};

use super::fault::Operation;
use super::provider::{About, FakeProvider};
use crate::{BuildProgress, BuiltImage, ImageBuilder, ImageContent, ImageId, ImageRequest, ProviderError};

/// An image and its content.
pub(super) type Pair = (Option<String>, ImageContent);

/// The fake's images, once it builds any.
#[derive(Debug, Default)]
pub(super) struct Images {
    built: BTreeSet<Pair>,
}

impl Images {
    pub(super) fn holds(&self, image: Option<&String>, content: &ImageContent) -> bool {
        self.built.contains(&(image.cloned(), content.clone()))
    }
}

/// Builds images through one handle.
pub(super) struct FakeImageBuilder(pub(super) FakeProvider);

#[async_trait]
impl ImageBuilder for FakeImageBuilder {
    async fn is_built(&self, request: &ImageRequest) -> Result<bool, ProviderError> {
        let state = self.0.cloud().lock();
        Ok(state.images.as_ref().is_some_and(|images| images.holds(request.image.as_ref(), &request.content)))
    }

    async fn build_image(
        &self,
        request: &ImageRequest,
        progress: &(dyn Fn(BuildProgress) + Send + Sync),
    ) -> Result<Option<BuiltImage>, ProviderError> {
        let pair: Pair = (request.image.clone(), request.content.clone());
        if !self.is_built(request).await? {
            progress(BuildProgress { step: "unpacking 1 of 2".to_owned(), detail: "a package".to_owned() });
        }
        let name = request.image.as_ref().and_then(|image| NodeName::new(image.clone()).ok());
        self.0
            .call(Operation::BuildImage, About { name, ..About::default() }, |state, _| {
                state.images.get_or_insert_default().built.insert(pair.clone());
                Ok(Some(built(&pair)))
            })
            .await
    }

    async fn list(&self) -> Result<Vec<BuiltImage>, ProviderError> {
        let state = self.0.cloud().lock();
        Ok(state.images.iter().flat_map(|images| images.built.iter().map(built)).collect())
    }

    async fn remove(&self, id: &ImageId) -> Result<(), ProviderError> {
        let mut state = self.0.cloud().lock();
        if let Some(images) = &mut state.images {
            images.built.retain(|pair| built(pair).id != *id);
        }
        Ok(())
    }

    /// There is never anything to remove.
    async fn prune(&self) -> Result<Vec<BuiltImage>, ProviderError> {
        Ok(Vec::new())
    }
}

fn built((image, content): &Pair) -> BuiltImage {
    let name = image.clone().unwrap_or_default();
    let words = content.names();
    BuiltImage {
        id: ImageId(format!("{name}+{}", words.join("+"))),
        image: name,
        packages: words.into_iter().collect(),
        bytes: 0,
        built_at: Timestamp::UNIX_EPOCH,
        used_by: Vec::new(),
        base_of: Vec::new(),
    }
}

impl FakeProvider {
    /// `None` until `enable_image_builder` was called on the cloud.
    pub(super) fn builder(&self) -> Option<Arc<dyn ImageBuilder>> {
        let builds = self.cloud().lock().images.is_some();
        builds.then(|| Arc::new(FakeImageBuilder(self.clone())) as Arc<dyn ImageBuilder>)
    }
}
