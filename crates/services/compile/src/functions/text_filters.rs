//! Provides Ansible's filters and tests for texts, paths and truth.

#![expect(clippy::needless_pass_by_value, reason = "the template engine passes named arguments by value")]

use std::borrow::Cow;
use std::path::PathBuf;

use base64::Engine as _;
use muster_doc::template::{Environment, Kwargs, TemplateError, Value, ValueKind, error_with_hint};

pub(super) fn add(environment: &mut Environment<'static>) {
    environment.add_filter("bool", truth);
    environment.add_filter(
        "ternary",
        |value: &Value, yes: Value, no: Value, none: Option<Value>| -> Result<Value, TemplateError> {
            let value = mandatory(value, None)?;
            Ok(none.filter(|_| value.is_none()).unwrap_or(if value.is_true() { yes } else { no }))
        },
    );
    environment.add_filter("mandatory", mandatory);
    environment.add_filter("b64decode", |text: &str| {
        let bytes = base64::engine::general_purpose::STANDARD.decode(text.split_whitespace().collect::<String>());
        bytes
            .ok()
            .and_then(|bytes| String::from_utf8(bytes).ok())
            .ok_or_else(|| error_with_hint("the value is no text in base64", "copy binary data with `source`"))
    });

    environment.add_filter("basename", |path: &str| path[start_of_name(path)..].to_owned());
    environment.add_filter("dirname", |path: &str| {
        let folder = &path[..start_of_name(path)];
        Some(folder.trim_end_matches('/')).filter(|folder| !folder.is_empty()).unwrap_or(folder).to_owned()
    });
    environment.add_filter("splitext", |path: &str| {
        let name = path[start_of_name(path)..].trim_start_matches('.');
        let at = path.len() - name.rfind('.').map_or(0, |dot| name.len() - dot);
        vec![path[..at].to_owned(), path[at..].to_owned()]
    });
    environment.add_filter("path_join", |parts: Vec<String>| parts.iter().collect::<PathBuf>().display().to_string());

    environment.add_test("version", compare_versions);
}

/// Only a few texts are true. Ansible's result for other numbers and for lists depends on its version.
pub(crate) fn truth(value: &Value) -> Result<bool, TemplateError> {
    match mandatory(value, None)?.kind() {
        ValueKind::String | ValueKind::Plain => {
            Ok(["true", "yes", "on", "1"].contains(&value.to_string().to_lowercase().as_str()))
        }
        _ if !value.is_true() || *value == Value::from(1) => Ok(value.is_true()),
        _ => Err(error_with_hint("`bool` takes a word, 0 or 1", "compare the value, or its `length`, with 0")),
    }
}

fn mandatory(value: &Value, message: Option<String>) -> Result<Value, TemplateError> {
    if value.is_undefined() {
        return Err(error_with_hint(
            message.unwrap_or_else(|| "the value is not defined".to_owned()),
            "set it under `vars`",
        ));
    }
    Ok(value.clone())
}

fn start_of_name(path: &str) -> usize {
    path.rfind('/').map_or(0, |slash| slash + 1)
}

/// Compares runs of digits as numbers, and other runs as text.
fn compare_versions(
    version: Cow<'_, str>,
    other: Cow<'_, str>,
    operator: Option<&str>,
    named: Kwargs,
) -> Result<bool, TemplateError> {
    let operator = named.get::<Option<&str>>("operator")?.or(operator);
    named.assert_all_used()?;
    let parts = |text: &str| -> Vec<Result<u128, String>> {
        let runs = text
            .split('.')
            .flat_map(|part| part.as_bytes().chunk_by(|one, next| one.is_ascii_digit() == next.is_ascii_digit()));
        runs.map(String::from_utf8_lossy).map(|run| run.parse().map_err(|_| run.into_owned())).collect()
    };
    let order = parts(&version).cmp(&parts(&other));
    match operator.unwrap_or("eq") {
        "<" | "lt" => Ok(order.is_lt()),
        "<=" | "le" => Ok(order.is_le()),
        ">" | "gt" => Ok(order.is_gt()),
        ">=" | "ge" => Ok(order.is_ge()),
        "==" | "=" | "eq" => Ok(order.is_eq()),
        "!=" | "<>" | "ne" => Ok(order.is_ne()),
        other => Err(error_with_hint(format!("`version` does not know `{other}`"), "write an operator such as '>='")),
    }
}
