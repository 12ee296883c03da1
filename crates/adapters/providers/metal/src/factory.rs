//! Registers the provider `metal`.

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use muster_doc::{Diagnostic, Tree};
use muster_images::Release;
use muster_provider::{
    Documents, Factory, Helper, ImageBuilder, ImageContext, ListedMachines, OpenContext, Provider, ProviderError,
    SettingKeys,
};

use crate::boot::own_service;
use crate::file::{definition, settings};
use crate::guest;
use crate::images::Images;
use crate::metal::Metal;

#[derive(Debug, Clone)]
pub struct MetalFactory {
    /// The first stage, the agent and the boot service: this program.
    pub program: PathBuf,
}

#[async_trait]
impl Factory for MetalFactory {
    fn name(&self) -> &'static str {
        crate::NAME
    }

    fn check(&self, block: Option<&Tree>) -> Vec<Diagnostic> {
        settings::read(block).1
    }

    fn setting_keys(&self) -> SettingKeys {
        settings::KEYS
    }

    fn credentials(&self, block: Option<&Tree>) -> Vec<String> {
        settings::read(block).0.secrets()
    }

    fn images(&self) -> Option<Vec<String>> {
        Some(Release::ALL.into_iter().map(|release| release.image().to_owned()).collect())
    }

    fn listed_machines(&self) -> Option<&dyn ListedMachines> {
        Some(&definition::Listed)
    }

    async fn open(&self, context: OpenContext) -> Result<Arc<dyn Provider>, ProviderError> {
        let (settings, diagnostics) = settings::read(context.settings.as_ref());
        if let Some(diagnostic) = diagnostics.first() {
            return Err(ProviderError::permanent("open", &diagnostic.message).hint(&diagnostic.hint));
        }
        Ok(Arc::new(Metal::new(&self.program, settings, context)))
    }

    fn helpers(&self) -> &'static [Helper] {
        &[
            Helper { name: own_service::HELPER, run: own_service::run },
            Helper { name: "first-stage", run: guest::run_first_stage },
            Helper { name: "keep-state", run: guest::run_keep_state },
            Helper { name: "join", run: guest::run_join },
        ]
    }

    fn image_builder(
        &self,
        context: ImageContext,
        _: Documents,
    ) -> Result<Option<Arc<dyn ImageBuilder>>, ProviderError> {
        Ok(Some(Arc::new(Images::new(&self.program, &context, None))))
    }
}
