//! Reads the top level of a cluster file.

use std::collections::BTreeMap;

use muster_doc::read::{Field, Findings, MapReader};
use muster_doc::{Diagnostic, Node, Spanned, Tree, codes};
use muster_types::{ClusterName, GroupName};

use crate::model::{ClusterSpec, Lifetime};
use crate::section::KnownSection;
use crate::{edition, group, healing, names, needs, node_names, ports_mounts, secrets, values};

/// Names from outside the file that it may refer to.
#[derive(Debug, Clone, Copy)]
pub struct Context<'a> {
    /// Names of providers; a key of one of these names is that provider's block.
    pub providers: &'a [&'a str],
}

/// Replaces an invalid cluster name, so that the rest of the file can still be checked. An error is always reported with it.
const PLACEHOLDER_NAME: &str = "unnamed";

/// Reads a cluster file and reports all mistakes at once. Returns a model if the file is a mapping; it lacks values that
/// could not be read.
pub fn read(tree: &Tree, context: &Context<'_>) -> (Option<ClusterSpec>, Vec<Diagnostic>) {
    read_with(tree, context, &[])
}

/// Like `read`, for files that may also have these sections.
pub fn read_with(
    tree: &Tree,
    context: &Context<'_>,
    sections: &[KnownSection],
) -> (Option<ClusterSpec>, Vec<Diagnostic>) {
    let mut out = Findings { templates: true, ..Findings::default() };
    let spec = cluster(tree, context, sections, &mut out);
    (spec, out.diagnostics)
}

fn cluster(tree: &Tree, context: &Context<'_>, sections: &[KnownSection], out: &mut Findings) -> Option<ClusterSpec> {
    let mut map = MapReader::new(tree, "the cluster file", out)?;
    let name = match map.field("cluster") {
        Some(field) => names::cluster(&field, out),
        None => {
            map.missing("cluster", "begin the file with the cluster's name, as in `cluster: demo`", out);
            None
        }
    };
    edition::check(&mut map, out);
    let confirm_undo = map.optional("confirm_undo", out).unwrap_or(true);
    let names_after_hosts = node_names::read(&mut map, out);
    let providers = values::providers(&mut map, context, out);
    let vars = values::vars(&mut map, out);
    let healing = healing::read(&mut map, out);
    let mut blocks = values::blocks(&mut map, context);
    let sections = sections.iter().filter_map(|section| section.read(&mut map, out));
    blocks.extend(sections.map(|field| (field.name.to_owned(), field.tree.clone())));
    let secrets = secrets::read(&mut map, out);
    // Both were resolved and removed before. They are read here so that they are suggested for misspelt keys.
    map.get("include");
    map.get("profiles");
    let mut groups = groups(&mut map, context, out);
    if let Some(common) = crate::node_settings::read_common(&mut map, out) {
        for group in &mut groups {
            group.node_settings.insert(0, common.clone());
        }
    }
    node_names::check(&groups, out);
    node_names::reserve(&mut groups);
    let on = map.get("on").filter(|tree| !tree.is_null()).cloned();
    let lifetime =
        Lifetime { expires: values::lifetime(&mut map, "expires", out), idle: values::lifetime(&mut map, "idle", out) };
    map.finish(out);
    needs::check(&groups, out);
    out.diagnostics.extend(ports_mounts::check_published(&groups));
    let name = name.or_else(|| {
        let stand_in = ClusterName::new(PLACEHOLDER_NAME).ok()?;
        Some(Spanned { value: stand_in, span: tree.span })
    });
    Some(ClusterSpec {
        name: name?,
        providers,
        vars,
        healing,
        blocks,
        secrets,
        groups,
        on,
        lifetime,
        confirm_undo,
        names_after_hosts,
    })
}

fn groups(map: &mut MapReader<'_>, context: &Context<'_>, out: &mut Findings) -> Vec<crate::GroupSpec> {
    const HINT: &str = "define at least one group, as in `groups: { web: { recipe: hello, count: 3 } }`";
    let Some((key, tree)) = map.entry("groups") else {
        map.missing("groups", HINT, out);
        return Vec::new();
    };
    let span = key.span;
    match &tree.node {
        Node::Map(entries) if !entries.is_empty() => {}
        Node::Map(_) | Node::Null => {
            let found = Diagnostic::error(codes::GROUPS_NONE, "the file defines no groups", HINT);
            out.push(found.at(span, "empty"));
            return Vec::new();
        }
        _ => {
            let hint = "define each group under its name, as in `groups: { web: { count: 3 } }`";
            Field::new("groups", tree).wrong("a mapping", hint, out);
            return Vec::new();
        }
    }
    let mut groups = Vec::new();
    let mut lower: BTreeMap<String, Spanned<GroupName>> = BTreeMap::new();
    for (key, tree) in tree.as_map().unwrap_or_default() {
        let Some(name) = names::group(key, out) else { continue };
        if let Some(other) = lower.get(&name.as_str().to_ascii_lowercase()) {
            let message = format!("the groups `{}` and `{name}` differ only in case", other.value);
            let found = Diagnostic::error(
                codes::NODE_NAME_CLASH,
                message,
                "rename one of them: host names are not case-sensitive",
            );
            out.push(found.at(key.span, "second name").related(other.span, "first name"));
        }
        lower.insert(name.as_str().to_ascii_lowercase(), Spanned { value: name.clone(), span: key.span });
        groups.push(group::read(name, key.span, tree, context, out));
    }
    groups
}
