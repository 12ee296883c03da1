//! Hands clusters from one state folder to another. Both sides run this code, in either direction.
//!
//! A cluster that is being moved has a mark in both folders, and no other process opens it there. The source loses its cluster only
//! after the target has removed the mark, so at no moment can both change it.

pub mod orders;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use muster_app::error::Failure;
use muster_engine::NodeScript;
use muster_provider::Tags;
use muster_types::shell::quote;
use muster_types::{ClusterName, NodeName, Timestamp};
use serde::{Deserialize, Serialize};

use crate::agents::on_each;
use crate::context::Context;
use crate::controller::installation;
use crate::controller::logins::REMOVE_LINES;
use crate::open::EngineOptions;
use crate::restore;
use crate::state::{backup, operators};
use crate::store::controller_dir::ControllerDir;
pub use crate::store::controller_dir::move_mark::settle;
use crate::store::controller_dir::move_mark::{read_mark, write_mark};
use crate::store::holder::holder;

const SCRIPT_LIMIT: Duration = Duration::from_mins(5);
const LEASE_MS: u64 = 60_000;
/// The file on a node's host that names its controller.
const ON_HOST: &str = "/var/lib/muster-host/controller";

/// Why each of some nodes cannot be reached, by cluster.
pub type Unreached = BTreeMap<ClusterName, BTreeMap<NodeName, String>>;

/// What moves.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Selection {
    pub clusters: Vec<ClusterName>,
    /// Whether CAs, operators, tasks and schedules move too, so that nothing stays.
    pub is_whole: bool,
}

/// The key that a lost controller has left on the nodes.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct FormerKey {
    /// The Base64 text.
    pub key: String,
    pub accounts: BTreeSet<String>,
}

/// On the source. Fails while a command changes one of the clusters.
pub async fn freeze(clusters: &[ClusterName], context: &Context) -> Result<(), Failure> {
    let store = context.store()?;
    for name in clusters {
        let lease = store.acquire(name, &holder("muster state move")?, LEASE_MS).await?;
        write_mark(name, false, &context.paths)?;
        store.release(&lease).await?;
    }
    Ok(())
}

/// Writes a backup without the keys of other clusters, and without what belongs to this machine. Replaces the file.
pub fn export(file: &Path, selection: &Selection, context: &Context) -> Result<(), Failure> {
    let is_moved = |path: &str| match path.split('/').collect::<Vec<_>>()[..] {
        [muster_store::CLUSTERS, name, ..] => selection.clusters.iter().any(|moved| moved.as_str() == name),
        ["controller", "backups.json"] => false,
        ["controller", ..] => selection.is_whole && !Path::new(path).starts_with(installation::DOCUMENTS),
        _ => true,
    };
    backup::write_part(file, None, &is_moved, context).map(drop)
}

/// On the target: copies the clusters in, marked. Replaces what an earlier attempt has copied.
pub async fn import(file: &Path, selection: &Selection, context: &Context) -> Result<(), Failure> {
    discard(&selection.clusters, context).await?;
    for name in &selection.clusters {
        if context.store()?.cluster(name).await?.is_some() || !context.pki(name).is_empty()? {
            let message = format!("the target has a cluster `{name}` of its own");
            return Err(Failure::usage(
                message,
                "if it is the same cluster, check with `muster status` which state is in use",
            ));
        }
    }
    selection.clusters.iter().try_for_each(|name| write_mark(name, true, &context.paths))?;
    let wanted = if selection.is_whole { &[][..] } else { &selection.clusters[..] };
    let list = ControllerDir::of(&context.paths).operators();
    let before = list.all().map_err(operators::failed)?;
    Box::pin(restore::receive(file, wanted, &context.quiet())).await?;

    // An account of the same name on this machine may belong to somebody else.
    let all = list.all().map_err(operators::failed)?;
    for foreign in all.iter().filter(|operator| operator.account().is_some() && !before.contains(operator)) {
        list.remove(&foreign.name).map_err(operators::failed)?;
    }
    Ok(())
}

/// Those of the clusters whose nodes have a newer owner than this state.
pub async fn outdated(clusters: &[ClusterName], context: &Context) -> Result<Vec<ClusterName>, Failure> {
    let mut outdated = Vec::new();
    for name in clusters {
        // An interrupted move has checked it.
        if read_mark(name, &context.paths)?.is_none() {
            let engine =
                context.open(Some(name.as_str())).await?.engine("state move", EngineOptions::default())?.engine;
            outdated.extend(Box::pin(engine.ownership(name)).await?.newer_owner.map(|_| name.clone()));
        }
    }
    Ok(outdated)
}

