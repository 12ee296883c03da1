//! The providers, file formats and migrations that the program supports. The program lists them; nothing else names them.

use std::sync::Arc;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::paths::Paths;
use muster_engine::compile::Source;
use muster_provider::Factory;
use muster_types::ClusterName;

use crate::context::Context;
use crate::context::conversion::Steps;
use crate::context::format::Format;

/// Creates the providers. They may keep files, such as images, below these paths.
pub type Providers = fn(&Paths) -> Result<Vec<Arc<dyn Factory>>, Failure>;

#[derive(Clone, Copy)]
pub struct Registry {
    pub providers: Providers,
    /// File formats besides that of cluster files.
    pub formats: &'static [&'static dyn Format],
    /// What converts a state of an earlier release.
    pub migrations: Steps,
}

impl Context {
    /// All providers.
    pub fn factories(&self) -> Result<Vec<Arc<dyn Factory>>, Failure> {
        (self.registry.providers)(&self.paths)
    }

    /// What the environment variables of each provider begin with.
    pub fn variable_prefixes(&self) -> Result<Vec<String>, Failure> {
        Ok(self.factories()?.iter().map(|factory| muster_provider::variable_prefix(factory.name())).collect())
    }

    /// The provider of that name.
    pub fn factory(&self, name: &str) -> Result<Arc<dyn Factory>, Failure> {
        let factories = self.factories()?;
        let names: Vec<&str> = factories.iter().map(|factory| factory.name()).collect();
        let hint =
            format!("available providers: {}; a plug-in needs `muster-provider-{name}` in PATH", names.join(", "));
        factories
            .iter()
            .find(|factory| factory.name() == name)
            .cloned()
            .ok_or_else(|| Failure::new(format!("there is no provider `{name}`"), hint, ExitStatus::USAGE))
    }

    /// The format of a file; `None` for cluster files.
    pub(crate) fn format(&self, source: &Source) -> Option<&'static dyn Format> {
        self.registry.formats.iter().copied().find(|format| format.recognises(source))
    }

    /// Whether commands of another program maintain the cluster, so that the controller must not.
    pub fn is_maintained_elsewhere(&self, cluster: &ClusterName) -> Result<bool, Failure> {
        for format in self.registry.formats {
            if format.maintains(&self.paths, cluster)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
