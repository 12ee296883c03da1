//! Resizes existing machines, if the provider supports it and only the size has changed.

use muster_provider::{Machine, Tags};

use crate::inspect::made_from::{is_as_wanted, other_size};
use crate::inspect::observe::MADE_FROM_TAG;
use crate::node::context::NodeRun;
use crate::run::fault::Stop;

pub(crate) async fn resize(node: &mut NodeRun<'_>) -> Result<(), Stop> {
    let (Some(desired), Some(machine)) = (node.desired, node.machine.clone()) else { return Ok(()) };
    if other_size(desired, Some(&machine), &node.record.machine_hash).is_some() {
        let tags = Tags::from([(MADE_FROM_TAG.to_owned(), desired.machine_hash.clone())]);
        let provider = node.run.config.providers.of(&machine.id);
        let resize = || provider.resize(&machine.id, &desired.size, &tags);
        node.run.ask("change the size of the machine", resize).await?;
        node.machine = Some(Machine { size: Some(desired.size.clone()), ..machine });
    } else if !is_as_wanted(desired, Some(&machine), &node.record.machine_hash) {
        return Ok(());
    }
    node.record.machine_hash.clone_from(&desired.machine_hash);
    Ok(())
}
