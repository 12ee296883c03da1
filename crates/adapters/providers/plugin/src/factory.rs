//! Registers a plug-in as a provider. Reading a cluster file never runs the program.

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use muster_cloud::{Access, AccessSettings, Listing, Scope, Source, SshAccess};
use muster_doc::{Diagnostic, Tree};
use muster_provider::{Factory, OpenContext, Provider};
use parking_lot::Mutex;

use crate::client::Client;
use crate::discovery::Plugin;
use crate::machines::{Location, Machines};
use crate::process::{Process, Transport};
use crate::provider::PluginProvider;
use crate::{Result, settings};

#[derive(Clone)]
pub struct PluginFactory {
    pub plugin: Plugin,
    /// The agent's program, which is this program.
    pub program: PathBuf,
    /// Replaces `~/.ssh/config`.
    pub ssh_config: Option<PathBuf>,
}

/// Other ways to the plug-in and to its machines, for tests.
#[derive(Default)]
pub struct Connection {
    pub transport: Option<Arc<dyn Transport>>,
    pub access: Option<NewAccess>,
}

type NewAccess = fn(Arc<Listing>) -> Arc<dyn Access>;

impl PluginFactory {
    pub async fn open_with(&self, context: OpenContext, connection: Connection) -> Result<Arc<dyn Provider>> {
        Ok(Arc::new(self.provider(context, connection).await?))
    }

    pub(crate) async fn provider(&self, context: OpenContext, connection: Connection) -> Result<PluginProvider> {
        let scope = Scope::open(&context.scope, &context.data_dir, context.documents)?;
        let block = context.settings.filter(|block| !block.is_null());
        let earlier = scope.recall::<Location>()?.map(|location| location.settings).unwrap_or_default();
        let mut settings = if block.is_some() { settings::read(block.as_ref()).0 } else { earlier.clone() };
        let auth_data = settings.auth_data.map(|named| named.or_file_of(earlier.auth_data.as_ref())).transpose()?;
        settings.auth_data = auth_data.map(|named| named.located());
        settings.require_owner_for_auth_data(&earlier)?;
        settings.note_author(&earlier);
        let ssh = AccessSettings {
            scope: scope.clone(),
            runtime_dir: context.runtime_dir,
            program: self.program.clone(),
            ssh_config: self.ssh_config.clone(),
            jump: settings.jump.clone(),
        };
        let transport: Arc<dyn Transport> = match connection.transport {
            Some(transport) => transport,
            None => Arc::new(Process {
                program: self.plugin.path.to_owned(),
                withheld: settings.withheld_variables(self.plugin.name),
            }),
        };
        let client = Client::new(self.plugin.name, transport, settings, context.credentials);
        // Commands that need no machine of a broken plug-in still work. Each later call asks again, and reports the error.
        client.describe().await.ok();
        let machines = Arc::new(Machines::new(client, scope));
        let listing = Listing::new(Arc::clone(&machines) as Arc<dyn Source>, machines.client.visible_within());
        let access: Arc<dyn Access> = match connection.access {
            Some(new) => new(Arc::clone(&listing)),
            None => Arc::new(SshAccess::new(ssh, Arc::clone(&listing))?),
        };
        Ok(PluginProvider { machines, block, listing, access, creating: Mutex::default(), waits: Mutex::default() })
    }
}

#[async_trait]
impl Factory for PluginFactory {
    fn name(&self) -> &'static str {
        self.plugin.name
    }

    /// The plug-in checks its own keys before the first machine is created.
    fn check(&self, block: Option<&Tree>) -> Vec<Diagnostic> {
        settings::read(block).1
    }

    fn credentials(&self, block: Option<&Tree>) -> Vec<String> {
        settings::read(block).0.credentials.into_values().collect()
    }

    fn works_from_any_machine(&self) -> bool {
        let process = Arc::new(Process { program: self.plugin.path.to_owned(), withheld: Vec::new() });
        let client =
            Client::new(self.plugin.name, process, settings::Settings::default(), std::collections::BTreeMap::new());
        let ask = || {
            tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .ok()?
                .block_on(client.describe())
                .ok()?;
            Some(client.description()?.works_from_any_machine)
        };
        // The caller's thread may be running a runtime already.
        std::thread::scope(|scope| scope.spawn(ask).join()).is_ok_and(|answer| answer == Some(true))
    }

    fn access_keys(&self) -> &'static [&'static str] {
        &settings::OWN_KEYS
    }

    async fn open(&self, context: OpenContext) -> Result<Arc<dyn Provider>> {
        self.open_with(context, Connection::default()).await
    }
}
