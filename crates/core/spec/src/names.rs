//! Reads names of clusters and groups.

use muster_doc::read::{Field, Findings};
use muster_doc::{Diagnostic, Key, Span, Spanned, Tree, codes};
use muster_types::{ClusterName, GroupName, NameError, NodeName};

/// Leaves room for a dash and a number up to 99999 after the group's name.
const GROUP_BYTES_MAX: usize = 57;

const HINT: &str = "use letters, digits and inner dashes, as in `web` or `big-data`";

pub(crate) fn cluster(field: &Field<'_>, out: &mut Findings) -> Option<Spanned<ClusterName>> {
    let text = text(field.tree, "cluster", out)?;
    let name = named("cluster", ClusterName::new(text), field.tree.span, out)?;
    Some(Spanned { value: name, span: field.tree.span })
}

pub(crate) fn group(key: &Key, out: &mut Findings) -> Option<GroupName> {
    let name = named("group", GroupName::new(key.text.as_str()), key.span, out)?;
    if key.text.len() > GROUP_BYTES_MAX {
        let message = format!("the group name `{name}` is too long: node names add a dash and a number to it");
        let hint = format!("use at most {GROUP_BYTES_MAX} characters");
        out.push(Diagnostic::error(codes::NAME, message, hint).at(key.span, "too long"));
        return None;
    }
    Some(name)
}

/// Reads `node_prefix`, which has the form of a group's name.
pub(crate) fn prefix(field: &Field<'_>, out: &mut Findings) -> Option<GroupName> {
    let text = text(field.tree, field.name, out)?.to_owned();
    group(&Key { text, span: field.tree.span }, out)
}

/// A physical machine may have any name.
pub(crate) fn node(field: &Field<'_>, has_mac: bool, out: &mut Findings) -> Option<NodeName> {
    let text = text(field.tree, field.name, out)?;
    if has_mac {
        return named("node", NodeName::new(text), field.tree.span, out);
    }
    let name = NodeName::new(text).ok().filter(NodeName::is_numbered);
    if name.is_none() {
        let hint = "write the name that `muster status` shows, as in `web-2`";
        let found = Diagnostic::error(codes::NAME, format!("`{text}` is not the name of a node"), hint);
        out.push(found.at(field.tree.span, "not a name with a number"));
    }
    name
}

/// Reads a reference to a group.
pub(crate) fn reference(field: &Field<'_>, out: &mut Findings) -> Option<Spanned<GroupName>> {
    let text = text(field.tree, field.name, out)?;
    let name = named("group", GroupName::new(text), field.tree.span, out)?;
    Some(Spanned { value: name, span: field.tree.span })
}

fn text<'t>(tree: &'t Tree, name: &str, out: &mut Findings) -> Option<&'t str> {
    let text = tree.as_str();
    if text.is_none() {
        Field::new(name, tree).wrong("a name", HINT, out);
    }
    text
}

fn named<T>(what: &str, name: Result<T, NameError>, span: Span, out: &mut Findings) -> Option<T> {
    name.map_err(|error| {
        let message = format!("invalid {what} name: {error}");
        out.push(Diagnostic::error(codes::NAME, message, HINT).at(span, "not a name"));
    })
    .ok()
}
