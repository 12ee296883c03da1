//! Records the certificates that a cluster's CA has signed for each node, and revokes them when another machine gets its name.

use std::collections::{BTreeMap, BTreeSet};

use muster_store::Documents;
use muster_types::NodeName;
use serde::{Deserialize, Serialize};

use crate::PkiError;

const FOLDER: &str = "nodes";
/// The newest of each list are kept. A node gets about twenty certificates a year.
const KEPT_MAX: usize = 128;

#[derive(Default, Serialize, Deserialize)]
struct Issued {
    /// The key with which the current machine was enrolled.
    enrolled_key: String,
    current: Vec<String>,
    revoked: Vec<String>,
}

/// `enrolled_key`: given for the first certificate of a machine. An enrolment that is repeated has the same key.
pub(crate) fn record(
    documents: &Documents,
    node: &NodeName,
    serial: &str,
    enrolled_key: Option<&str>,
) -> Result<(), PkiError> {
    Ok(documents.at(FOLDER).update_json(node.as_str(), |issued: &mut Issued| {
        if let Some(key) = enrolled_key.filter(|key| *key != issued.enrolled_key) {
            issued.revoked.append(&mut issued.current);
            key.clone_into(&mut issued.enrolled_key);
        }
        issued.current.push(serial.to_owned());
        for list in [&mut issued.current, &mut issued.revoked] {
            list.drain(..list.len().saturating_sub(KEPT_MAX));
        }
    })?)
}

/// The serial numbers of the certificates of earlier machines, by the name of the node.
pub fn revoked_of_nodes(documents: &Documents) -> Result<BTreeMap<String, BTreeSet<String>>, PkiError> {
    let documents = documents.at(FOLDER);
    let mut revoked = BTreeMap::new();
    for document in documents.list()? {
        let issued: Issued = documents.parse(&document)?;
        revoked.insert(document.name, issued.revoked.into_iter().collect());
    }
    Ok(revoked)
}
