//! The provider `openstack`: servers of Nova, each with a port, and optionally a floating IP and a boot volume.

mod actions;
mod api;
mod cleanup;
mod create;
mod disks;
mod floating_ips;
mod poll;
mod project;
mod provider;
mod quota;
mod requests;
mod resources;
mod security_group;
mod servers;
mod settings;
mod template;

use std::path::PathBuf;
use std::sync::{Arc, LazyLock};

use async_trait::async_trait;
use muster_cloud::{AccessSettings, Scope, SshAccess};
use muster_doc::{Diagnostic, Tree};
use muster_http_api::HttpClient;
use muster_provider::{Factory, OpenContext, Provider, ProviderError, SettingKeys};

pub use api::{Connect, Environment, LoginCache, Transport, log_in_to_swift};
pub use provider::Config;

pub struct OpenStackFactory {
    /// The agent's program.
    pub program: PathBuf,
    /// Replaces `~/.ssh/config`.
    pub ssh_config: Option<PathBuf>,
}

#[async_trait]
impl Factory for OpenStackFactory {
    fn name(&self) -> &'static str {
        "openstack"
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

    fn access_keys(&self) -> &'static [&'static str] {
        &settings::CLUSTER_KEYS
    }

    fn updatable_keys(&self) -> &'static [&'static str] {
        &["open"]
    }

    async fn open(&self, context: OpenContext) -> Result<Arc<dyn Provider>, ProviderError> {
        static LOGINS: LazyLock<Arc<LoginCache>> = LazyLock::new(Arc::default);
        let scope = Scope::open(&context.scope, &context.data_dir, context.documents.clone())?;
        let access = AccessSettings {
            scope: scope.clone(),
            runtime_dir: context.runtime_dir,
            program: self.program.clone(),
            ssh_config: self.ssh_config.clone(),
            jump: settings::read(context.settings.as_ref()).0.jump,
        };
        let connect: Connect = Arc::new(|settings| Arc::new(HttpClient::new(settings)));
        let (environment, cache) = (Environment::of_process(), Arc::clone(&LOGINS));
        let config = Config { scope, settings: context.settings, environment, connect, cache };
        config.open(|listing| Ok(Arc::new(SshAccess::new(access, listing)?)))
    }
}
