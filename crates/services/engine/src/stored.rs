//! Parses the documents that records, the backlog and the journals of nodes have stored. No other code of the owner does.
//!
//! A document is parsed when it is first needed, and only once.

use muster_cloudinit::Document;
pub use muster_cloudinit::edit::Applied;
use muster_store::{NodeRecord, StoredText};

/// `None` if the text is no valid document. The caller has to treat that as unknown, not as a document without steps.
pub fn read(text: &StoredText) -> Option<&Document> {
    text.parsed(|text| Document::parse(text).ok()).as_ref()
}

/// The last document that the node has completed.
pub fn applied(record: &NodeRecord) -> Applied<'_> {
    match &record.document {
        None => Applied::Nothing,
        Some(text) => read(text).map_or(Applied::Unreadable, Applied::Known),
    }
}

/// The stored form of a document, which need not be parsed again.
pub(crate) fn text_of(document: &Document) -> StoredText {
    let text = StoredText::new(document.text().to_owned());
    text.parsed(|_| Some(document.clone()));
    text
}

/// Makes the record show that the node has completed this document.
pub(crate) fn set_applied(record: &mut NodeRecord, document: &Document) {
    record.document = Some(text_of(document));
    record.document_hash = Some(document.hash().to_owned());
}
