//! Lets a provider call the agents of a cluster.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use muster_api::AGENT_PORT;
use muster_engine::{AgentLinks as _, NodeScript, TransportLinks, WeakProviders};
use muster_pki::Authority;
use muster_provider::{AgentStream, Agents};
use muster_transport::AgentEndpoint;
use muster_types::{ClusterName, NodeName};

use crate::context::Context;

/// The input may be this program, and the link may be slow.
const COMMAND_LIMIT: Duration = Duration::from_hours(1);

/// Opens the store and the keys for each call, since the cluster may not exist yet when its providers are opened.
pub(crate) struct ClusterAgents {
    pub(crate) context: Context,
    pub(crate) cluster: ClusterName,
    pub(crate) providers: WeakProviders,
}

impl ClusterAgents {
    async fn reach(&self, node: &NodeName) -> io::Result<(TransportLinks, IpAddr)> {
        let store = self.store()?;
        let records = store.nodes(&self.cluster).await.map_err(io::Error::other)?;
        let address = records.iter().find(|record| record.name == *node).and_then(|record| record.addresses.first());
        let address = *address.ok_or_else(|| io::Error::other(format!("{node} has no address")))?;
        let authority = Authority::open(&self.context.pki(&self.cluster), &self.cluster).map_err(io::Error::other)?;
        let (authority, providers) = authority
            .zip(self.providers.upgrade())
            .ok_or_else(|| io::Error::other("the keys of the cluster are missing"))?;
        let links = TransportLinks::new(Arc::new(authority), providers.dialer(), None).map_err(io::Error::other)?;
        links.under(store.generation(&self.cluster).await.map_err(io::Error::other)?);
        Ok((links, address))
    }

    fn store(&self) -> io::Result<Arc<dyn muster_store::Store>> {
        self.context.store().map_err(|_| io::Error::other("the state cannot be opened"))
    }
}

#[async_trait]
impl Agents for ClusterAgents {
    async fn first_of(&self, group: &str) -> io::Result<Option<NodeName>> {
        let records = self.store()?.nodes(&self.cluster).await.map_err(io::Error::other)?;
        let is_meant = |record: &muster_store::NodeRecord| {
            [record.name.group().as_str(), record.group.as_str(), record.name.as_str()].contains(&group)
        };
        let joined = records.into_iter().filter(|record| is_meant(record) && record.facts.is_some());
        Ok(joined.map(|record| record.name).min_by_key(|name| (name.group().as_str() != group, name.index())))
    }

    async fn connect(&self, node: &NodeName) -> io::Result<Box<dyn AgentStream>> {
        let (links, address) = self.reach(node).await?;
        let client =
            links.clients().node(AgentEndpoint { node: node.clone(), address: SocketAddr::new(address, AGENT_PORT) });
        Ok(Box::new(client.authenticated().await.map_err(io::Error::other)?))
    }

    async fn run(&self, node: &NodeName, command: &str, input: &Path) -> io::Result<()> {
        let (links, address) = self.reach(node).await?;
        let output = NodeScript::feed(&*links.node(node, address), command, input, COMMAND_LIMIT).await;
        match output.map_err(io::Error::other)?.code {
            0 => Ok(()),
            code => Err(io::Error::other(format!("a command on {node} has ended with {code}"))),
        }
    }
}
