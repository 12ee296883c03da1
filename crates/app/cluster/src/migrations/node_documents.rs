//! Gives typed steps to the stored documents of nodes that have generated scripts, as agents before 0.5 got them.
//!
//! Each document keeps its hash, so versions, recorded variables and the agents still name the same one.

use muster_app::error::Failure;
use muster_cloudinit::migrations::convert;
use muster_store::StoredText;
use muster_store_sql::migrations::StoredCluster;
use serde_json::{Map, Value};

use crate::context::Context;
use crate::state::backlog;

pub(super) fn convert_scripts(cluster: &mut StoredCluster, context: &Context) -> Result<(), Failure> {
    for node in &mut cluster.nodes {
        let former = node.trial.as_mut().and_then(|trial| trial.former.as_mut()?.document.as_mut());
        for document in node.document.iter_mut().chain(former) {
            if let Some(conversion) = convert(document.expose()) {
                *document = StoredText::new(conversion.document);
            }
        }
    }

    let pki = context.pki(&cluster.record.name);
    let convert_all = |entries: &mut Map<String, Value>| entries.values_mut().for_each(convert_missed);
    Ok(pki.update_json(backlog::NAME, convert_all)?)
}

/// Converts what one node has missed.
fn convert_missed(missed: &mut Value) {
    if let Some(conversion) = missed["document"].as_str().and_then(convert) {
        missed["document"] = conversion.document.into();
    }

    // The health checks of such a configuration run its scripts, so it cannot be applied any more.
    if missed["approval"]["configuration"]["document"].as_str().and_then(convert).is_none() {
        return;
    }
    if missed["approval"]["is_last"] == true {
        // The saved file is the approved one, and gives the same steps.
        missed["approval"]["configuration"] = Value::Null;
    } else {
        // The node gets its revocations, and waits for `up` with the rest.
        missed["approval"] = Value::Null;
    }
}

#[cfg(test)]
mod tests {
    use muster_cloudinit::document_hash;
    use serde_json::json;

    use super::*;

    const WITH_SCRIPTS: &str = include_str!("../../../../services/engine/tests/compile/document-0.4.yaml");

    #[test]
    fn a_missed_document_is_converted_and_no_approval_keeps_scripts() {
        for (is_last, approval) in [(true, json!({ "is_last": true, "configuration": null })), (false, Value::Null)] {
            let configuration = json!({ "document": WITH_SCRIPTS });
            let mut missed =
                json!({ "document": WITH_SCRIPTS, "approval": { "is_last": is_last, "configuration": configuration } });
            convert_missed(&mut missed);
            assert_eq!(missed["approval"], approval);
            let document = missed["document"].as_str().unwrap();
            assert!(document.contains("kind: units"), "{document}");
            assert_eq!(document_hash(document), document_hash(WITH_SCRIPTS));

            let once = missed.clone();
            convert_missed(&mut missed);
            assert_eq!(missed, once);
        }
    }
}
