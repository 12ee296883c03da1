//! Stores the variables and checks of recipes in a node's record, by the hash of their document. So they stay right
//! when a revert changes the recorded document.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::{RecipeCheck, RecipeVars};
use muster_store::NodeRecord;
use muster_types::Redacted;
use serde::{Deserialize, Serialize};

use crate::compile::{NodeValues, Rendered};

#[derive(PartialEq, Serialize, Deserialize)]
struct Entry {
    document: String,
    recipes: BTreeMap<String, RecipeVars>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    installed: BTreeMap<String, InstalledRecipe>,
}

/// What a rollback needs to ask a recipe, whose earlier version may have other checks and files.
#[derive(PartialEq, Serialize, Deserialize)]
pub(super) struct InstalledRecipe {
    pub(super) checks: Vec<RecipeCheck>,
    pub(super) paths: BTreeSet<String>,
}

/// The recipes of a document that have checks.
pub(super) fn installed(record: &NodeRecord, hash: &str) -> Option<BTreeMap<String, InstalledRecipe>> {
    entries(record).into_iter().find(|entry| entry.document == hash).map(|entry| entry.installed)
}

/// The variables by recipe; `None` if they are unknown.
pub(super) fn of_document(record: &NodeRecord, hash: &str) -> Option<BTreeMap<String, RecipeVars>> {
    entries(record).into_iter().find(|entry| entry.document == hash).map(|entry| entry.recipes)
}

/// Keeps the variables of the recorded document, and adds these. Returns whether the record has changed.
pub(crate) fn add(record: &mut NodeRecord, rendered: &Rendered) -> bool {
    let recipes = rendered.origins.rules.recipes.iter().map(|(name, rules)| (name.clone(), rules.vars.clone()));
    let new = Entry {
        document: rendered.document.hash().to_owned(),
        recipes: recipes.collect(),
        installed: with_checks(rendered),
    };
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

fn with_checks(rendered: &Rendered) -> BTreeMap<String, InstalledRecipe> {
    let origins = &rendered.origins;
    let mut found = BTreeMap::new();
    for (name, rules) in origins.rules.recipes.iter().filter(|(_, rules)| !rules.checks.is_empty()) {
        let files = origins.recipes.iter().filter(|(item, recipe)| *recipe == name && item.starts_with('/'));
        let paths = files.map(|(path, _)| path.clone()).collect();
        found.insert(name.clone(), InstalledRecipe { checks: rules.checks.clone(), paths });
    }
    found
}

fn entries(record: &NodeRecord) -> Vec<Entry> {
    record.values.get(NodeValues::VARS).and_then(|text| serde_json::from_str(text.expose()).ok()).unwrap_or_default()
}
