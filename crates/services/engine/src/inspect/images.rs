//! Finds the images that nodes need, and asks the providers which of them are not built yet.

use std::collections::BTreeMap;
use std::sync::Arc;

use muster_doc::{SourceMap, Tree};
use muster_provider::{ImageBuilder, ImageContent, ImageRequest};
use muster_stdx::chain;
use muster_types::NodeName;

use crate::compile::DesiredNode;
use crate::config::EngineConfig;
use crate::desired_state::DesiredState;
use crate::engine::name_list::some;
use crate::providers::SelectedProvider;

/// Builds the images of one provider.
pub(crate) struct Builder {
    pub(crate) image_builder: Arc<dyn ImageBuilder>,
    settings: Option<Tree>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ImageKey {
    pub(crate) provider: String,
    image: Option<String>,
    content: ImageContent,
}

impl ImageKey {
    pub(crate) fn of(desired: &DesiredNode) -> Self {
        let DesiredNode { provider, image, packages, recipes, .. } = desired;
        let content = ImageContent { packages: packages.clone(), scripts: recipes.setup.clone() };
        Self { provider: provider.clone(), image: image.clone(), content }
    }
}

pub(crate) fn builders(config: &EngineConfig, desired_state: &dyn DesiredState) -> BTreeMap<String, Builder> {
    let builder = |provider: SelectedProvider| {
        let image_builder = provider.capabilities().image_builder?;
        let settings = desired_state.settings(provider.name());
        let settings = settings.and_then(|text| muster_doc::parse(&mut SourceMap::default(), "settings", &text).0);
        Some((provider.name().to_owned(), Builder { image_builder, settings }))
    };
    config.providers.each().filter_map(builder).collect()
}

impl Builder {
    pub(crate) fn request(&self, desired: &DesiredNode) -> ImageRequest {
        ImageRequest {
            image: desired.image.clone(),
            content: desired.image_content(&*self.image_builder),
            settings: self.settings.clone(),
            refresh: false,
        }
    }
}

/// `debian-12 with munge, slurmd`
pub(crate) fn name(desired: &DesiredNode) -> String {
    let image = desired.image.as_deref().unwrap_or("of the provider");
    if desired.packages.is_empty() { image.to_owned() } else { format!("{image} with {}", some(&desired.packages)) }
}

/// Names of the missing images that these nodes need. If it cannot be checked whether an image exists, it is not included:
/// building it will report the problem.
pub(crate) async fn unbuilt(
    config: &EngineConfig,
    desired_state: &dyn DesiredState,
    nodes: Vec<&DesiredNode>,
) -> BTreeMap<NodeName, String> {
    let mut unbuilt = BTreeMap::new();
    if nodes.is_empty() {
        return unbuilt;
    }
    let builders = builders(config, desired_state);
    let mut known: BTreeMap<ImageKey, bool> = BTreeMap::new();
    for node in nodes {
        let Some(builder) = builders.get(&node.provider) else { continue };
        let key = ImageKey::of(node);
        let is_built = if let Some(is_built) = known.get(&key) {
            *is_built
        } else {
            let is_built = is_built(config, &*builder.image_builder, &builder.request(node)).await;
            known.insert(key, is_built);
            is_built
        };
        if !is_built {
            unbuilt.insert(node.name.clone(), name(node));
        }
    }
    unbuilt
}

async fn is_built(config: &EngineConfig, image_builder: &dyn ImageBuilder, request: &ImageRequest) -> bool {
    match tokio::time::timeout(config.limits.list, image_builder.is_built(request)).await {
        Ok(Ok(is_built)) => is_built,
        Ok(Err(error)) => {
            tracing::warn!(image = request.image, error = chain(&error), "cannot check whether an image exists");
            true
        }
        Err(_) => true,
    }
}
