//! Merges cloud-configs: lists are appended, mappings are merged, and single values are replaced by the last one.

use muster_doc::{Diagnostic, Key, Node, Tree, codes};

/// Merges `over` into `base`. Both are mappings.
pub fn merge(base: Tree, over: Tree, out: &mut Vec<Diagnostic>) -> Tree {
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
        *present = merge_value(known, present_value, &key, value, out);
    }
    Tree { node: Node::Map(entries), span }
}

fn merge_value(first: &Key, base: Tree, second: &Key, over: Tree, out: &mut Vec<Diagnostic>) -> Tree {
    match (&base.node, &over.node) {
        (Node::Null, _) | (Node::Scalar(_), Node::Scalar(_)) => over,
        (_, Node::Null) => base,
        (Node::Map(_), Node::Map(_)) => merge(base, over, out),
        (Node::Seq(_), Node::Seq(_)) => append(&first.text, base, over),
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

/// Appends a list. A later `write_files` entry replaces an earlier one with the same path, unless it appends to the file; a
/// later reload replaces an earlier one with the same name.
fn append(key: &str, base: Tree, over: Tree) -> Tree {
    let span = over.span;
    let (Node::Seq(mut items), Node::Seq(more)) = (base.node, over.node) else { return Tree::seq(Vec::new(), span) };
    for item in more {
        let adds = item.get("append").and_then(Tree::as_str).is_some_and(|append| append != "false");
        let named_by = match key {
            "write_files" if !adds => Some("path"),
            // The reader of steps joins the entries of one unit, and the lines of one file.
            "reload" if !matches!(kind_of(&item), Some("units" | "lines")) => Some("name"),
            _ => None,
        };
        let name = named_by.and_then(|by| item.get(by)).and_then(Tree::as_str);
        let same = |other: &Tree| {
            named_by.and_then(|by| other.get(by)).and_then(Tree::as_str) == name && kind_of(other) == kind_of(&item)
        };
        match items.iter().position(same).filter(|_| name.is_some()) {
            Some(at) => items[at] = item,
            None => items.push(item),
        }
    }
    Tree::seq(items, span)
}

/// `None` unless it is a typed step.
pub(crate) fn kind_of(item: &Tree) -> Option<&str> {
    item.get("kind")?.as_str()
}
