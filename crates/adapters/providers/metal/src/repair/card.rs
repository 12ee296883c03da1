//! Keeps a node whose MAC address has changed in the file.

use muster_provider::{MachineBatch, ProviderError};
use muster_types::{NodeName, Redacted};

use super::rescue::{Rescue, problem, wait_for_agent};
use crate::file::definition::{Definition, Mode};
use crate::hardware::Marks;
use crate::messages::RescueOrder;
use crate::metal::Metal;
use crate::node_network::{BOOT_FILE, with_card};
use crate::record::Record;

/// A new entry succeeds one that has left if they have the same BMC or address, or if both are the only ones and the old one has
/// never booted.
pub(crate) fn recognise(metal: &Metal, hosts: &[MachineBatch]) -> Result<Vec<Option<NodeName>>, ProviderError> {
    let entries: Vec<_> = hosts.iter().map(|host| Definition::new(None, host.settings.as_ref()).ok()).collect();
    let (mut left, mut nodes) = (metal.records.all()?, vec![None; hosts.len()]);
    let rules: [fn(&Definition, &Record) -> bool; 3] = [
        |entry, record| entry.mac == record.mac,
        |entry, record| entry.boot.bmc.is_some() && entry.boot.bmc == record.boot.bmc,
        |entry, record| entry.address == Some(record.address),
    ];
    for is_same in rules {
        for (entry, node) in entries.iter().zip(&mut nodes).filter(|(_, node)| node.is_none()) {
            let found = entry.as_ref().and_then(|entry| left.iter().position(|record| is_same(entry, record)));
            *node = found.map(|position| left.swap_remove(position).name);
        }
    }

    let mut new = entries.iter().zip(&mut nodes).filter(|(entry, node)| entry.is_some() && node.is_none());
    if let ([record], Some((_, node)), None) = (left.as_slice(), new.next(), new.next())
        && record.is_unfinished()
    {
        *node = Some(record.name.clone());
    }
    Ok(nodes)
}

/// Writes the new address into the system, if the machine has the node's disk. Returns when its agent answers.
pub(crate) async fn replace(metal: &Metal, record: &Record, definition: &Definition) -> Result<(), ProviderError> {
    let mut new = Record {
        mac: definition.mac,
        first_mac: Some(record.first_mac()),
        boot: definition.boot.clone(),
        is_stopped: false,
        ..record.clone()
    };
    if let Some(text) = new.network.as_mut().and_then(|network| network.files.get_mut(BOOT_FILE)) {
        *text = with_card(text, definition.mac);
    }
    if record.mode == Mode::Installer {
        return metal.records.put(&new);
    }

    let rescue = Rescue::start(metal).await?;
    let work = async {
        let (facts, mark) = (rescue.boot(&new).await?, Some(Marks::of(&record.token).finished));
        let missing = || {
            let (name, problem) =
                (&record.name, problem(&new, "it does not have the disk of the node, and nothing was written"));
            problem.hint(format!("correct `mac`, or install it: `muster up --replace {name} --allow-destroy={name}`"))
        };
        let read = RescueOrder {
            mark: mark.clone(),
            read: vec![BOOT_FILE.to_owned(), super::network::saved(BOOT_FILE)],
            ..RescueOrder::default()
        };
        let found = rescue.order(&new, &facts, read).await?.ok_or_else(missing)?;
        let write =
            found.files.into_iter().map(|(path, text)| (path, Redacted::new(with_card(text.expose(), new.mac))));
        let write = RescueOrder { mark, write: write.collect(), is_last: true, ..RescueOrder::default() };
        rescue.order(&new, &facts, write).await?.ok_or_else(missing)?;
        metal.records.put(&Record { hardware: Some(facts.hardware), ..new.clone() })?;
        wait_for_agent(metal, new.address).await
    };
    let result = Box::pin(work).await;
    rescue.stop().await;
    result
}
