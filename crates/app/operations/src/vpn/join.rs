//! Redeems an invitation: connects this machine to the hubs of a cluster, and installs its agent.

use std::path::Path;

use muster_api::{BOOTSTRAP_FILE, Bootstrap};
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::report::Reporter;
use muster_provider::ProviderError;
use muster_wireguard::{Folder, Token, TunnelError};

/// This machine, as the provider of existing hosts sets it up.
pub trait AgentHost: Sized {
    fn for_node(bootstrap: &Bootstrap) -> Result<Self, ProviderError>;
    fn stop_agent(&self) -> Result<(), ProviderError>;
    fn start_agent(&self) -> Result<(), ProviderError>;
    fn install(&self, program: &Path) -> Result<(), ProviderError>;
}

/// Returns the content of the token.
pub async fn join<H: AgentHost>(token: &str, reporter: &dyn Reporter) -> Result<Token, Failure> {
    let token = Token::decode(token).map_err(failure)?;
    if !nix::unistd::geteuid().is_root() {
        return Err(Failure::new("only root can join a cluster", "run it with `sudo`", ExitStatus::NO_PERMISSION));
    }

    let host = H::for_node(&token.bootstrap)?;
    let folder = Folder::of_agent(Path::new(BOOTSTRAP_FILE).parent().unwrap_or(Path::new("/")));
    reporter.notice(&format!("Connecting to the hubs of {}.", token.bootstrap.cluster));
    // It would start the tunnel again.
    host.stop_agent()?;
    if let Err(error) = token.redeem(&folder).await {
        host.start_agent()?;
        // Only if it is empty.
        folder.path().parent().map(fs_err::remove_dir);
        return Err(failure(error));
    }
    host.install(&std::env::current_exe()?)?;
    Ok(token)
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
