//! Collects what one role of a recipe says about changes.

use std::collections::{BTreeMap, BTreeSet};

use muster_api::{RecipeCheck, RecipeRules};
use muster_doc::{Node, Tree, scalar};
use muster_recipe::{Function, Together};
use muster_types::Redacted;
use serde_json::Value;

/// `vars`: the typed variables of a node, with their defaults. `None` if the role has no rule.
pub(super) fn of(function: &Function<'_>, vars: &Tree) -> Option<RecipeRules> {
    let parts = || function.parts.iter().rev().map(|part| &part.changes);
    let check = parts().find_map(|part| part.check.as_ref());
    let check = check.map(|it| RecipeCheck { script: it.script.clone(), timeout_s: it.timeout.as_secs().max(1) });

    let files_first = parts().find_map(|part| part.files_first).unwrap_or(false);
    let together = match parts().find_map(|part| part.together.as_ref()) {
        Some(Together::Always) => Some(BTreeSet::new()),
        Some(Together::For(names)) if !names.is_empty() => Some(names.iter().map(|name| name.value.clone()).collect()),
        Some(Together::For(_)) | None => files_first.then(BTreeSet::new),
    };

    let declared = function.vars();
    let marked = declared.iter().filter_map(|(name, var)| Some(((*name).to_owned(), var.irreversible.clone()?)));
    let rules = RecipeRules {
        checks: Vec::from_iter(check),
        irreversible: marked.collect(),
        together,
        files_first,
        ..RecipeRules::default()
    };

    let values = declared.keys().filter_map(|name| Some(((*name).to_owned(), Redacted::new(text(vars.get(name)?)))));
    (rules != RecipeRules::default()).then(|| RecipeRules { vars: values.collect(), ..rules })
}

fn text(value: &Tree) -> String {
    match json(value) {
        Value::Null => String::new(),
        Value::String(text) => text,
        other => other.to_string(),
    }
}

/// The keys of mappings are sorted, so that their order in the file makes no difference.
fn json(value: &Tree) -> Value {
    match &value.node {
        Node::Null => Value::Null,
        Node::Scalar(written) => {
            let text = written.text.as_str();
            let typed = scalar::bool(text).map(Value::Bool).or_else(|| text.parse().ok().map(Value::Number));
            typed.filter(|_| written.is_plain()).unwrap_or_else(|| text.into())
        }
        Node::Seq(items) => items.iter().map(json).collect(),
        Node::Map(entries) => {
            let sorted: BTreeMap<_, _> = entries.iter().map(|(key, value)| (key.text.clone(), json(value))).collect();
            sorted.into_iter().collect()
        }
    }
}
