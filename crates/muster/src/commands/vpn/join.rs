//! `muster vpn join`: connects this machine to the hubs of a cluster, and installs its agent.

use std::io::{self, IsTerminal as _};
use std::path::Path;

use muster_api::Bootstrap;
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_console::output::Printer;
use muster_operations::vpn::join::{AgentHost, join};
use muster_provider::ProviderError;
use muster_provider_ssh::ThisHost;
use muster_types::text;
use muster_types::{ClusterName, NodeName};
use schemars::JsonSchema;
use serde::Serialize;

const TOKEN_BYTES_MAX: u64 = 64 << 10;

/// The node that this machine is to be.
#[derive(Debug, Serialize, JsonSchema)]
pub(super) struct Joined {
    version: Version,
    cluster: ClusterName,
    node: NodeName,
    /// Its address in the VPN.
    address: String,
}

documents! {
    pub(super) const DOCUMENTS:
    "vpn-join" => Joined,
}

pub(super) async fn run(printer: &Printer) -> Result<(), Failure> {
    let token = join::<Host>(&read_token(printer)?, printer).await?;
    let Bootstrap { cluster, node, .. } = token.bootstrap.clone();
    let address = token.config.interface.address.to_string();
    if !printer.is_text() {
        return printer.json(&Joined { version: VERSION, cluster, node, address });
    }
    printer
        .note(&format!("This machine has joined {cluster} as {node}, at {address}. The next `muster up` sets it up."));
    Ok(())
}

fn read_token(printer: &Printer) -> io::Result<String> {
    let mut line = String::new();
    if io::stdin().is_terminal() {
        printer.note("Paste the token:");
        return io::stdin().read_line(&mut line).map(|_| line);
    }
    let bytes = muster_stdx::read_at_most(io::stdin(), TOKEN_BYTES_MAX)?.unwrap_or_default();
    Ok(text::decode(&"standard input", &bytes)?)
}

struct Host(ThisHost);

impl AgentHost for Host {
    fn for_node(bootstrap: &Bootstrap) -> Result<Self, ProviderError> {
        ThisHost::for_node(bootstrap).map(Self)
    }

    fn stop_agent(&self) -> Result<(), ProviderError> {
        self.0.stop_agent()
    }

    fn start_agent(&self) -> Result<(), ProviderError> {
        self.0.start_agent()
    }

    fn install(&self, program: &Path) -> Result<(), ProviderError> {
        self.0.install(program)
    }
}
