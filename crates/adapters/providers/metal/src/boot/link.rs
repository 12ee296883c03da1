//! What this process knows about each boot service, shared by all machines that wait for it.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Instant;

use muster_netboot::{BootClient, BootStatus};
use muster_types::NodeName;
use tokio::sync::Mutex;

/// Where a boot service runs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Server {
    Own,
    Head(NodeName),
}

#[derive(Default)]
pub(crate) struct Link {
    /// The number of changes of records that the service has got. Held while it is updated.
    pub(crate) updated: Mutex<u64>,
    pub(crate) reader: Mutex<Reader>,
}

#[derive(Default)]
pub(crate) struct Reader {
    pub(crate) client: Option<BootClient>,
    /// The last status, or why there is none.
    pub(crate) last: Option<(Instant, Result<Arc<BootStatus>, String>)>,
}

#[derive(Default)]
pub(crate) struct Links(parking_lot::Mutex<BTreeMap<Server, Arc<Link>>>);

impl Links {
    pub(crate) fn of(&self, server: &Server) -> Arc<Link> {
        Arc::clone(self.0.lock().entry(server.clone()).or_default())
    }
}

impl fmt::Display for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Own => f.write_str("this machine"),
            Self::Head(node) => node.fmt(f),
        }
    }
}
