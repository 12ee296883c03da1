//! Reads the section `failover`: which nodes vote, and how long leases last.

use muster_doc::read::{Field, Findings, MapReader};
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
    pub prefer: Option<Preference>,
    pub lease_ms: u64,
    pub port: u16,
}

/// What two nodes without a witness do when one no longer hears the other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Preference {
    /// Only the first one votes.
    Safety,
    /// Each runs all services.
    Availability,
}

impl Default for FailoverSettings {
    fn default() -> Self {
        Self { voters: None, witness: None, prefer: None, lease_ms: LEASE_MS, port: PORT }
    }
}

impl Section for FailoverSettings {
    const KEY: &'static str = "failover";

    fn read(field: &Field<'_>, out: &mut Findings) -> Self {
        let Some(mut map) = MapReader::new(field.tree, "`failover`", out) else { return Self::default() };
        let choices = [("safety", Preference::Safety), ("availability", Preference::Availability)];
        let settings = Self {
            voters: map.field("voters").and_then(|field| node_set(&field, out)),
            witness: map.field("witness").and_then(|field| node_set(&field, out)),
            prefer: map.field("prefer").and_then(|field| field.choice(&choices, out)),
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
