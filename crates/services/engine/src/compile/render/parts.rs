//! Renders one part of a configuration, once or for each item of a list.

use std::collections::BTreeSet;

use muster_cloudinit::{STEPS_MAX, full_unit_name, plain_path};
use muster_doc::template::{Value, to_value};
use muster_doc::{Diagnostic, Node, Tree, codes};

use super::reloads::child;
use super::variables::WithName;
use super::{packages, users};
use crate::compile::Compiled;
use crate::compile::from_recipe::pieces::{PieceSource, Shape};
use crate::compile::group::Part;

impl Compiled {
    /// Returns cloud-configs with at most one typed step each.
    pub(super) fn render_part(&self, part: &Part, scope: &Value) -> Result<Vec<Tree>, Vec<Diagnostic>> {
        let render = |scope: &Value| shaped(part, self.templates.render(&part.tree, scope, &self.sources)?);
        let Some(each) = &part.each else { return render(scope) };
        let list = self.templates.render(each, scope, &self.sources)?;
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
        for value in items {
            for tree in render(&Value::from_object(WithName { scope: scope.clone(), name: "item", value }))? {
                if let Some(name) = name_of(&tree).filter(|name| !names.insert((*name).to_owned())) {
                    return Err(refuse(
                        format!("two items of `each` give `{name}`"),
                        "use `item` in the key, and make the items differ",
                    ));
                }
                trees.push(tree);
            }
        }
        Ok(trees)
    }
}

pub(in crate::compile) fn shaped(part: &Part, mut tree: Tree) -> Result<Vec<Tree>, Vec<Diagnostic>> {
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
