//! Keeps other machines away from the ports of recipes that have no safe login; see `docs/decisions/0131-port-filter.md`.
//!
//! A step of the configuration loads the filter, and a unit does so at a boot. The agent loads it again when it has gone.

mod netlink;
mod table;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use muster_api::StatusReply;
use muster_api::port_filter::{FILE, PortFilter};
use muster_stdx::OnError;
use parking_lot::Mutex;
use serde_json::{Map, Value};

use crate::apply::Applier;
use crate::parts::{Parts, StatusPart};
use table::Table;

/// Events of netfilter would need its modules on every node, also on those without a filter.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Watches the filter of this node.
#[derive(Default)]
struct Watch {
    /// Why the filter is not in force.
    failure: Mutex<Option<String>>,
}

/// Whether the kernel has the filter that the node's settings describe.
pub fn is_loaded() -> io::Result<bool> {
    wanted_table()?.is_loaded()
}

/// Replaces the kernel's filter with that of the node's settings, in one transaction.
pub fn load() -> io::Result<()> {
    wanted_table()?.load()
}

/// Removes the settings first, since the agent would load them again. Succeeds also if there is no filter.
pub fn unload() -> io::Result<()> {
    match fs_err::remove_file(FILE) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => table::delete(),
    }
}

pub(crate) fn has_settings() -> bool {
    Path::new(FILE).exists()
}

/// Must follow the part that reports the warnings of programs.
pub(crate) fn add(parts: &mut Parts, applier: &Applier) {
    // An agent with another root folder shares the kernel's tables with a machine that is not its node.
    if parts.node.root != Path::new("/") {
        return;
    }
    let watch = Arc::new(Watch::default());
    parts.status(Arc::clone(&watch));
    parts.node.supervisor.spawn("the port filter", OnError::Log, watch.run(applier.clone()));
}

impl Watch {
    async fn run(self: Arc<Self>, applier: Applier) -> io::Result<()> {
        let mut ticks = tokio::time::interval(CHECK_INTERVAL);
        ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut is_watched = has_settings();
        loop {
            ticks.tick().await;
            let is_wanted = has_settings();
            // The step of a new filter has to load it itself, since only then does its removal undo it.
            if !is_watched && (!is_wanted || applier.is_busy()) {
                continue;
            }
            let result = tokio::task::spawn_blocking(repair).await?;
            *self.failure.lock() = result.err().filter(|_| has_settings()).map(|error| error.to_string());
            is_watched = is_wanted;
        }
    }
}

#[async_trait]
impl StatusPart for Arc<Watch> {
    async fn fill(&self, status: &mut StatusReply, _drift: bool) {
        let Some(failure) = self.failure.lock().clone() else { return };
        let text = format!(
            "the ports of its recipes are open to other machines, since they cannot be filtered: {failure}\n\
             close them in another firewall, and name them under `admit` with `from: everybody`"
        );
        let warnings = status.parts.entry(StatusReply::WARNINGS.to_owned()).or_insert_with(|| Map::new().into());
        if let Value::Object(warnings) = warnings {
            warnings.insert("port-filter".to_owned(), text.into());
        }
    }
}

fn repair() -> io::Result<()> {
    if has_settings() {
        let table = wanted_table()?;
        if !table.is_loaded()? {
            table.load()?;
        }
    }
    // The settings may also have gone while they were loaded.
    if has_settings() { Ok(()) } else { table::delete() }
}

fn wanted_table() -> io::Result<Table> {
    let filter: PortFilter = serde_json::from_slice(&fs_err::read(FILE)?)?;
    Ok(Table::new(&filter, &docker_bridges()?))
}

/// The bridges of Docker's networks. Those of the host itself may also begin with `br-`.
fn docker_bridges() -> io::Result<Vec<String>> {
    let is_id = |id: &str| id.len() == 12 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    let interfaces = nix::net::if_::if_nameindex()?;
    let names = interfaces.iter().map(|interface| interface.name().to_string_lossy().into_owned());
    Ok(names.filter(|name| name.strip_prefix("br-").is_some_and(is_id)).collect())
}
