//! Stores the gossip settings of this node on disk, so that it can rejoin without help.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_api::{GossipConfig, JoinRequest};
use muster_gossip::wire::keyring::{Key, Keyring};
use muster_types::{ClusterName, NodeName, Redacted, Timestamp};
use serde::{Deserialize, Serialize};

use super::MembershipError;
use crate::node::records;

const VERSION: u32 = 1;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Setup {
    pub(super) version: u32,
    pub(super) cluster: ClusterName,
    pub(super) node: NodeName,
    /// The address at which the owner and other nodes reach this node.
    pub(super) address: IpAddr,
    pub(super) keys: Vec<Redacted<String>>,
    pub(super) place: GossipConfig,
    /// Tags set on the node itself; those in the owner's file take precedence.
    #[serde(default)]
    pub(super) own_tags: BTreeMap<String, String>,
    pub(super) contacts: Vec<SocketAddr>,
    /// When the owner invited this machine, in seconds since 1970. Of two machines with one name, the later one keeps it, also if
    /// the earlier one starts again.
    #[serde(default = "now")]
    pub(super) born: u32,
}

fn now() -> u32 {
    u32::try_from(Timestamp::now().as_second()).unwrap_or(1)
}

impl Setup {
    pub(super) fn new(cluster: &ClusterName, node: &NodeName, address: IpAddr, request: JoinRequest) -> Self {
        let JoinRequest { keys, place, contacts, .. } = request;
        let (cluster, node, own_tags) = (cluster.clone(), node.clone(), BTreeMap::new());
        Self { version: VERSION, cluster, node, address, keys, place, own_tags, contacts, born: now() }
    }

    pub(super) fn tags(&self) -> BTreeMap<String, String> {
        let mut tags = self.own_tags.clone();
        tags.extend(self.place.tags.clone());
        tags
    }

    /// `None` if there is no file, if it is truncated after a power loss, or if it belongs to another node (disks get
    /// copied).
    pub(super) fn read(path: &Path, cluster: &ClusterName, node: &NodeName) -> Option<Self> {
        let setup: Self = records::read_or_ignore(path)?;
        (setup.version == VERSION && setup.cluster == *cluster && setup.node == *node).then_some(setup)
    }

    /// Written without waiting for the disk: a hundred nodes on one machine would delay each other. A lost file is sent
    /// again.
    pub(super) fn write(&self, path: &Path) -> io::Result<()> {
        muster_stdx::write_whole(path, &serde_json::to_vec(self).map_err(io::Error::other)?, 0o600)
    }

    pub(super) fn keyring(&self) -> Result<Keyring, MembershipError> {
        let key = |text: &Redacted<String>| {
            let bytes = STANDARD.decode(text.expose()).map_err(|_| MembershipError::KeyText)?;
            Key::new(&bytes).map_err(MembershipError::Key)
        };
        let keys: Vec<Key> = self.keys.iter().map(key).collect::<Result<_, _>>()?;
        Keyring::new(keys).map_err(MembershipError::Key)
    }

    /// The same setup with the current keys, after a change through the gossip.
    pub(super) fn with_keys(&self, keyring: &Keyring) -> Self {
        let keys = keyring.keys().iter().map(|key| Redacted::new(STANDARD.encode(key.expose())));
        Self { keys: keys.collect(), ..self.clone() }
    }
}
