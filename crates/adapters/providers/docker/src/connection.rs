//! Connects to a scope's container engine when it is first needed.

use muster_containers::{ContainerError, Engine, Host, Settings as Variables};
use muster_provider::ProviderError;
use tokio::sync::OnceCell;

use crate::errors::failed;
use crate::scope::Scope;
use crate::settings::Settings;

pub(crate) struct Connection {
    pub(crate) scope: Scope,
    /// The environment variables, overridden by the cluster's settings.
    variables: Variables,
    /// Whether the cluster's settings name an engine.
    is_named: bool,
    engine: OnceCell<Engine>,
}

impl Connection {
    pub(crate) fn new(scope: Scope, settings: &Settings, variables: Variables) -> Self {
        let is_named = settings.host.is_some() || settings.context.is_some();
        Self { scope, variables: with_block(variables, settings), is_named, engine: OnceCell::new() }
    }

    pub(crate) async fn engine(&self, operation: &'static str) -> Result<&Engine, ProviderError> {
        self.engine.get_or_try_init(|| self.connect(operation)).await
    }

    /// The engine, if it has answered before.
    pub(crate) fn connected(&self) -> Option<&Engine> {
        self.engine.get()
    }

    async fn connect(&self, operation: &'static str) -> Result<Engine, ProviderError> {
        let Some(remembered) = &self.scope.engine else {
            return Engine::locate(self.variables.clone()).await.map_err(failed(operation));
        };
        let named = Host::candidates(&self.variables).ok().and_then(|hosts| hosts.into_iter().next());
        let host = match named {
            // The certificates may have been moved.
            Some(named @ Host::Tcp { certificates: Some(_), .. }) if named.is_same_engine(remembered) => named,
            Some(named) if self.is_named && !named.is_same_engine(remembered) => {
                let message = format!("the cluster's containers are on {remembered}, but the file now names {named}");
                let hint = "use the old address, or remove the cluster with `muster down` first";
                return Err(ProviderError::permanent(operation, message).hint(hint));
            }
            _ => remembered.clone(),
        };
        let engine = Engine::at(host, self.variables.clone()).await;
        engine.map_err(|error| failed(operation)(ContainerError::NoEngine { tried: vec![error] }))
    }

    /// Checks the engine that a group's settings name, as in Occopus' files: it must be the cluster's engine.
    pub(crate) fn check_group(&self, settings: &Settings, engine: &Engine) -> Result<(), ProviderError> {
        if settings.host.is_none() && settings.context.is_none() {
            return Ok(());
        }
        let wanted = Host::candidates(&with_block(self.variables.clone(), settings)).map_err(failed("create"))?;
        match wanted.first() {
            Some(wanted) if !wanted.is_same_engine(engine.host()) => {
                let message = format!("the group's engine is {wanted}, but the cluster's engine is {}", engine.host());
                let hint = "name one engine for all groups: `docker: { host: … }` at the top of the file";
                Err(ProviderError::permanent("create", message).hint(hint))
            }
            _ => Ok(()),
        }
    }
}

/// Settings of the cluster file have precedence over environment variables.
pub(crate) fn with_block(variables: Variables, settings: &Settings) -> Variables {
    match (&settings.host, &settings.context) {
        (Some(host), _) => variables.with("DOCKER_HOST", host),
        (None, Some(context)) => variables.with("DOCKER_HOST", "").with("DOCKER_CONTEXT", context),
        (None, None) => variables,
    }
}
