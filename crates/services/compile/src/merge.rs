//! Merges cloud-configs: lists are appended, mappings are merged, and single values are replaced by the last one.

use std::collections::HashMap;

use muster_doc::{Diagnostic, Key, Node, Tree, codes};

/// Merges any number of mappings into one base, without searching its lists again for each.
#[derive(Default)]
pub(crate) struct Merger {
    /// By the keys that lead to each list.
    lists: HashMap<Vec<String>, Names>,
    /// The keys that lead to the value at hand.
    keys: Vec<String>,
}

#[derive(Default)]
struct Names {
    /// How many items of the list have been noted.
    noted: usize,
    /// The position of the first item with each kind and name.
    positions: HashMap<(Option<String>, String), usize>,
}

/// Merges `over` into `base`. Both are mappings.
pub fn merge(base: Tree, over: Tree, out: &mut Vec<Diagnostic>) -> Tree {
    Merger::default().merge(base, over, out)
}

impl Merger {
    /// After the first call, `base` must be the result of the last one.
    pub(crate) fn merge(&mut self, base: Tree, over: Tree, out: &mut Vec<Diagnostic>) -> Tree {
        let span = over.span;
        let (Node::Map(mut entries), Node::Map(top)) = (base.node, over.node) else {
            // Callers pass mappings; anything else was refused when it was read.
            return Tree { node: Node::Map(Vec::new()), span };
        };
        for (key, value) in top {
            let Some(at) = entries.iter().position(|(known, _)| known.text == key.text) else {
                entries.push((key, value));
                continue;
            };
            let (known, present) = &mut entries[at];
            let present_value = std::mem::replace(present, Tree::null(span));
            self.keys.push(key.text.clone());
            *present = self.merge_value(known, present_value, &key, value, out);
            self.keys.pop();
        }
        Tree { node: Node::Map(entries), span }
    }

    fn merge_value(&mut self, first: &Key, base: Tree, second: &Key, over: Tree, out: &mut Vec<Diagnostic>) -> Tree {
        match (&base.node, &over.node) {
            (Node::Null, _) | (Node::Scalar(_), Node::Scalar(_)) => over,
            (_, Node::Null) => base,
            (Node::Map(_), Node::Map(_)) => self.merge(base, over, out),
            (Node::Seq(_), Node::Seq(_)) => self.append(&first.text, base, over),
            _ => {
                let message = format!(
                    "`{}` is {} here, but {} in the part that it is merged with",
                    second.text,
                    over.kind(),
                    base.kind()
                );
                let hint = "write both in the same form; lists are appended and mappings merged";
                let found = Diagnostic::error(codes::MERGE_TYPE, message, hint);
                out.push(found.at(second.span, over.kind()).related(first.span, base.kind()));
                base
            }
        }
    }

    /// Appends a list. A later `write_files` entry replaces an earlier one with the same path, unless it appends to the
    /// file; a later reload replaces an earlier one with the same name.
    fn append(&mut self, key: &str, base: Tree, over: Tree) -> Tree {
        let span = over.span;
        let (Node::Seq(mut items), Node::Seq(more)) = (base.node, over.node) else {
            return Tree::seq(Vec::new(), span);
        };
        let names = self.lists.entry(self.keys.clone()).or_default();
        for item in more {
            for (at, known) in items.iter().enumerate().skip(names.noted) {
                if let Some(name) = name_of(key, known) {
                    names.positions.entry(name).or_insert(at);
                }
            }
            names.noted = items.len();

            let replaces = match key {
                "write_files" => !adds_to_file(&item),
                // The reader of steps joins the entries of one unit, and the lines of one file.
                _ => !matches!(kind_of(&item), Some("units" | "lines")),
            };
            match name_of(key, &item).filter(|_| replaces).and_then(|name| names.positions.get(&name)) {
                Some(at) => items[*at] = item,
                None => items.push(item),
            }
        }
        Tree::seq(items, span)
    }
}

/// The kind and the name of an item of the list under `key`, if its items can replace each other.
fn name_of(key: &str, item: &Tree) -> Option<(Option<String>, String)> {
    let name = match key {
        "write_files" => item.get("path"),
        "reload" => item.get("name"),
        _ => None,
    };
    let name = name?.as_str()?.to_owned();
    Some((kind_of(item).map(str::to_owned), name))
}

/// `file` is an entry of `write_files`.
pub(crate) fn adds_to_file(file: &Tree) -> bool {
    file.get("append").and_then(Tree::as_str).is_some_and(|append| append != "false")
}

/// `None` unless it is a typed step.
pub(crate) fn kind_of(item: &Tree) -> Option<&str> {
    item.get("kind")?.as_str()
}
