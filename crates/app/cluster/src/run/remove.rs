//! Deletes the records and files of a cluster.

use muster_app::code::ErrorCode;
use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_engine::backups::stores_backups;
use muster_provider::Tags;
use muster_store::NodeRecord;
use muster_types::ClusterName;

use crate::context::Context;
use crate::hosts::hosts_file;
use crate::migrations::cleanup;
use crate::open::Opened;
use crate::store::files::remove_folder;
use crate::store::holder::holder;

const REMOVAL: &str = "sudo sh /var/lib/muster-host/remove";
const LEASE_MS: u64 = 60_000;

/// The nodes whose machines the removal of the cluster deletes with their disks.
pub(crate) async fn deleted_nodes(opened: &Opened) -> Result<Vec<NodeRecord>, Failure> {
    let mut records = opened.nodes().await?;
    records.retain(|record| record.machine.as_ref().is_some_and(|it| !opened.providers.of(it).keeps_machines()));
    Ok(records)
}

/// Fails if the removal of the cluster would delete a machine that stores backups of data.
pub async fn require_no_backups(opened: &Opened) -> Result<(), Failure> {
    let records = deleted_nodes(opened).await?;
    let holders = stores_backups(&*opened.store, &opened.name, records.iter().map(|record| &record.name))?;
    if holders.is_empty() {
        return Ok(());
    }

    let names = muster_types::fold_names(holders.iter().map(|node| node.as_str()));
    let message = format!("backups of data would be deleted with {names}");
    let hint =
        "copy them to another place, or do without them, and remove the cluster with `muster down --delete-backups`";
    Err(Failure::new(message, hint, ExitStatus::FAILED).because(ErrorCode::StoresBackups))
}

/// Forgets a cluster that could not be removed, and returns what may remain of it. Calls no provider.
pub async fn give_up(name: &ClusterName, context: &Context) -> Result<Vec<String>, Failure> {
    let store = context.store()?;
    let lease = store.acquire(name, &holder("muster down")?, LEASE_MS).await?;
    let record = store.cluster(name).await?;
    let mut left = Vec::new();
    for node in store.nodes(name).await? {
        let host = record.as_ref().and_then(|record| record.reading.hosts.get(&node.name));
        left.extend(node.machine.map(|machine| match host {
            Some(host) => format!("{} on {host}; unless it has a new owner, run `{REMOVAL}` there", node.name),
            None => format!("machine {machine} of {}", node.name),
        }));
    }
    for provider in context.factories()?.iter().map(|factory| factory.name()) {
        if context.has_used(name, provider)? {
            left.push(format!("whatever else the provider {provider} had not released"));
        }
    }
    store.remove_cluster(name, lease.generation).await?;
    forget(context, name)?;
    store.release(&lease).await?;
    Ok(left)
}

/// Deletes the folder of a cluster that was refused before it was recorded. The lease is still held.
#[expect(clippy::disallowed_methods, reason = "there is no cluster: it has neither a record nor machines")]
pub(crate) async fn remove_unrecorded_folder(opened: &Opened, context: &Context) {
    let is_unknown = matches!(opened.store.cluster(&opened.name).await, Ok(None));
    let is_empty = opened.providers.list(&Tags::new()).await.is_ok_and(|machines| machines.is_empty());
    if is_unknown && is_empty && opened.providers.release().await.is_ok() {
        // Ignores errors, because the refusal is the error to report.
        finish(context, &opened.name).ok();
    }
}

/// Deletes the files of a cluster of which no machine is left, and the records that other programs' commands have of it.
pub fn forget(context: &Context, name: &ClusterName) -> Result<(), Failure> {
    crate::resources::certificates::renewal::revoke_all(name, context);
    finish(context, name)?;
    context.registry.formats.iter().try_for_each(|format| format.removed(&context.paths, name))
}

/// Deletes the documents and the folder last: `down` can be run again as long as they exist.
pub fn finish(context: &Context, name: &ClusterName) -> Result<(), Failure> {
    cleanup::forget(name, context)?;
    context.documents_of(name).clear()?;
    remove_folder(&context.paths.cluster(name))?;
    cleanup::remove_if_unused(context)?;
    if let Err(error) = hosts_file::forget(name) {
        let hint = format!("remove its lines from {}: `sudo muster node addresses --forget {name}`", hosts_file::FILE);
        context.reporter.problem(&error.to_string(), &hint);
    }
    // Removes the parent folders of clusters and of sockets if they are empty.
    fs_err::remove_dir(context.paths.state.join("clusters")).ok();
    fs_err::remove_dir(&context.paths.runtime).ok();
    Ok(())
}
