//! What recipes and groups say about changes of a configuration. It is kept beside the document, so it changes no node.

use std::collections::{BTreeMap, BTreeSet};

use muster_types::Redacted;
use serde::{Deserialize, Serialize};

/// The variables of a recipe by name: single values as text, lists and mappings as JSON.
pub type RecipeVars = BTreeMap<String, Redacted<String>>;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ChangeRules {
    /// Shell commands by the paths of their files.
    pub validators: BTreeMap<String, Redacted<String>>,
    /// Why a step cannot be reverted, by its id.
    pub irreversible: BTreeMap<String, String>,
    /// The recipes that have any rule, by name.
    pub recipes: BTreeMap<String, RecipeRules>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RecipeRules {
    pub vars: RecipeVars,
    pub checks: Vec<RecipeCheck>,
    /// Why the change of a variable cannot be reverted, by its name.
    pub irreversible: BTreeMap<String, String>,
    /// The variables and paths whose change must reach all nodes at once. An empty set stands for every change.
    pub together: Option<BTreeSet<String>>,
    pub files_first: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecipeCheck {
    pub script: String,
    pub timeout_s: u64,
}

impl ChangeRules {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
