//! Moves `validate` and `irreversible` out of a node's document, and adds the rules of its recipes.

use std::collections::BTreeSet;

use muster_api::{ChangeRules, RecipeRules};
use muster_cloudinit::plain_path;
use muster_doc::{Diagnostic, Node, Tree, codes, scalar};
use muster_types::Redacted;

use super::reloads::child;
use crate::group::Group;
use crate::merge::kind_of;

pub(crate) fn extract(config: &mut Tree, group: &Group, index: u32, out: &mut Vec<Diagnostic>) -> ChangeRules {
    let mut rules = ChangeRules::default();
    for file in items(child(config, "write_files")) {
        out.extend(check_placeholder(file));
        let command = take(file, "validate", "write a shell command, as in `validate: nginx -t`", out);
        let path = file.get("path").and_then(Tree::as_str).map(plain_path);
        rules.validators.extend(path.zip(command.map(Redacted::new)));
    }

    let hint = "say why, as in `irreversible: it migrates the database`";
    for section in ["bootcmd", "runcmd"] {
        for (position, command) in items(child(config, section)).iter_mut().enumerate() {
            let reason = take(command, "irreversible", hint, out);
            rules.irreversible.extend(reason.map(|reason| (format!("{section}[{position}]"), reason)));
        }
    }
    for reload in items(child(config, "muster").and_then(|own| child(own, "reload"))) {
        out.extend(check_placeholder(reload));
        let reason = take(reload, "irreversible", hint, out);
        let kind = kind_of(reload).unwrap_or("reload");
        let id = reload.get("name").and_then(Tree::as_str).map(|name| format!("{kind}[{name}]"));
        rules.irreversible.extend(id.zip(reason));
    }

    for (recipe, of_role) in group.rules(index) {
        add_role(rules.recipes.entry(recipe.clone()).or_default(), of_role.clone());
    }
    rules
}

/// Ansible puts the path of the new file in the place of `%s`.
fn check_placeholder(entry: &Tree) -> Option<Diagnostic> {
    let validator = entry.get("validate")?;
    let text = validator.as_str().filter(|text| {
        !["printf", "date", "stat"].iter().any(|name| text.split([' ', '(']).any(|word| word == *name))
    })?;
    let found = Diagnostic::warning(
        codes::CLOUD_VALUE,
        "`%s` in a validator is not replaced",
        "write `\"$MUSTER_FILE\"` for the new file",
    );
    text.contains("%s").then(|| found.at(validator.span, "this command"))
}

/// A node may have several roles of one recipe.
fn add_role(all: &mut RecipeRules, mut role: RecipeRules) {
    role.checks.retain(|check| !all.checks.contains(check));
    all.checks.extend(role.checks);
    all.vars.extend(role.vars);
    all.irreversible.extend(role.irreversible);
    all.files_first |= role.files_first;
    all.together = match (all.together.take(), role.together) {
        (Some(one), Some(other)) if one.is_empty() || other.is_empty() => Some(BTreeSet::new()),
        (Some(one), Some(other)) => Some(&one | &other),
        (one, other) => one.or(other),
    };
}

pub(super) fn items(list: Option<&mut Tree>) -> &mut [Tree] {
    match list.map(|list| &mut list.node) {
        Some(Node::Seq(items)) => items,
        _ => &mut [],
    }
}

/// Removes a key, and returns its text. A template switches the key off by rendering to nothing.
fn take(item: &mut Tree, key: &str, hint: &str, out: &mut Vec<Diagnostic>) -> Option<String> {
    let Node::Map(entries) = &mut item.node else { return None };
    let (_, value) = entries.remove(entries.iter().position(|(known, _)| known.text == key)?);
    let text = value.as_str().filter(|text| scalar::bool(text).is_none());
    if text.is_none() && !value.is_null() {
        let message = format!("`{key}` must be a text");
        out.push(Diagnostic::error(codes::CLOUD_VALUE, message, hint).at(value.span, "not a text"));
    }
    text.map(str::trim).filter(|text| !text.is_empty()).map(str::to_owned)
}
