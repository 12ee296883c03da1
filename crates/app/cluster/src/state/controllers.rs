//! The controllers of a shared state, as they have announced themselves there.

use std::time::Duration;

use muster_sql::{CONTROL, Error, Server};
use serde::{Deserialize, Serialize};

/// Each controller holds a lease with this prefix and a random number. The prefix begins with `CONTROL`, so that one
/// query finds all.
pub const PRESENCE: &str = "controllers/";

/// Where other controllers connect to one. It is the holder of its leases.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The id of its state folder.
    pub id: String,
    pub host: String,
    pub port: u16,
}

#[derive(Debug, Clone, Default)]
pub struct Controllers {
    /// The last one that has taken control and not given it up.
    pub last_active: Option<Member>,
    /// How long its lease lasts without a renewal.
    pub lease_left: Duration,
    /// Those that have recently reached the database.
    pub present: Vec<Member>,
}

impl Controllers {
    pub fn read(server: &Server) -> Result<Self, Error> {
        let mut all = Self::default();
        for lease in server.leases(CONTROL)? {
            let Ok(member) = serde_json::from_str::<Member>(&lease.holder) else { continue };
            if lease.name == CONTROL {
                all.lease_left = Duration::from_millis(u64::try_from(lease.left_ms).unwrap_or(0));
                all.last_active = Some(member);
            } else if lease.is_held() && !all.present.contains(&member) {
                all.present.push(member);
            }
        }
        Ok(all)
    }

    pub fn active(&self) -> Option<&Member> {
        self.last_active.as_ref().filter(|_| !self.lease_left.is_zero())
    }
}

impl std::fmt::Display for Member {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { host, port, .. } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}
