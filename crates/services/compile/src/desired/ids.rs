//! Derives the ids of clusters and nodes from their names: the same name gives the same id in every run and on every machine.

use muster_types::{ClusterName, NodeName};
use sha2::{Digest, Sha256};

/// The default id of a cluster.
pub fn cluster_id(cluster: &ClusterName) -> String {
    uuid("infrastructure", &[cluster.as_str()])
}

/// The id of one node of a cluster. It depends only on the name, so a replaced node keeps it.
pub fn node_id(cluster_id: &str, node: &NodeName) -> String {
    uuid("node", &[cluster_id, node.as_str()])
}

/// A UUID of version 8 (RFC 9562, section 5.8), made from a hash. The hashed words must never change, since nodes are configured
/// with these ids.
fn uuid(kind: &str, parts: &[&str]) -> String {
    let mut hash = Sha256::new();
    for part in [&["muster", "occopus", kind], parts].concat() {
        hash.update(format!("{}:{part}\n", part.len()));
    }
    let mut bytes: [u8; 32] = hash.finalize().into();
    bytes[6] = bytes[6] & 0x0f | 0x80;
    bytes[8] = bytes[8] & 0x3f | 0x80;
    let text = hex::encode(&bytes[..16]);
    [&text[..8], &text[8..12], &text[12..16], &text[16..20], &text[20..]].join("-")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Nodes of existing clusters were configured with these ids.
    #[test]
    fn ids_are_uuids_that_never_change() {
        let id = cluster_id(&ClusterName::new("demo").unwrap());
        assert_eq!(id, "0e4452bf-300f-8f04-a957-a93238b65f9b");
        let node = |cluster: &str, name: &str| node_id(cluster, &NodeName::new(name).unwrap());
        assert_eq!(node(&id, "web-1"), "06aa2aa1-6be2-8839-950c-e54183b18651");
        assert_ne!(node(&id, "web-1"), node("other", "web-1"));
    }
}
