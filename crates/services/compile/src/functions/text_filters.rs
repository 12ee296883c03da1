//! Provides Ansible's filters and tests for texts, paths and truth.

#![expect(clippy::needless_pass_by_value, reason = "the template engine passes named arguments by value")]

use std::borrow::Cow;
use std::path::PathBuf;

use base64::Engine as _;
use muster_doc::template::{Environment, Kwargs, Rest, TemplateError, Value, ValueKind, error_with_hint};
use regex::{Captures, Regex, RegexBuilder};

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

    environment.add_filter("regex_escape", |text: Cow<'_, str>| regex::escape(&text).replace(' ', r"\ "));
    environment.add_filter("regex_replace", replace);
    environment.add_filter("regex_search", search);
    environment.add_filter("regex_findall", find_all);
    for (name, start) in [("match", r"\A"), ("search", ""), ("regex", "")] {
        environment.add_test(
            name,
            move |text: Cow<'_, str>, pattern: &str, named: Kwargs| -> Result<bool, TemplateError> {
                Ok(compile(&format!("{start}(?:{pattern})"), &named)?.is_match(&text))
            },
        );
    }
    environment.add_test("version", compare_versions);
}

/// Only a few texts are true. Numbers and lists are true unless they are zero or empty.
fn truth(value: &Value) -> Result<bool, TemplateError> {
    if !matches!(mandatory(value, None)?.kind(), ValueKind::String | ValueKind::Plain) {
        return Ok(value.is_true());
    }
    Ok(["true", "yes", "on", "1"].contains(&value.to_string().to_lowercase().as_str()))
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

fn compile(pattern: &str, named: &Kwargs) -> Result<Regex, TemplateError> {
    let mut builder = RegexBuilder::new(pattern);
    builder.case_insensitive(named.get::<Option<bool>>("ignorecase")?.unwrap_or(false));
    builder.multi_line(named.get::<Option<bool>>("multiline")?.unwrap_or(false));
    named.assert_all_used()?;
    builder.build().map_err(|error| {
        let message = format!("invalid regular expression: {}", error.to_string().lines().last().unwrap_or_default());
        error_with_hint(message, "lookarounds and references within a pattern are not supported")
    })
}

/// Replaces `\1` and `\g<NAME>`, as Python does. A string literal turns `'\1'` into the character with that number.
fn expand(replacement: &str, found: &Captures<'_>) -> String {
    let group = |name: &str| {
        name.parse().map_or_else(|_| found.name(name), |number| found.get(number)).map_or("", |it| it.as_str())
    };
    let mut text = String::new();
    let mut letters = replacement.chars();
    while let Some(letter) = letters.next() {
        match letter {
            '\u{1}'..='\u{7}' => text += group(&u32::from(letter).to_string()),
            '\\' => match letters.next() {
                Some(digit @ '1'..='9') => text += group(&digit.to_string()),
                Some('g') => {
                    text += group(&letters.by_ref().skip(1).take_while(|letter| *letter != '>').collect::<String>());
                }
                Some('n') => text.push('\n'),
                Some('t') => text.push('\t'),
                Some('\\') | None => text.push('\\'),
                Some(other) => text.extend(['\\', other]),
            },
            _ => text.push(letter),
        }
    }
    text
}

fn replace(
    text: Cow<'_, str>,
    pattern: &str,
    replacement: Option<String>,
    named: Kwargs,
) -> Result<String, TemplateError> {
    let count = named.get::<Option<usize>>("count")?.unwrap_or(0);
    let replacement = replacement.unwrap_or_default();
    Ok(compile(pattern, &named)?
        .replacen(&text, count, |found: &Captures<'_>| expand(&replacement, found))
        .into_owned())
}

fn search(text: Cow<'_, str>, pattern: &str, groups: Rest<String>, named: Kwargs) -> Result<Value, TemplateError> {
    Ok(match compile(pattern, &named)?.captures(&text) {
        None => Value::from(()),
        Some(found) if groups.is_empty() => found[0].into(),
        Some(found) => groups.iter().map(|group| expand(group, &found)).collect(),
    })
}

fn find_all(text: Cow<'_, str>, pattern: &str, named: Kwargs) -> Result<Value, TemplateError> {
    let of_match = |found: Captures<'_>| {
        let groups: Vec<&str> = found.iter().map(|group| group.map_or("", |it| it.as_str())).collect();
        match groups[..] {
            [only] | [_, only] => Value::from(only),
            _ => groups[1..].iter().copied().collect(),
        }
    };
    Ok(compile(pattern, &named)?.captures_iter(&text).map(of_match).collect())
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
