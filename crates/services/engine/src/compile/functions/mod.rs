//! Provides functions and filters for templates: node lookups, and helpers for cloud-config.

mod key_filters;

use std::borrow::Cow;
use std::sync::Arc;

use base64::Engine as _;
use muster_doc::suggest;
use muster_doc::template::{Environment, Names, Rest, TemplateError, Value, error_with_hint};
use sha2::{Digest as _, Sha256, Sha512};

use super::context::{ClusterView, GroupValue, NodeValue, Origin, Scope, joined, list};
use super::values;

/// Names by which a template is recognised as ours, and not as one of another program.
pub(super) const NAMES: Names = Names {
    texts: &["cluster", "cluster_id", "provider"],
    others: &[
        "vars",
        "secrets",
        "node",
        "group",
        "groups",
        "nodes",
        "members",
        "role_members",
        "role_nodes",
        "published",
        "getip",
        "getprivip",
        "getipall",
        "cut",
        "fail",
    ],
};

/// Adds filters and functions that do not depend on nodes.
pub(super) fn configure(environment: &mut Environment<'static>) {
    environment.add_filter("b64encode", |text: &str| base64::engine::general_purpose::STANDARD.encode(text));
    environment.add_filter("hash", |text: Cow<'_, str>, kind: Option<String>| hash(&text, kind.as_deref()));
    environment.add_filter("pick", pick);
    environment.add_filter("from_json", |text: &str| {
        let parsed = serde_json::from_str(text).map(from_json);
        parsed.map_err(|error| error_with_hint(format!("the text is not JSON: {error}"), "make it with `to_json`"))
    });
    key_filters::add(environment);
    environment.add_function("cut", |text: &str, start: usize, end: usize| -> String {
        text.chars().skip(start).take(end.saturating_sub(start)).collect()
    });
}

fn from_json(json: serde_json::Value) -> Value {
    use serde_json::Value as Json;
    match json {
        Json::Null => Value::from(()),
        Json::Bool(truth) => Value::from(truth),
        Json::Number(number) => number.as_i64().map_or_else(|| Value::from(number.as_f64()), Value::from),
        Json::String(text) => Value::from(text),
        Json::Array(items) => items.into_iter().map(from_json).collect(),
        Json::Object(entries) => Value::from_pairs(entries.into_iter().map(|(key, value)| (key, from_json(value)))),
    }
}

/// Hashes a text; returns lower-case hex.
fn hash(text: &str, kind: Option<&str>) -> Result<String, TemplateError> {
    match kind.unwrap_or("sha256") {
        "sha256" => Ok(hex::encode(Sha256::digest(text))),
        "sha512" => Ok(hex::encode(Sha512::digest(text))),
        other => Err(error_with_hint(format!("`hash` does not know `{other}`"), "write \"sha256\" or \"sha512\"")),
    }
}

/// Reduces the items of a list to the given keys, so that a recipe can drop its own keys before it passes items on.
/// `KEY=DEFAULT` replaces a missing or empty value; with an empty default, the key is then left out.
fn pick(items: &Value, Rest(keys): Rest<String>) -> Result<Value, TemplateError> {
    let picked = items.try_iter()?.map(|item| {
        let value_of = |key: String| {
            let get = |key| item.get_attr(key).ok().filter(|value| !value.is_undefined());
            let Some((key, default)) = key.split_once('=') else { return Some((key.clone(), get(&key)?)) };
            let value = get(key).into_iter().chain([Value::from(default)]).find(|value| value.as_str() != Some(""))?;
            Some((key.to_owned(), value))
        };
        Value::from_pairs(keys.iter().cloned().filter_map(value_of))
    });
    Ok(picked.collect())
}

/// Returns a function that looks up nodes.
pub(super) fn find(name: &str, scope: &Arc<Scope>) -> Option<Value> {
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
