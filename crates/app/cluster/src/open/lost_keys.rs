//! Refuses to recreate a cluster whose keys were lost while its machines still exist.

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_engine::CLUSTER_TAG;
use muster_provider::{Machine, Tags};

use crate::open::Opened;

/// Fails if the provider lists machines of a cluster that has no keys here: with new keys, every node would be created a
/// second time.
pub async fn refuse(opened: &Opened) -> Result<(), Failure> {
    if opened.authority.is_some() {
        return Ok(());
    }
    let is_ours = |machine: &Machine| {
        let owner = machine.tags.get(CLUSTER_TAG).and_then(|tag| tag.rsplit_once('-'));
        owner.is_some_and(|(name, _)| name == opened.name.as_str())
    };
    if opened.providers.list(&Tags::new()).await?.iter().any(is_ours) { Err(lost(opened).await?) } else { Ok(()) }
}

/// The error for such a cluster, with the ways to fix it.
pub async fn lost(opened: &Opened) -> Result<Failure, Failure> {
    let name = &opened.name;
    let removal = match opened.store.cluster(name).await? {
        Some(_) => format!("`muster down {name}`"),
        None => "`muster state sweep`".to_owned(),
    };
    let message = format!("the keys of cluster {name} are missing, so its nodes cannot be controlled from here");
    let otherwise = match opened.providers.existing_hosts() {
        Some(_) => "take its hosts over: `muster state adopt --file FILE`".to_owned(),
        None => format!("remove the machines: {removal}"),
    };
    let hint = format!("restore them with `muster state restore BACKUP`; without a backup, {otherwise}");
    Ok(Failure::new(message, hint, ExitStatus::FAILED))
}