/// Forgets those of the clusters that are outdated. They may have secrets that the newer state lacks, so a backup stays.
pub(super) async fn drop_outdated(clusters: &[ClusterName], context: &Context) -> Result<(), Failure> {
    let clusters = Box::pin(outdated(clusters, context)).await?;
    let file =
        context.paths.state.join(format!("outdated-{}.muster-backup", Timestamp::now().strftime("%Y%m%d-%H%M%S")));
    export(&file, &Selection { clusters: clusters.clone(), is_whole: false }, context)?;
    for name in &clusters {
        forget(name, context).await?;
    }
    Ok(())
}

/// On the target: forgets those of the clusters that have not been settled.
pub async fn discard(clusters: &[ClusterName], context: &Context) -> Result<(), Failure> {
    for name in clusters {
        if read_mark(name, &context.paths)?.is_some_and(|mark| mark.is_arriving) {
            forget(name, context).await?;
        }
    }
    Ok(())
}

/// On the source, at the end: forgets those of the clusters that are frozen. Touches no machine.
pub async fn release(clusters: &[ClusterName], context: &Context) -> Result<(), Failure> {
    for name in clusters {
        if read_mark(name, &context.paths)?.is_some_and(|mark| !mark.is_arriving) {
            forget(name, context).await?;
        }
    }
    Ok(())
}

/// The mark goes last, with the folder.
async fn forget(name: &ClusterName, context: &Context) -> Result<(), Failure> {
    let store = context.store()?;
    let lease = store.acquire(name, &holder("muster state move")?, LEASE_MS).await?;
    store.remove_cluster(name, lease.generation).await?;
    crate::run::remove::finish(context, name)?;
    Ok(store.release(&lease).await?)
}

/// Tries SSH and the agent of each node from this machine, and stores the routes that work.
pub async fn reach(clusters: &[ClusterName], context: &Context) -> Result<Unreached, Failure> {
    let mut unreached = Unreached::new();
    for name in clusters {
        let opened = context.open(Some(name.as_str())).await?;
        if opened.providers.each().any(|provider| provider.capabilities().existing_hosts.is_none()) {
            // This needs the credentials of a cloud.
            opened.providers.list(&Tags::new()).await?;
        }
        let mut reasons = BTreeMap::new();
        if let Some(hosts) = opened.providers.existing_hosts() {
            reasons.extend(hosts.renew_routes().await?);
        }
        let mut records = opened.nodes().await?;
        records.retain(|record| !reasons.contains_key(&record.name));
        for (record, answer) in on_each(&opened.links()?, &records, |_, link| async move { link.status().await }).await
        {
            reasons.extend(answer.err().map(|error| (record.name.clone(), error.to_string())));
        }
        if !reasons.is_empty() {
            unreached.insert(name.clone(), reasons);
        }
    }
    Ok(unreached)
}

/// Tells the hosts which controller has the cluster, for colleagues who run `up` without it. Returns the nodes that have missed it.
pub async fn announce(
    cluster: &ClusterName,
    server: Option<&str>,
    former: Option<&FormerKey>,
    context: &Context,
) -> Result<BTreeMap<NodeName, String>, Failure> {
    let mut lines = vec![match server {
        Some(server) => format!("[ ! -d \"$(dirname {ON_HOST})\" ] || echo {} >{ON_HOST}", quote(server)),
        None => format!("rm -f {ON_HOST}"),
    }];
    if let Some(FormerKey { key, accounts }) = former {
        let removal = quote(&format!("{REMOVE_LINES}remove_lines -F {}", quote(key)));
        for account in accounts.iter().map(|account| quote(account)) {
            lines.push(format!("if id {account} >/dev/null 2>&1; then runuser -u {account} -- sh -c {removal}; fi"));
        }
    }
    let script = &format!("set -e; PATH=$PATH:/usr/sbin:/sbin\n{}", lines.join("\n"));

    let opened = context.open(Some(cluster.as_str())).await?;
    let (links, records) = (opened.links()?, opened.nodes().await?);
    let script = NodeScript::new(script, SCRIPT_LIMIT);
    let answers = on_each(&links, &records, |_, link| async move { Ok(script.output(&*link).await?) }).await;
    let problems = answers.into_iter().filter_map(|(record, answer)| match answer {
        Ok(output) if output.code == 0 => None,
        Ok(output) => Some((record.name.clone(), output.last_line)),
        Err(error) => Some((record.name.clone(), error.to_string())),
    });
    Ok(problems.collect())
}
