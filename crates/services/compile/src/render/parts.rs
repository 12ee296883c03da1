//! Renders one part of a configuration, once or for each item of a list.

use std::collections::BTreeSet;

use muster_cloudinit::{STEPS_MAX, full_unit_name, plain_path};
use muster_doc::template::{Value, check_rendered_bytes, to_value};
use muster_doc::{Diagnostic, Node, Tree, codes};

use super::derived::{noting_secrets, with_other_secrets};
use super::reloads::child;
use super::variables::WithName;
use super::{packages, private_files, users};
use crate::Compiled;
use crate::from_recipe::pieces::{PieceSource, Shape};
use crate::group::Part;

/// Renders a part once more, with other secrets. `None` stands for a part that uses no secret.
pub(super) type Probe<'a> = Option<&'a dyn Fn() -> Tree>;

impl Compiled {
    /// Returns cloud-configs with at most one typed step each.
    pub(super) fn render_part(&self, part: &Part, scope: &Value) -> Result<Vec<Tree>, Vec<Diagnostic>> {
        self.render_inspecting(part, scope, |tree, probe| {
            if self.has_private_files {
                private_files::mark(tree, probe);
            }
            private_files::remove_notes(tree);
        })
    }

    /// The same, where `inspect` sees the result for each item.
    pub(super) fn render_inspecting(
        &self,
        part: &Part,
        scope: &Value,
        mut inspect: impl FnMut(&mut Tree, Probe<'_>),
    ) -> Result<Vec<Tree>, Vec<Diagnostic>> {
        // `other_scope` is given if the scope itself may have got something from a secret.
        let mut render = |scope: &Value, other_scope: Option<Value>| {
            let (tree, uses_secrets) = noting_secrets(|| self.templates.render(&part.tree, scope, &self.sources));
            let mut tree = tree?;
            let probed_scope = other_scope.as_ref().unwrap_or(scope);
            let probe = || with_other_secrets(|| self.templates.render_partly(&part.tree, probed_scope, &self.sources));
            inspect(&mut tree, if uses_secrets || other_scope.is_some() { Some(&probe) } else { None });
            self.add_texts_of_copy(part, &mut tree).map_err(|found| vec![found])?;
            shaped(part, tree)
        };
        let Some(each) = &part.each else { return render(scope, None) };
        let (list, uses_secrets) = noting_secrets(|| self.templates.render(each, scope, &self.sources));
        let list = list?;
        let other_items = uses_secrets.then(|| {
            items_of(&with_other_secrets(|| self.templates.render_partly(each, scope, &self.sources)))
                .unwrap_or_default()
        });
        let refuse =
            |message: String, hint| vec![Diagnostic::error(codes::READ_TYPE, message, hint).at(list.span, "this list")];
        let Some(items) = items_of(&list) else {
            let message = format!("`each` must be a list or a mapping, but it is {}", list.kind());
            return Err(refuse(
                message,
                "write one expression in quotes, as in `each: \"{{ vars.sites }}\"`; `[]` is an empty list",
            ));
        };
        if items.len() > STEPS_MAX {
            return Err(refuse(
                format!("`each` has more than {STEPS_MAX} items"),
                "write one file with a loop in its template",
            ));
        }

        let mut names = BTreeSet::new();
        let mut trees = Vec::new();
        let mut bytes = 0;
        let with_item = |value| Value::from_object(WithName { scope: scope.clone(), name: "item", value });
        for (position, value) in items.into_iter().enumerate() {
            let other_item = other_items.as_ref().map(|items| items.get(position).cloned().unwrap_or_default());
            for tree in render(&with_item(value), other_item.map(with_item))? {
                if let Some(name) = name_of(&tree).filter(|name| !names.insert((*name).to_owned())) {
                    return Err(refuse(
                        format!("two items of `each` give `{name}`"),
                        "use `item` in the key, and make the items differ",
                    ));
                }
                bytes += bytes_of(&tree);
                check_rendered_bytes(bytes, list.span).map_err(|found| vec![found])?;
                trees.push(tree);
            }
        }
        Ok(trees)
    }
}

pub(crate) fn shaped(part: &Part, mut tree: Tree) -> Result<Vec<Tree>, Vec<Diagnostic>> {
    match part.shape {
        Shape::Packages => packages::parts(&tree, part.source == PieceSource::Group),
        Shape::Users => users::part(&tree).map(|tree| vec![tree]),
        Shape::CloudConfig => {
            for entry in super::rules::items(child(&mut tree, "muster").and_then(|own| child(own, "reload"))) {
                normalise_name(entry);
            }
            Ok(vec![tree])
        }
    }
}

/// The length of all its texts.
pub(super) fn bytes_of(tree: &Tree) -> usize {
    match &tree.node {
        Node::Null => 0,
        Node::Scalar(scalar) => scalar.text.len(),
        Node::Seq(items) => items.iter().map(bytes_of).sum(),
        Node::Map(entries) => entries.iter().map(|(key, value)| key.text.len() + bytes_of(value)).sum(),
    }
}

/// A template may give a unit without its type, or a path with two slashes.
fn normalise_name(entry: &mut Tree) -> Option<()> {
    let is_unit = entry.get("kind")?.as_str()? == "units";
    let Node::Scalar(name) = &mut child(entry, "name")?.node else { return None };
    if is_unit {
        name.text = full_unit_name(&name.text);
    } else if name.text.starts_with('/') {
        name.text = plain_path(&name.text);
    }
    Some(())
}

/// `None` for lines, of which one file can get many.
fn name_of(tree: &Tree) -> Option<&str> {
    if let Some(files) = tree.get("write_files") {
        return files.as_seq()?.first()?.get("path")?.as_str();
    }
    tree.get("muster")?
        .get("reload")?
        .as_seq()?
        .first()
        .filter(|entry| entry.get("lines").is_none())?
        .get("name")?
        .as_str()
}

pub(super) fn items_of(list: &Tree) -> Option<Vec<Value>> {
    Some(match &list.node {
        Node::Seq(items) => items.iter().filter(|item| !item.is_null()).map(to_value).collect(),
        Node::Map(entries) => entries
            .iter()
            .map(|(key, value)| Value::from_pairs([("key", key.text.as_str().into()), ("value", to_value(value))]))
            .collect(),
        Node::Null | Node::Scalar(_) => return None,
    })
}
