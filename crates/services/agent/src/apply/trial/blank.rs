//! Defines the document to which a host without an earlier one reverts.

use muster_cloudinit::document_hash;

/// It has no steps, so each item of the first document counts as removed. No owner sends this text.
pub(super) const BLANK: &str = "# The first configuration of this host was reverted.\n";

pub(in crate::apply) fn is_blank(hash: &str) -> bool {
    hash == document_hash(BLANK)
}
