//! Keeps each node on its host or physical machine, also when that has another name or address.

use std::collections::BTreeMap;

use muster_app::error::Failure;
use muster_engine::Providers;
use muster_engine::compile::{Compiled, ListedHost};
use muster_provider::{MachineBatch, Recognised};
use muster_spec::short_host_name;
use muster_types::NodeName;

use crate::open::Opened;

/// Keeps each node on the host that the provider has recorded for it.
pub(crate) fn number_as_recorded(compiled: &mut Compiled, providers: &Providers) -> Result<(), Failure> {
    let Some(hosts) = providers.existing_hosts() else { return Ok(()) };
    let mut places = BTreeMap::new();
    for host in compiled.hosts() {
        places.extend(hosts.node_on(&host.machine)?.map(|node| (node, host.place)));
    }
    compiled.keep_hosts(&places);
    Ok(())
}

/// A host that is back in the file before it was released keeps its node. `places`: the hosts of the last run's file.
pub(super) fn keep_returning_hosts(
    compiled: &mut Compiled,
    places: &mut BTreeMap<NodeName, String>,
    providers: &Providers,
) -> Result<(), Failure> {
    let Some(hosts) = providers.existing_hosts() else { return Ok(()) };
    if hosts.recorded()?.iter().all(|(_, node)| node.as_ref().is_none_or(|node| places.contains_key(node))) {
        return Ok(());
    }
    for host in compiled.hosts() {
        if !places.values().any(|place| *place == host.place)
            && let Some(node) = hosts.node_on(&host.machine)?
        {
            places.entry(node).or_insert(host.place);
        }
    }
    compiled.keep_hosts(places);
    Ok(())
}

/// The same as `number_as_recorded` for physical machines, also for one whose MAC address has changed. `places`: those of the existing nodes.
pub(crate) fn number_booted(
    compiled: &mut Compiled,
    mut places: BTreeMap<NodeName, String>,
    providers: &Providers,
) -> Result<(), Failure> {
    let Some((_, boot)) = providers.network_boot() else { return Ok(()) };
    let hosts = compiled.hosts();
    let nodes = boot.recognise(&hosts.iter().map(|host| host.machine.clone()).collect::<Vec<_>>())?;
    for (host, node) in hosts.into_iter().zip(nodes) {
        let is_booted = host.machine.settings.is_some_and(|it| it.get(muster_provider::MACHINE_KEY).is_some());
        if let Some(node) = if is_booted { node } else { host.node } {
            places.retain(|other, place| *place != host.place || other.group() != node.group());
            places.insert(node, host.place);
        }
    }
    compiled.keep_hosts(&places);
    Ok(())
}

/// Gives renamed hosts the numbers of their nodes. Returns the hosts whose claims cannot be read.
pub(crate) async fn renumber(
    compiled: &mut Compiled,
    opened: &Opened,
    doubted: &[NodeName],
) -> Result<Vec<MachineBatch>, Failure> {
    let found = recognise(compiled, opened, doubted).await?;
    if found.iter().any(|(host, found)| matches!(found, Recognised::Renamed(node) if host.node.as_ref() != Some(node)))
    {
        let before = recorded_places(opened).await?;
        let mut places = if before.is_empty() { compiled.reading.hosts.clone() } else { before.clone() };
        for (host, recognised) in &found {
            let Recognised::Renamed(node) = recognised else { continue };
            // The node is on its way to a spare, or it is unknown which host its entry means now.
            let stays = found.iter().any(|(other, found)| {
                before.get(node) == Some(&other.place) && matches!(found, Recognised::Spare | Recognised::Unknown(_))
            });
            let is_named_after_it = !node.is_numbered() || short_host_name(&host.name).as_ref() == Some(node);
            if !stays && compiled.spec.group_of(node).map_or(is_named_after_it, |group| group.name == host.group) {
                // A node that has lost its entry keeps its number until it is removed.
                places.values_mut().filter(|place| **place == host.place).for_each(String::clear);
                places.insert(node.clone(), host.place.clone());
            }
        }
        compiled.keep_hosts(&places);
    }
    let unknown = found.into_iter().filter(|(_, found)| matches!(found, Recognised::Unknown(_)));
    Ok(unknown.map(|(host, _)| host.machine).collect())
}

pub(crate) async fn recorded_places(opened: &Opened) -> Result<BTreeMap<NodeName, String>, Failure> {
    Ok(opened.store.cluster(&opened.name).await?.map(|record| record.reading.hosts).unwrap_or_default())
}

pub(crate) async fn recognise(
    compiled: &Compiled,
    opened: &Opened,
    doubted: &[NodeName],
) -> Result<Vec<(ListedHost, Recognised)>, Failure> {
    let Some(provider) = opened.providers.existing_hosts() else { return Ok(Vec::new()) };
    let hosts = compiled.hosts();
    let machines: Vec<MachineBatch> = hosts.iter().map(|host| host.machine.clone()).collect();
    Ok(hosts.into_iter().zip(provider.recognise(&machines, doubted).await?).collect())
}
