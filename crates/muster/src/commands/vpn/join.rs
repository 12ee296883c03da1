//! `muster vpn join`: connects this machine to the hubs of a cluster, and installs its agent.

use std::io::{self, IsTerminal as _};
use std::path::Path;

use muster_api::{BOOTSTRAP_FILE, Bootstrap};
use muster_app::document::{VERSION, Version};
use muster_app::documents;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_console::output::Printer;
use muster_provider_ssh::ThisHost;
use muster_types::{ClusterName, NodeName};
use muster_wireguard::{Folder, Token, TunnelError};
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
    let token = Token::decode(&read_token(printer)?).map_err(failure)?;
    if !nix::unistd::geteuid().is_root() {
        return Err(Failure::new("only root can join a cluster", "run it with `sudo`", ExitStatus::NO_PERMISSION));
    }
    let (host, Bootstrap { cluster, node, .. }) = (ThisHost::for_node(&token.bootstrap)?, token.bootstrap.clone());
    let folder = Folder::of_agent(Path::new(BOOTSTRAP_FILE).parent().unwrap_or(Path::new("/")));
    printer.note(&format!("Connecting to the hubs of {cluster}."));
    // It would start the tunnel again.
    host.stop_agent()?;
    if let Err(error) = token.redeem(&folder).await {
        host.start_agent()?;
        // Only if it is empty.
        folder.path().parent().map(fs_err::remove_dir);
        return Err(failure(error));
    }
    host.install(&std::env::current_exe()?)?;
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
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn failure(error: TunnelError) -> Failure {
    let hint = match error {
        TunnelError::Token => "pass the word that starts with `muster1.` on standard input",
        TunnelError::Expired => "check the clock, or get a new one with `muster vpn invite`",
        TunnelError::NotAccepted { .. } => "check the firewalls, or get a new one with `muster vpn invite`",
        TunnelError::Overlap { .. } => "the cluster needs another `range` under `vpn`",
        _ => "remove the cause, and run the command again",
    };
    Failure::of(error, hint, ExitStatus::FAILED)
}
