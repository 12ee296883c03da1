//! Ties a cluster in a shared state to one state folder, if only that can manage its machines. From anywhere else they would
//! look lost.

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_app::paths::Paths;
use muster_store::Documents;
use muster_types::ClusterName;
use serde::{Deserialize, Serialize};

use super::backend;
use super::files::HOME;
use crate::context::Context;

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
    let Some(home) = elsewhere(cluster, context)? else { return Ok(()) };
    let message = format!("the machines of cluster {cluster} can only be managed from {home}");
    let hint = format!("run the command there; if that machine is lost, run `muster down {cluster} --give-up`");
    Err(Failure::new(message, hint, ExitStatus::FAILED))
}

/// Called before a cluster gets machines of these providers.
pub(crate) fn claim(cluster: &ClusterName, providers: &[String], context: &Context) -> Result<(), Failure> {
    if context.shared()?.is_none() || !is_needed(providers, context) {
        return Ok(());
    }
    context.documents_of(cluster).get_or_put(HOME, &here(&context.paths)?)?;
    require_here(cluster, context)
}

/// `documents` are those of the cluster.
pub(super) fn other_than(paths: &Paths, documents: &Documents) -> Result<Option<String>, Failure> {
    let Some(Home { folder_id, name }) = documents.json(HOME)? else { return Ok(None) };
    Ok((folder_id != backend::folder_id(paths)?).then_some(name))
}

pub(super) fn is_needed(providers: &[String], context: &Context) -> bool {
    providers.iter().any(|name| !context.factory(name).is_ok_and(|factory| factory.works_from_any_machine()))
}

/// The document that names this folder.
pub(super) fn here(paths: &Paths) -> std::io::Result<Vec<u8>> {
    Ok(serde_json::to_vec(&Home { folder_id: backend::folder_id(paths)?, name: backend::folder_name(paths) })?)
}
