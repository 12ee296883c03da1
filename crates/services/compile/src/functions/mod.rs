//! Provides functions and filters for templates: node lookups, and helpers for cloud-config.

mod allocation;
pub(crate) mod collection_filters;
pub(crate) mod filters;
pub(crate) mod format_filters;
mod key_filters;
pub(crate) mod pattern_filters;
mod random_filters;
pub(crate) mod text_filters;
pub(crate) mod yaml_filters;

pub(crate) use filters::{NAMES, add as configure};

use std::sync::Arc;

use muster_doc::suggest;
use muster_doc::template::{TemplateError, Value, error_with_hint};

use super::context::{ClusterView, GroupValue, NodeValue, Origin, Scope, joined, list};
use super::values;

/// Returns a function that looks up nodes.
pub(crate) fn find(name: &str, scope: &Arc<Scope>) -> Option<Value> {
    let view = Arc::clone(&scope.view);
    let origin = scope.origin.clone();
    let function = match name {
        "members" => Value::from_function(move |of: Value| {
            let group = group(&view, &of)?;
            Ok::<Value, TemplateError>(list(&joined(&[group])))
        }),
        "role_members" => Value::from_function(move |role: &str| {
            let groups = of_role(&view, origin.as_ref(), role)?;
            Ok::<Value, TemplateError>(list(&joined(&groups)))
        }),
        "role_nodes" => Value::from_function(move |role: &str| {
            let groups = of_role(&view, origin.as_ref(), role)?;
            let nodes: Vec<Arc<NodeValue>> = groups.iter().flat_map(|group| group.nodes.clone()).collect();
            Ok::<Value, TemplateError>(list(&nodes))
        }),
        "published" => {
            let scope = Arc::clone(scope);
            Value::from_function(move |role: &str, name: &str| values::published(&scope, role, name))
        }
        "surveyed" => {
            let scope = Arc::clone(scope);
            Value::from_function(move |name: &str, of: Option<Value>| values::surveyed(&scope, name, of.as_ref()))
        }
        "getip" => Value::from_function(move |of: Value| first(&view, &of).map(|node| node.address())),
        "getprivip" => Value::from_function(move |of: Value| first(&view, &of).map(|node| node.private_address())),
        "getipall" => Value::from_function(move |of: Value| {
            let nodes = nodes(&view, &of)?;
            Ok::<Value, TemplateError>(nodes.iter().map(|node| node.address()).collect())
        }),
        _ => return None,
    };
    Some(function)
}

/// The group for a name or a group value.
fn group(view: &ClusterView, of: &Value) -> Result<Arc<GroupValue>, TemplateError> {
    if let Some(group) = of.downcast_object::<GroupValue>() {
        return Ok(group);
    }
    let Some(name) = of.as_str() else {
        return Err(error_with_hint("this function takes a group", "put quotes around its name"));
    };
    view.group(name).cloned().ok_or_else(|| {
        let hint = suggest::hint(name, &view.group_names(), "group");
        error_with_hint(format!("there is no group `{name}`"), hint)
    })
}

/// The groups with this role of the current group's recipe; there may be none.
fn of_role(view: &ClusterView, origin: Option<&Origin>, role: &str) -> Result<Vec<Arc<GroupValue>>, TemplateError> {
    let Some(Origin { recipe, roles, .. }) = origin else {
        let hint = "name a group with `members` or `groups`";
        return Err(error_with_hint(format!("the group has no recipe, so there is no role `{role}`"), hint));
    };
    if roles.iter().any(|known| known == role) {
        return Ok(view.of_role(recipe, role));
    }
    let roles: Vec<&str> = roles.iter().map(String::as_str).collect();
    let hint = suggest::hint(role, &roles, "role");
    Err(error_with_hint(format!("the recipe `{recipe}` has no role `{role}`"), hint))
}

fn first(view: &ClusterView, of: &Value) -> Result<Arc<NodeValue>, TemplateError> {
    nodes(view, of)?
        .into_iter()
        .next()
        .ok_or_else(|| error_with_hint(format!("`{of}` has no node"), "name a group that has one"))
}

/// The nodes for a name, a group value or a node value.
fn nodes(view: &ClusterView, of: &Value) -> Result<Vec<Arc<NodeValue>>, TemplateError> {
    if let Some(node) = of.downcast_object::<NodeValue>() {
        return Ok(vec![node]);
    }
    if let Some(group) = of.downcast_object::<GroupValue>() {
        return Ok(group.nodes.clone());
    }
    let Some(name) = of.as_str() else {
        return Err(error_with_hint("this function takes a group or a node", "put quotes around a name"));
    };
    if let Some(group) = view.group(name) {
        return Ok(group.nodes.clone());
    }
    if let Some(node) = view.node(name) {
        return Ok(vec![Arc::clone(node)]);
    }
    let hint = suggest::hint(name, &view.names(), "group or node");
    Err(error_with_hint(format!("there is no group or node `{name}`"), hint))
}
