//! Removes a cluster and its files.

use std::io::{self, ErrorKind};
use std::path::Path;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_engine::{Engine, Exit, Outcome};
use muster_types::ClusterName;
use tokio_util::sync::CancellationToken;

use crate::adoption::unrecorded_hosts;
use crate::context::Context;
use crate::hosts_file;
use crate::open::{Opened, holder};
use crate::state::migration;

const REMOVAL: &str = "sudo sh /var/lib/muster-host/remove";
const LEASE_MS: u64 = 60_000;
/// How many times a folder is removed into which others may still write.
const REMOVALS_MAX: u32 = 10;

/// Fails unless this state owns the cluster, and knows all its hosts. Must be called under the lease, before anything is removed.
pub async fn require_control(opened: &Opened, engine: &Engine) -> Result<(), Failure> {
    let name = &opened.name;
    let mut unknown = unrecorded_hosts(opened).await?;
    let members = engine.require_ownership(name).await?;
    // Nodes that an interrupted removal has already removed may still count as members.
    if opened.store.cluster(name).await?.is_some_and(|record| !record.removing) {
        unknown.extend(members);
    }
    if !unknown.is_empty() {
        let message =
            format!("the hosts of {} are not known here, and may still run their agents", muster_types::fold(&unknown));
        let hint = format!(
            "find them with `muster state adopt --file FILE`, or leave them as they are: `muster down {name} --give-up`"
        );
        return Err(Failure::new(message, hint, ExitStatus::FAILED));
    }
    Ok(())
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

/// Removes a cluster, and its folder when nothing is left. Consumes the engine, which closes the event channel.
pub async fn remove(
    name: &ClusterName,
    engine: Engine,
    token: CancellationToken,
    context: &Context,
) -> Result<Outcome, Failure> {
    context.registry.formats.iter().try_for_each(|format| format.removing(&context.paths, name))?;
    let outcome = engine.down(name, token).await;
    if outcome.as_ref().is_ok_and(|outcome| outcome.exit == Exit::Done) {
        forget(context, name)?;
    } else {
        // For `give_up`. If the lease was lost, the outcome says so.
        engine.release().await.ok();
    }
    Ok(outcome?)
}

/// Deletes the files of a cluster of which no machine is left, and the records that other programs' commands have of it.
pub fn forget(context: &Context, name: &ClusterName) -> Result<(), Failure> {
    crate::certificates::revoke_all(name, context);
    finish(context, name)?;
    context.registry.formats.iter().try_for_each(|format| format.removed(&context.paths, name))
}

/// Deletes the documents and the folder last: `down` can be run again as long as they exist.
pub fn finish(context: &Context, name: &ClusterName) -> Result<(), Failure> {
    remove_folder(&context.paths.state.join(migration::COPY).join("clusters").join(name.as_str()))?;
    context.documents_of(name).clear()?;
    remove_folder(&context.paths.cluster(name))?;
    if let Err(error) = hosts_file::forget(name) {
        let hint = format!("remove its lines from {}: `sudo muster node addresses --forget {name}`", hosts_file::FILE);
        context.reporter.problem(&error.to_string(), &hint);
    }
    // Removes the parent folders of clusters and of sockets if they are empty.
    fs_err::remove_dir(context.paths.state.join("clusters")).ok();
    fs_err::remove_dir(&context.paths.runtime).ok();
    Ok(())
}

/// Removes a folder with everything in it. A process that has just opened the cluster may write into it meanwhile, so this is
/// repeated if something is left.
fn remove_folder(folder: &Path) -> io::Result<()> {
    for _ in 1..REMOVALS_MAX {
        match fs_err::remove_dir_all(folder) {
            Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty => {}
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            result => return result,
        }
    }
    fs_err::remove_dir_all(folder)
}
