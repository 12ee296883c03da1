//! Converts an Occopus infrastructure into a cluster file.

use std::time::Duration;

use muster_doc::{Diagnostic, Node, Tree, codes};
use muster_engine::compile::Compiled;
use muster_occopus::{Carried, Context, Implementation, Import, Imported, ImportedGroup};
use muster_types::GroupName;

use crate::cluster::{CompiledExt as _, Origin};
use crate::render::{Kind, config};
use crate::{container, user_data};

pub(crate) fn import(
    compiled: &mut Compiled,
    provider: Option<&str>,
    files: bool,
) -> (Option<Imported>, Vec<Diagnostic>) {
    let Some(parts) = compiled.occopus().cloned() else {
        let message = "this is already a cluster file";
        let hint = "name an infrastructure description of Occopus, or its folder";
        return (None, vec![Diagnostic::error(codes::READ_TYPE, message, hint)]);
    };
    let mut found = Vec::new();
    let mut groups = Vec::new();
    for node in &parts.infrastructure.nodes {
        let origin = GroupName::new(node.name.value.as_str()).ok();
        let Some((name, Origin { ways, .. })) = origin.and_then(|name| parts.origins.get_key_value(&name)) else {
            continue;
        };
        if let [first, rest @ ..] = ways.as_slice()
            && let Some(other) = rest.iter().find(|other| provider.is_none() || !alike(first, other))
        {
            let message = format!("the nodes of `{name}` alternate between {} implementations", ways.len());
            let hint = "give the node a `filter` that matches one of them, or choose a provider with `--provider` if they \
                        differ in their resource sections alone: a cluster file makes a group in one way";
            let error = Diagnostic::error(codes::IMPORT_TEMPLATE, message, hint);
            found.push(error.at(node.name.span, "this node").related(other.span, "another implementation"));
        }
        groups.push(ImportedGroup { name: name.clone(), implementation: &ways[0] });
    }
    if found.iter().any(Diagnostic::is_error) {
        return (None, found);
    }
    let import = Import { infrastructure: &parts.infrastructure, groups, provider, files, carry: &carry };
    let (imported, mut more) = muster_occopus::import(&import, &mut compiled.sources);
    found.append(&mut more);
    (imported, found)
}

/// Whether two implementations of a node differ only in their resource sections.
fn alike(one: &Implementation, other: &Implementation) -> bool {
    ["contextualisation", "config_management", "health_check"].iter().all(|section| {
        match (one.tree.get(section), other.tree.get(section)) {
            (Some(one), Some(other)) => one.same(other),
            (one, other) => one.is_none() && other.is_none(),
        }
    })
}

/// The configuration by which an agent replaces Occopus, for one node.
fn carry(group: &ImportedGroup<'_>, node: &str, context: &Context) -> Carried {
    // Mistakes were already reported when the infrastructure was compiled.
    let mut out = Vec::new();
    let kind = Kind { group: &group.name, way: group.implementation, is_container: false };
    let mut config = config(context, node, kind, &mut out);
    if matches!(context, Context::Text { cloud_config: None, .. }) {
        without_mark(&mut config);
    }
    let check = match context {
        Context::Container { command: Some(_), .. } => Some((
            container::CHECK_COMMAND.map(str::to_owned).to_vec(),
            Duration::from_millis(container::CHECK_TIMEOUT_MS),
        )),
        _ => None,
    };
    Carried { config, check }
}

/// Removes the script's hash from commands that run a script, since a template cannot compute it.
pub(crate) fn without_mark(tree: &mut Tree) {
    match &mut tree.node {
        Node::Null => {}
        Node::Scalar(scalar) => {
            if let Some(length) = user_data::unmarked(&scalar.text).map(str::len) {
                scalar.text.truncate(length);
            }
        }
        Node::Seq(items) => items.iter_mut().for_each(without_mark),
        Node::Map(entries) => entries.iter_mut().for_each(|(_, value)| without_mark(value)),
    }
}
