//! Reads the section `gossip` of cluster files.

use muster_api::GOSSIP_PORT;
use muster_doc::read::{Field, Findings, MapReader};
use muster_spec::{Section, port_schema, read_port};
use serde_json::{Value, json};

/// Settings of the membership gossip between nodes.
#[derive(Debug, Clone, Copy)]
pub(crate) struct GossipSettings {
    /// TCP and UDP.
    pub port: u16,
    /// Port on which nodes serve Prometheus metrics without authentication.
    pub(crate) metrics_port: Option<u16>,
}

impl Default for GossipSettings {
    fn default() -> Self {
        Self { port: GOSSIP_PORT, metrics_port: None }
    }
}

impl Section for GossipSettings {
    const KEY: &'static str = "gossip";

    fn read(field: &Field<'_>, out: &mut Findings) -> Self {
        let Some(mut map) = MapReader::new(field.tree, "`gossip`", out) else { return Self::default() };
        let port = map.field("port").and_then(|field| read_port(&field, out)).unwrap_or(GOSSIP_PORT);
        let metrics_port = map.field("metrics_port").and_then(|field| read_port(&field, out));
        map.finish(out);
        Self { port, metrics_port }
    }

    fn schema() -> Value {
        let mut port = port_schema("Port for TCP and UDP", 7400);
        port["default"] = GOSSIP_PORT.into();
        let metrics_port = port_schema("Port on which nodes serve Prometheus metrics without authentication", 9400);
        json!({
            "type": ["object", "null"],
            "additionalProperties": false,
            "properties": {"port": port, "metrics_port": metrics_port},
            "description": "Settings of the gossip by which nodes track each other's state",
            "examples": [{"port": 7400}],
        })
    }
}
