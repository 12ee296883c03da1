//! Checks the settings in a cluster file, and opens the provider.

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use muster_doc::{Diagnostic, Tree};
use muster_provider::{Factory, OpenContext, Provider, ProviderError, SettingKeys};
use muster_ssh::install::Programs;
use muster_ssh::{Client, Settings as ClientSettings};

use crate::provider::SshProvider;
use crate::record::Records;
use crate::settings;

/// The provider `ssh`, for `hosts` in cluster files.
#[derive(Debug, Clone)]
pub struct SshFactory {
    /// The agent's program, which is this program.
    pub program: PathBuf,
    /// Replaces `~/.ssh/config` unless the cluster file names another one.
    pub config: Option<PathBuf>,
}

#[async_trait]
impl Factory for SshFactory {
    fn name(&self) -> &'static str {
        "ssh"
    }

    fn works_from_any_machine(&self) -> bool {
        true
    }

    fn check(&self, block: Option<&Tree>) -> Vec<Diagnostic> {
        settings::read(block).1
    }

    fn setting_keys(&self) -> SettingKeys {
        settings::KEYS
    }

    fn credentials(&self, block: Option<&Tree>) -> Vec<String> {
        let settings = settings::read(block).0;
        settings.sudo_password.into_iter().chain(settings.password).collect()
    }

    async fn open(&self, context: OpenContext) -> Result<Arc<dyn Provider>, ProviderError> {
        let (settings, diagnostics) = settings::read(context.settings.as_ref());
        if let Some(diagnostic) = diagnostics.first() {
            return Err(ProviderError::permanent("open", &diagnostic.message).hint(&diagnostic.hint));
        }
        let no_folder = |error| ProviderError::permanent("open", "cannot create a folder for sockets").source(error);
        let config = settings.config.clone().or_else(|| self.config.clone());
        let client = ClientSettings { config, ..ClientSettings::new(&context.runtime_dir) };
        let password = settings.sudo_password.as_ref().and_then(|name| context.credentials.get(name).cloned());
        let client = Client::new(client).map_err(no_folder)?;
        if let Some(password) = settings.password.as_ref().and_then(|name| context.credentials.get(name)) {
            client.set_password(password.clone());
        }
        Ok(Arc::new(SshProvider::new(
            client,
            Records::new(context.documents),
            crate::provider::Owner {
                scope: context.scope,
                settings,
                password,
                programs: Arc::new(Programs::new(&self.program)),
            },
        )))
    }
}
