//! Compares the definition that a machine was made from with that in the file.

use muster_provider::{Machine, Tags};

use crate::compile::DesiredNode;
use crate::inspect::observe::MADE_FROM_TAG;

/// Whether a machine matches the file.
pub(crate) fn is_as_wanted(node: &DesiredNode, machine: Option<&Machine>, recorded: &str) -> bool {
    // The hash of an existing host covers only its entry in the file.
    if let Some(place) = machine.and_then(|machine| machine.tags.get(muster_provider::LISTED_AS_TAG)) {
        return node.settings.as_ref().and_then(muster_provider::listed_as).as_ref() == Some(place);
    }
    let before = node.parts.released_hash(&node.size);
    if made_from(machine, recorded).any(|hash| hash == node.machine_hash || Some(hash) == before.as_deref()) {
        return true;
    }
    let none = Tags::new();
    let mut earlier = node.parts.hashes_with_tags(&node.size, machine.map_or(&none, |machine| &machine.tags));
    earlier.any(|earlier| made_from(machine, recorded).any(|hash| hash == earlier))
}

/// The hashes of the machine's definition in its record and in its tag. After a crash between the provider call and the
/// update of the record, only the tag is correct.
pub(crate) fn made_from<'a>(machine: Option<&'a Machine>, recorded: &'a str) -> impl Iterator<Item = &'a str> {
    let tag = machine.and_then(|machine| machine.tags.get(MADE_FROM_TAG));
    std::iter::once(recorded).chain(tag.map(String::as_str))
}
