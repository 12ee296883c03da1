//! The token of an invitation, with which a machine that nobody can reach connects to the hubs.
//!
//! It contains a temporary key. Through a tunnel with that key, the machine registers its own, and the hub drops the temporary one.

use std::net::Ipv4Addr;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use muster_api::Bootstrap;
use muster_types::{Redacted, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout_at};

use crate::tunnel::Tunnel;
use crate::{Config, Folder, Interface, PrivateKey, PublicKey, TunnelError};

const PREFIX: &str = "muster1.";
/// Enough for three endpoints of a hub.
const HUB_TIMEOUT: Duration = Duration::from_secs(14);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    pub key: PrivateKey,
    /// The address for the temporary key.
    pub address: Ipv4Addr,
    pub expires_at: Timestamp,
    /// The settings of the node.
    pub config: Config,
    pub bootstrap: Bootstrap,
}

impl Token {
    pub fn encode(&self) -> Redacted<String> {
        Redacted::new(format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(serde_json::json!(self).to_string())))
    }

    /// Ignores white space, since mail programs break long lines.
    pub fn decode(text: &str) -> Result<Self, TunnelError> {
        let text: String = text.split_whitespace().collect();
        let bytes = text.strip_prefix(PREFIX).and_then(|rest| URL_SAFE_NO_PAD.decode(rest).ok());
        bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok()).ok_or(TunnelError::Token)
    }

    /// Registers the key of this machine, and stores the settings for its agent. No tunnel runs afterwards. Can be repeated on the
    /// same machine. Leaves no folder if no hub has answered.
    pub async fn redeem(&self, folder: &Folder) -> Result<(), TunnelError> {
        if Timestamp::now() > self.expires_at {
            return Err(TunnelError::Expired);
        }
        let range = self.config.interface.range;
        if let Some(network) = range.overlap_here() {
            return Err(TunnelError::Overlap { range, network });
        }
        folder.stop().await?;
        let (is_new, key) = (!folder.path().exists(), folder.key()?);
        let is_registered = self.connect(folder, self.address, &self.key, Some(key.public())).await;
        // The reply may have been lost, or have gone to an earlier call.
        let is_connected = match is_registered {
            Ok(true) => Ok(true),
            Ok(false) => self.connect(folder, self.config.interface.address, &key, None).await,
            Err(error) => Err(error),
        };
        if matches!(is_connected, Ok(true)) {
            return Ok(folder.set_config(&self.config)?);
        }
        if is_new {
            fs_err::remove_dir_all(folder.path())?;
        }
        is_connected?;
        Err(TunnelError::NotAccepted { endpoints: self.config.endpoints().cloned().collect::<Vec<_>>().join(", ") })
    }

    /// Runs a tunnel until all hubs have answered, or for a limited time. Returns whether one has.
    async fn connect(
        &self,
        folder: &Folder,
        address: Ipv4Addr,
        key: &PrivateKey,
        registers: Option<PublicKey>,
    ) -> Result<bool, TunnelError> {
        let config =
            Config { interface: Interface { address, port: 0, ..self.config.interface }, ..self.config.clone() };
        let mut tunnel = Tunnel::open(folder, config, key).await?;
        tunnel.registers = registers;
        let (deadline, mut result) = (Instant::now() + HUB_TIMEOUT, Ok(false));
        while let Ok(event) = timeout_at(deadline, tunnel.next()).await {
            let handled = tunnel.handle(event).await;
            let (any, all) = tunnel.hubs_answer();
            result = handled.and(result).map(|before| before || any);
            if any && all || result.is_err() {
                break;
            }
        }
        tunnel.close().await.and(result)
    }
}
