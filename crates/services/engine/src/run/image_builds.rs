//! Builds the images of a run, each once, and all at its start. Only nodes that need an image wait for it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use muster_api::EventBody;
use muster_provider::{BuildProgress, ImageBuilder, ImageContent, ImageRequest};
use parking_lot::Mutex;
use tokio::sync::{OnceCell, watch};

use crate::compile::DesiredNode;
use crate::config::EngineConfig;
use crate::desired_state::DesiredState;
use crate::inspect::images::{Builder, ImageKey, builders, name};
use crate::run::fault::{Fault, Stop};
use crate::run::{ProviderCall, Run, ask};

/// Minimum time between two progress reports; a builder may report each of thousands of files.
const REPORT_INTERVAL: Duration = Duration::from_millis(200);

/// The images of one run.
pub(crate) struct ImageBuilds {
    /// By provider; those that build no images are missing.
    builders: BTreeMap<String, Builder>,
    images: Mutex<BTreeMap<ImageKey, Arc<Image>>>,
}

pub(crate) struct Image {
    request: ImageRequest,
    /// For messages.
    pub(crate) name: String,
    /// The current step; empty if there is nothing to report.
    pub(crate) at: watch::Sender<String>,
    pub(crate) done: OnceCell<Result<(), Fault>>,
}

impl ImageBuilds {
    pub(crate) fn new(config: &EngineConfig, desired_state: &dyn DesiredState) -> Self {
        Self { builders: builders(config, desired_state), images: Mutex::default() }
    }

    /// For a running machine that cannot download its packages itself.
    pub(crate) fn packages(&self, desired: &DesiredNode) -> Option<(Arc<dyn ImageBuilder>, ImageRequest)> {
        let builder = self.builders.get(&desired.provider)?;
        let request =
            ImageRequest { content: ImageContent::of_packages(desired.packages.clone()), ..builder.request(desired) };
        Some((Arc::clone(&builder.image_builder), request))
    }

    /// The packages and setup scripts by which the provider finds the node's image.
    pub(crate) fn content(&self, desired: &DesiredNode) -> ImageContent {
        let builder = self.builders.get(&desired.provider);
        builder.map_or_else(
            || ImageContent::of_packages(desired.packages.clone()),
            |builder| desired.image_content(&*builder.image_builder),
        )
    }

    /// Returns `None` if the provider does not build images.
    pub(crate) fn image(&self, desired: &DesiredNode) -> Option<(Arc<dyn ImageBuilder>, Arc<Image>)> {
        let builder = self.builders.get(&desired.provider)?;
        let mut images = self.images.lock();
        let image = images.entry(ImageKey::of(desired)).or_insert_with(|| {
            Arc::new(Image {
                request: builder.request(desired),
                name: name(desired),
                at: watch::Sender::default(),
                done: OnceCell::new(),
            })
        });
        Some((Arc::clone(&builder.image_builder), Arc::clone(image)))
    }
}

impl Image {
    pub(crate) async fn build_image(
        &self,
        run: &Run<'_>,
        image_builder: &dyn ImageBuilder,
    ) -> Result<Result<(), Fault>, Stop> {
        let (sender, mut progress) = watch::channel(None);
        let report = |at: BuildProgress| drop(sender.send_replace(Some(at)));
        let call = ProviderCall { operation: "build the image", limit: run.config.limits.image_build };
        let built = ask(run.config, run.hold, call, || image_builder.build_image(&self.request, &report));
        tokio::pin!(built);
        let mut reported: Option<Instant> = None;
        let result = loop {
            tokio::select! {
                biased;
                // Polled by reference, so it continues in the next round.
                built = &mut built => break built,
                // The sender is a local variable. Only outdated values can be missed.
                Ok(()) = progress.changed() => {
                    let at = progress.borrow_and_update().clone();
                    if let Some(at) = at.filter(|_| reported.is_none_or(|reported| reported.elapsed() >= REPORT_INTERVAL)) {
                        reported = Some(Instant::now());
                        self.emit(run, at).await;
                    }
                }
            }
        };
        match result {
            Ok(_) => {
                if reported.is_some() {
                    self.emit(run, BuildProgress { step: String::new(), detail: String::new() }).await;
                }
                Ok(Ok(()))
            }
            Err(Stop::Run(error)) => Err(Stop::Run(error)),
            Err(Stop::Node(fault)) => {
                let reason = format!("image {} cannot be built: {}", self.name, fault.reason);
                Ok(Err(Fault { reason, uncertain: false, ..*fault }))
            }
        }
    }

    async fn emit(&self, run: &Run<'_>, at: BuildProgress) {
        let message = if at.step.is_empty() { String::new() } else { format!("image {}: {}", self.name, at.step) };
        self.at.send_if_modified(|reported| {
            let is_news = *reported != message;
            *reported = message;
            is_news
        });
        let body = EventBody::Image { image: self.name.clone(), step: at.step, detail: at.detail };
        run.emitter.emit(body).await;
    }
}
