//! Carries out the changes of a plan that concern the systems of existing nodes.

use muster_provider::{BootChange, BootChangeKind, ProviderError, WantedMachine};

use super::{card, network};
use crate::file::definition::{Definition, Mode};
use crate::metal::Metal;
use crate::network::has_agent;
use crate::node_network::probes;
use crate::record::{Progress, Record};

pub(crate) async fn change(
    metal: &Metal,
    wanted: &[WantedMachine],
    changes: &[BootChange],
) -> Result<(), ProviderError> {
    let (mut pending, mut current) = (Vec::new(), Vec::new());
    let records = metal.records.all()?;
    for machine in wanted.iter().filter(|machine| !machine.is_new) {
        let Some(record) = records.iter().find(|record| record.name == machine.name) else { continue };
        let has = |kind| changes.iter().any(|change| change.kind == kind && change.node.as_ref() == Some(&record.name));
        let (mut record, definition) =
            (record.clone(), Definition::new(metal.block.as_ref(), machine.settings.as_ref())?);
        if has(BootChangeKind::Card) {
            Box::pin(card::replace(metal, &record, &definition)).await?;
            record = metal.records.get(&record.id())?;
        }
        if has(BootChangeKind::Network) {
            network::compare(metal, &mut record).await;
            network::check(metal, &record, &definition.network(record.address)?).await?;
            pending.push((record, definition));
        } else if record.network == definition.network(record.address).ok() {
            current.push((record, definition));
        }
    }

    for (record, definition) in pending {
        let new = definition.network(record.address)?;
        if record.progress == Progress::Ready && has_agent(record.address).await {
            network::apply(metal, &record, &new, &peers(&definition, &current).await).await?;
        } else if record.mode != Mode::Diskless {
            metal
                .warn(&record.name, "it keeps its old network, since its agent does not answer; run `muster up` again");
            continue;
        }
        current.push((metal.records.update(&record.id(), |record| record.network = Some(new))?, definition));
    }
    Ok(())
}

/// The lines of `probes` for a running node that has its network already, and shares most with this one.
async fn peers(own: &Definition, current: &[(Record, Definition)]) -> Vec<String> {
    let all =
        current.iter().map(|(record, other)| (record.address, probes(&own.settings, &other.settings, record.address)));
    let mut all: Vec<_> = all.collect();
    all.sort_by_key(|(_, lines)| lines.len());
    for (address, lines) in all.into_iter().rev() {
        if has_agent(address).await {
            return lines;
        }
    }
    Vec::new()
}
