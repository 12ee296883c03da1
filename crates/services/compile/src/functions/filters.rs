//! Lists the names and the filters of templates.

use std::borrow::Cow;

use base64::Engine as _;
use muster_doc::template::Names;
use muster_doc::template::{Environment, Rest, TemplateError, Value, error_with_hint};
use sha2::{Digest as _, Sha256, Sha512};

use super::pattern_filters::{self, Dialect};
use super::{allocation, collection_filters, format_filters, key_filters, random_filters, text_filters, yaml_filters};

/// Names by which a template is recognised as ours, and not as one of another program.
pub(crate) const NAMES: Names = Names {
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
pub(crate) fn add(environment: &mut Environment<'static>) {
    environment.add_filter("b64encode", |text: &str| base64::engine::general_purpose::STANDARD.encode(text));
    environment.add_filter("hash", |text: Cow<'_, str>, kind: Option<String>| hash(&text, kind.as_deref()));
    environment.add_filter("pick", pick);
    environment.add_filter("from_json", |text: &str| {
        let parsed = serde_json::from_str(text).map(from_json);
        parsed.map_err(|error| error_with_hint(format!("the text is not JSON: {error}"), "make it with `to_json`"))
    });
    environment.add_filter("md5", |text: Cow<'_, str>| hash(&text, Some("md5")));
    for name in ["sha1", "checksum"] {
        environment.add_filter(name, |text: Cow<'_, str>| hash(&text, Some("sha1")));
    }
    allocation::add(environment);
    collection_filters::add(environment);
    format_filters::add(environment);
    text_filters::add(environment);
    pattern_filters::add(environment, Dialect::Python);
    yaml_filters::add(environment);
    key_filters::add(environment);
    random_filters::add(environment);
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
pub(crate) fn hash(text: &str, kind: Option<&str>) -> Result<String, TemplateError> {
    // Passwords are derived with it, so neither default may silently take the place of the other.
    let hint = "write `hash('sha256')` for the earlier result of Muster, or `hash('sha1')` for that of Ansible";
    match kind.ok_or_else(|| error_with_hint("`hash` needs the name of an algorithm", hint))? {
        "sha256" => Ok(hex::encode(Sha256::digest(text))),
        "sha512" => Ok(hex::encode(Sha512::digest(text))),
        "sha1" => Ok(hex::encode(sha1::Sha1::digest(text))),
        "md5" => Ok(hex::encode(md5::Md5::digest(text))),
        other => Err(error_with_hint(format!("`hash` does not know `{other}`"), "write sha256, sha512, sha1 or md5")),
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
