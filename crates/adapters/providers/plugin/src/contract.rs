//! Runs the contract suite of providers against a plug-in, with real machines.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use muster_api::AGENT_PORT;
use muster_provider::contract::{self, Fixture, Outcome, TcpProbe};
use muster_provider::{Factory as _, MachineBatch, MachineRequest, OpenContext, Provider, Tags};

use crate::Result;
use crate::factory::{Connection, PluginFactory};
use crate::provider::PluginProvider;

/// Needs an operation which the interface of providers requires, and the protocol does not.
const CONSOLE_CASE: &str = "the_console_keeps_to_the_limit";

pub struct ContractRun {
    pub factory: PluginFactory,
    pub context: OpenContext,
    /// All machines are requested like this, apart from name, token and tags.
    pub request: MachineRequest,
}

impl ContractRun {
    /// Checks credentials and settings. Creates nothing.
    pub async fn check(&self) -> Result<()> {
        let MachineRequest { image, size, content, shared_folders, settings, .. } = self.request.clone();
        let batch = MachineBatch { count: 1, image, size, packages: content.packages, shared_folders, settings };
        self.open().await?.preflight(&[batch]).await.map(drop)
    }

    /// Runs one of `contract::names`, which removes its machines even if it fails.
    pub async fn run_case(&self, case: &str) -> Result<Outcome> {
        let provider = Arc::new(self.open().await?);
        provider.machines.client.describe().await?;
        if case == CONSOLE_CASE && !provider.machines.client.has("console") {
            return Ok(Outcome::Skipped("the plug-in has no operation `console`".to_owned()));
        }
        let (machines, access) = (Arc::clone(&provider.machines), Arc::clone(&provider.access));
        let (factory, context) = (self.factory.clone(), self.context.clone());
        let fixture = Fixture::new(provider, self.request.clone())
            // The agent expects TLS, and so answers this with an alert.
            .probe(TcpProbe { port: AGENT_PORT, say: b"GET / HTTP/1.0\r\n\r\n".to_vec() })
            .leftovers(move || machines.unfinished().into_iter().map(|part| part.name).collect())
            .reopen(Arc::new(move || {
                let (factory, context) = (factory.clone(), context.clone());
                Box::pin(async move { factory.open(context).await })
            }));
        let fixture = Fixture {
            boot_id: Some(Arc::new(move |id| {
                let access = Arc::clone(&access);
                Box::pin(async move { access.boot_id(&id).await })
            })),
            patience: Duration::from_mins(6),
            limit: Duration::from_mins(45),
            ..fixture
        };
        Ok(contract::run_case(case, fixture).await.outcome)
    }

    /// Removes everything of the run's scope, which is also that of an interrupted earlier run.
    pub async fn clean_up(&self) -> Result<()> {
        let provider = self.open().await?;
        // A release waits for requests that were interrupted, and does nothing else while a machine exists.
        provider.release().await?;
        let machines = provider.list(&Tags::new()).await?;
        try_join_all(machines.iter().map(|machine| provider.destroy(&machine.id))).await?;
        provider.release().await
    }

    async fn open(&self) -> Result<PluginProvider> {
        self.factory.provider(self.context.clone(), Connection::default()).await
    }
}
