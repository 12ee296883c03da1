//! Stores the variables of recipes in a node's record, by the hash of their document. So they stay right when a revert or
//! an earlier version of the program changes the recorded document.

use std::collections::BTreeMap;

use muster_api::RecipeVars;
use muster_store::NodeRecord;
use muster_types::Redacted;
use serde::{Deserialize, Serialize};

use crate::compile::{NodeValues, Rendered};

#[derive(PartialEq, Serialize, Deserialize)]
struct Entry {
    document: String,
    recipes: BTreeMap<String, RecipeVars>,
}

/// The variables by recipe; `None` if they are unknown.
pub(super) fn of_document(record: &NodeRecord, hash: &str) -> Option<BTreeMap<String, RecipeVars>> {
    entries(record).into_iter().find(|entry| entry.document == hash).map(|entry| entry.recipes)
}

/// Keeps the variables of the recorded document, and adds these. Returns whether the record has changed.
pub(crate) fn add(record: &mut NodeRecord, rendered: &Rendered) -> bool {
    let recipes = rendered.origins.rules.recipes.iter().map(|(name, rules)| (name.clone(), rules.vars.clone()));
    let new = Entry { document: rendered.hash.clone(), recipes: recipes.collect() };
    let mut entries = entries(record);
    if new.recipes.is_empty() || entries.contains(&new) {
        return false;
    }

    entries.retain(|entry| entry.document != new.document && record.document_hash.as_ref() == Some(&entry.document));
    entries.push(new);
    let text = serde_json::to_string(&entries).expect("all keys are strings");
    record.values.insert(NodeValues::VARS.to_owned(), Redacted::new(text));
    true
}

fn entries(record: &NodeRecord) -> Vec<Entry> {
    record.values.get(NodeValues::VARS).and_then(|text| serde_json::from_str(text.expose()).ok()).unwrap_or_default()
}
