//! Ties a cluster in a shared state to one state folder, if only that can manage its machines. From anywhere else they would
//! look lost.

use std::net::IpAddr;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::paths::Paths;
use muster_store::{ClusterRecord, Documents};
use muster_types::ClusterName;
use serde::{Deserialize, Serialize};

use crate::context::Context;
use crate::store::backend;
use crate::store::controller_dir::move_mark;
use crate::store::files::HOME;

#[derive(Serialize, Deserialize)]
struct Home {
    folder_id: String,
    /// For people.
    name: String,
}

/// The other machine and folder that the cluster belongs to, if any.
pub fn elsewhere(cluster: &ClusterName, context: &Context) -> Result<Option<String>, Failure> {
    if context.shared()?.is_none() {
        return Ok(None);
    }
    other_than(&context.paths, &context.documents_of(cluster))
}

pub(crate) fn require_here(cluster: &ClusterName, context: &Context) -> Result<(), Failure> {
    move_mark::require_settled(cluster, &context.paths)?;
    let Some(home) = elsewhere(cluster, context)? else { return Ok(()) };
    let message = format!("the machines of cluster {cluster} can only be managed from {home}");
    let hint = format!("run the command there; if that machine is lost, run `muster down {cluster} --give-up`");
    Err(Failure::new(message, hint, ExitStatus::FAILED))
}

/// Whether only this machine can manage the machines of a cluster.
pub(crate) fn is_tied(record: &ClusterRecord, context: &Context) -> bool {
    Uses::of(record).needs_home(context)
}

/// What a cluster uses, as far as it can tie it to a machine.
pub(crate) struct Uses {
    pub(crate) providers: Vec<String>,
    /// The addresses of existing hosts, some with a port.
    pub(crate) hosts: Vec<String>,
}

impl Uses {
    pub(crate) fn of(record: &ClusterRecord) -> Self {
        let providers = record.providers().map(|provider| provider.name.to_owned()).collect();
        Self { providers, hosts: record.reading.hosts.values().cloned().collect() }
    }

    pub(super) fn needs_home(&self, context: &Context) -> bool {
        self.providers.iter().any(|name| !context.factory(name).is_ok_and(|factory| factory.works_from_any_machine()))
            || self.hosts.iter().any(|host| is_loopback(host))
    }
}

/// Such an address leads to another host on each machine.
fn is_loopback(place: &str) -> bool {
    let is_own = |host: &str| {
        let host = host.trim_matches(['[', ']']).trim_end_matches('.').to_lowercase();
        host.rsplit('.').next() == Some("localhost") || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    };
    is_own(place) || place.rsplit_once(':').is_some_and(|(host, _)| is_own(host))
}

/// Called before a cluster gets machines.
pub(crate) fn claim(cluster: &ClusterName, uses: &Uses, context: &Context) -> Result<(), Failure> {
    if context.shared()?.is_none() || !uses.needs_home(context) {
        return Ok(());
    }
    context.documents_of(cluster).get_or_put(HOME, &here(&context.paths)?)?;
    require_here(cluster, context)
}

/// A newer version of a plug-in may work from any machine.
pub(crate) fn release_if_unneeded(cluster: &ClusterName, uses: &Uses, context: &Context) -> Result<(), Failure> {
    let documents = context.documents_of(cluster);
    if context.shared()?.is_some() && documents.contains(HOME)? && !uses.needs_home(context) {
        documents.remove(HOME)?;
    }
    Ok(())
}

/// `documents` are those of the cluster.
pub(super) fn other_than(paths: &Paths, documents: &Documents) -> Result<Option<String>, Failure> {
    let Some(Home { folder_id, name }) = documents.json(HOME)? else { return Ok(None) };
    Ok((folder_id != backend::folder_id(paths)?).then_some(name))
}

/// The document that names this folder.
pub(super) fn here(paths: &Paths) -> std::io::Result<Vec<u8>> {
    Ok(serde_json::to_vec(&Home { folder_id: backend::folder_id(paths)?, name: backend::folder_name(paths) })?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_the_own_machine_are_recognised_with_and_without_a_port() {
        for place in ["localhost", "LocalHost.:2222", "vm.localhost", "127.0.0.1", "127.1.0.7:22", "::1", "[::1]:22"] {
            assert!(is_loopback(place), "{place}");
        }
        for place in ["n1", "localhost.example.org:22", "10.0.0.1:127", "fd00::1"] {
            assert!(!is_loopback(place), "{place}");
        }
    }
}
