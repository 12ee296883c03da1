//! Renders one part of a configuration, once or for each item of a list.

use std::collections::{BTreeMap, BTreeSet};

use muster_cloudinit::{STEPS_MAX, full_unit_name, plain_path};
use muster_doc::template::{Value, check_rendered_bytes, error_with_hint, recording, to_value};
use muster_doc::{Diagnostic, Node, Span, Tree, codes, suggest};

use super::derived::{noting_secrets, with_other_secrets};
use super::reloads::child;
use super::variables::WithName;
use super::{packages, private_files, users};
use crate::Compiled;
use crate::from_recipe::conditions;
use crate::from_recipe::pieces::{Inner, PieceSource, Shape};
use crate::group::Part;

/// Renders a part once more, with other secrets. `None` stands for a part that uses no secret.
pub(super) type Probe<'a> = Option<&'a dyn Fn() -> Tree>;

/// A cloud-config with at most one typed step, and the part that has given it.
pub(crate) type Config<'p> = (&'p Part, Tree);

/// The values for one rendering of a part.
#[derive(Clone)]
struct Instance {
    scope: Value,
    /// The same with other secrets, if the scope itself may have got something from a secret.
    other_scope: Option<Value>,
}

type Inspect<'a> = &'a mut dyn FnMut(&mut Tree, Probe<'_>);

impl Compiled {
    pub(super) fn render_part<'p>(&self, part: &'p Part, scope: &Value) -> Result<Vec<Config<'p>>, Vec<Diagnostic>> {
        self.render_inspecting(part, scope, |tree, probe| {
            if self.has_private_files {
                private_files::mark(tree, probe);
            }
            private_files::remove_notes(tree);
        })
    }

    /// The same, where `inspect` sees the result for each item.
    pub(super) fn render_inspecting<'p>(
        &self,
        part: &'p Part,
        scope: &Value,
        mut inspect: impl FnMut(&mut Tree, Probe<'_>),
    ) -> Result<Vec<Config<'p>>, Vec<Diagnostic>> {
        let (instances, list) = self.instances(part, scope)?;
        let mut names = BTreeSet::new();
        let mut configs = Vec::new();
        let mut bytes = 0;
        for instance in instances {
            for (part, tree) in self.render_instance(part, &instance, &mut inspect)? {
                if let Some(span) = list {
                    if let Some(name) = name_of(&tree).filter(|name| !names.insert((*name).to_owned())) {
                        let message = format!("two items of `each` give `{name}`");
                        return Err(refusal(message, "use `item` in the key, and make the items differ", span));
                    }
                    bytes += bytes_of(&tree);
                    check_rendered_bytes(bytes, span).map_err(|found| vec![found])?;
                }
                configs.push((part, tree));
            }
        }
        Ok(configs)
    }

    fn render_instance<'p>(
        &self,
        part: &'p Part,
        instance: &Instance,
        inspect: Inspect<'_>,
    ) -> Result<Vec<Config<'p>>, Vec<Diagnostic>> {
        let mut tree = self.render_tree(part, instance, inspect)?;
        match &part.inner {
            Inner::None => self.add_texts_of_copy(part, &mut tree).map_err(|found| vec![found])?,
            Inner::Entries(entries) => {
                let mut bytes = 0;
                for entry in entries {
                    for instance in self.instances(entry, &instance.scope)?.0 {
                        let more = self.render_tree(entry, &instance, inspect)?;
                        bytes += bytes_of(&more);
                        check_rendered_bytes(bytes, more.span).map_err(|found| vec![found])?;
                        append(&mut tree, more);
                    }
                }
            }
            Inner::Choices(choices) => {
                let files = chosen(choices, &tree)?.iter().map(|file| self.render_instance(file, instance, inspect));
                return Ok(files.collect::<Result<Vec<_>, _>>()?.concat());
            }
        }
        Ok(shaped(part, tree)?.into_iter().map(|tree| (part, tree)).collect())
    }

    fn render_tree(&self, part: &Part, instance: &Instance, inspect: Inspect<'_>) -> Result<Tree, Vec<Diagnostic>> {
        let Instance { scope, other_scope } = instance;
        let (tree, uses_secrets) = noting_secrets(|| self.templates.render(&part.tree, scope, &self.sources));
        let mut tree = tree?;
        let probed_scope = other_scope.as_ref().unwrap_or(scope);
        let probe = || with_other_secrets(|| self.templates.render_partly(&part.tree, probed_scope, &self.sources));
        inspect(&mut tree, if uses_secrets || other_scope.is_some() { Some(&probe) } else { None });
        Ok(tree)
    }

    /// One for the part, or one for each item, if the conditions hold for it. Also returns the place of `each`.
    fn instances(&self, part: &Part, scope: &Value) -> Result<(Vec<Instance>, Option<Span>), Vec<Diagnostic>> {
        let whole = Instance { scope: scope.clone(), other_scope: None };
        let Some(each) = &part.each else {
            return Ok((Vec::from_iter(self.conditions_hold(part, scope)?.then_some(whole)), None));
        };
        // A condition that needs no item may guard the list.
        let without_item =
            WithName { scope: scope.clone(), name: "item", value: error_with_hint("no item", "").into() };
        if matches!(self.conditions_hold(part, &Value::from_object(without_item)), Ok(false)) {
            return Ok((Vec::new(), None));
        }

        let (list, uses_secrets) = noting_secrets(|| self.templates.render(each, scope, &self.sources));
        let list = list?;
        let other_items = uses_secrets.then(|| {
            items_of(&with_other_secrets(|| self.templates.render_partly(each, scope, &self.sources)))
                .unwrap_or_default()
        });
        let Some(items) = items_of(&list) else {
            let message = format!("`each` must be a list or a mapping, but it is {}", list.kind());
            let hint = "write one expression in quotes, as in `each: \"{{ vars.sites }}\"`; `[]` is an empty list";
            return Err(refusal(message, hint, list.span));
        };
        if items.len() > STEPS_MAX {
            let message = format!("`each` has more than {STEPS_MAX} items");
            return Err(refusal(message, "write one file with a loop in its template", list.span));
        }

        let with_item = |value| Value::from_object(WithName { scope: scope.clone(), name: "item", value });
        let mut instances = Vec::new();
        for (position, value) in items.into_iter().enumerate() {
            let other_item = other_items.as_ref().map(|items| items.get(position).cloned().unwrap_or_default());
            let instance = Instance { scope: with_item(value), other_scope: other_item.map(with_item) };
            if self.conditions_hold(part, &instance.scope)? {
                instances.push(instance);
            }
        }
        Ok((instances, Some(list.span)))
    }

    fn conditions_hold(&self, part: &Part, scope: &Value) -> Result<bool, Vec<Diagnostic>> {
        for condition in &part.conditions {
            // The result is inserted nowhere, so it is no text that has to be hidden.
            let (result, _) = recording::record(|| self.templates.render(condition, scope, &self.sources));
            if !conditions::holds(&result?) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

fn refusal(message: String, hint: &str, list: Span) -> Vec<Diagnostic> {
    vec![Diagnostic::error(codes::READ_TYPE, message, hint).at(list, "this list")]
}

/// Adds a list to a list, or a mapping to a mapping or an empty list.
fn append(all: &mut Tree, more: Tree) {
    match (&mut all.node, more.node) {
        (Node::Seq(items), Node::Seq(more)) => items.extend(more),
        (Node::Map(entries), Node::Map(more)) => entries.extend(more),
        (_, first) => all.node = first,
    }
}

/// The files that a rendered `source` or `template` names.
fn chosen<'p>(choices: &'p BTreeMap<String, Vec<Part>>, name: &Tree) -> Result<&'p [Part], Vec<Diagnostic>> {
    let text = name.as_str().unwrap_or_default().trim_end_matches('/');
    choices.get(text).map(Vec::as_slice).ok_or_else(|| {
        let hint = suggest::hint(text, &choices.keys().map(String::as_str).collect::<Vec<_>>(), "file");
        vec![
            Diagnostic::error(codes::FILE_MISSING, format!("there is no file `{text}`"), hint)
                .at(name.span, "no such file"),
        ]
    })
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
pub(super) fn name_of(tree: &Tree) -> Option<&str> {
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
