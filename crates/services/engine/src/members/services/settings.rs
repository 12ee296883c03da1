//! Reads the section `failover`: which nodes vote, and how long leases last.

use muster_doc::read::{Field, Findings, MapReader};
use muster_doc::{Diagnostic, codes};
use muster_failover::{LEASE_MS, PORT};
use muster_spec::{Section, read_port};
use serde_json::Value;

use super::definitions::milliseconds;
use super::{node_set, schema};

#[derive(Debug, Clone)]
pub struct FailoverSettings {
    /// A node set; `None` lets `up` choose.
    pub voters: Option<String>,
    /// A node set: nodes that vote, but run no services.
    pub witness: Option<String>,
    /// Whether two nodes may do with one voter.
    pub prefers_safety: bool,
    pub lease_ms: u64,
    pub port: u16,
}

impl Default for FailoverSettings {
    fn default() -> Self {
        Self { voters: None, witness: None, prefers_safety: false, lease_ms: LEASE_MS, port: PORT }
    }
}

impl Section for FailoverSettings {
    const KEY: &'static str = "failover";

    fn read(field: &Field<'_>, out: &mut Findings) -> Self {
        let Some(mut map) = MapReader::new(field.tree, "`failover`", out) else { return Self::default() };
        let prefer = map.field("prefer");
        let prefers_safety = prefer.and_then(|field| field.choice(&[("safety", true), ("availability", false)], out));
        if let (Some(field), Some(false)) = (prefer, prefers_safety) {
            let message =
                "`prefer: availability` is not supported: it would run a service twice when the network fails";
            let hint = "add a small third node and name it in `witness`, or write `prefer: safety`";
            out.push(Diagnostic::error(codes::UNSUPPORTED, message, hint).at(field.tree.span, "not supported"));
        }
        let settings = Self {
            voters: map.field("voters").and_then(|field| node_set(&field, out)),
            witness: map.field("witness").and_then(|field| node_set(&field, out)),
            prefers_safety: prefers_safety.unwrap_or_default(),
            lease_ms: milliseconds(&mut map, "lease", 1000..=60_000, out).unwrap_or(LEASE_MS),
            port: map.field("port").and_then(|field| read_port(&field, out)).unwrap_or(PORT),
        };
        map.finish(out);
        settings
    }

    fn schema() -> Value {
        schema::failover()
    }
}
