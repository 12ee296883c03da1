//! Turns the template engine's errors into diagnostics with a clear message and the place in the file.

use std::ops::Range;

use minijinja::value::{Value, ValueKind};
use minijinja::{Error, ErrorKind};

use super::depth::{self, TooDeep};
use super::tags::Source;
use crate::{Diagnostic, OffsetMap, Situation, SourceMap, Span, Tree, codes, suggest};

/// The position of a template in its file, and the rewritten form that the engine read.
#[derive(Debug, Clone, Copy)]
pub(super) struct TemplateOrigin<'a> {
    pub(super) leaf: &'a Tree,
    pub(super) source: Option<&'a Source>,
}

impl TemplateOrigin<'_> {
    fn text(&self) -> &str {
        self.leaf.as_str().unwrap_or_default()
    }

    /// The part of the text that failed.
    fn range(&self, error: &Error) -> Option<Range<usize>> {
        let text = self.text();
        let original = |at: usize| self.source.map_or(at, |source| source.original(at));
        let range = cause::<TooDeep>(error).map(|too_deep| too_deep.at..too_deep.at).or_else(|| error.range())?;
        let range = original(range.start)..original(range.end);
        // The engine counts bytes, and may end in the middle of a character.
        let floor = |at: usize| (0..=at).rev().find(|at| text.is_char_boundary(*at)).unwrap_or(0);
        let ceil = |at: usize| (at..text.len()).find(|at| text.is_char_boundary(*at)).unwrap_or(text.len());
        let is_inside = range.end <= text.len() && range.start <= range.end;
        is_inside.then(|| floor(range.start)..ceil(range.end.max(range.start + 1)))
    }
}

/// The message of a template that called `fail`.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Refused(String);

#[derive(Debug, thiserror::Error)]
#[error("{message}; {hint}")]
struct Hinted {
    message: String,
    hint: String,
}

/// The error of a function or filter that knows how to correct its call.
pub fn error_with_hint(message: impl Into<String>, hint: impl Into<String>) -> Error {
    let hinted = Hinted { message: message.into(), hint: hint.into() };
    Error::new(ErrorKind::InvalidOperation, hinted.to_string()).with_source(hinted)
}

/// `fail("message; hint")`: reports the template's own message at the place of the call.
pub(super) fn refuse(message: String) -> Result<Value, Error> {
    Err(Error::new(ErrorKind::InvalidOperation, "the template has called `fail`").with_source(Refused(message)))
}

pub(super) fn diagnostic(
    error: &Error,
    at: TemplateOrigin<'_>,
    sources: &SourceMap,
    context: Option<&Value>,
) -> Diagnostic {
    let range = at.range(error);
    let (span, label) = place(range.clone(), at.leaf, sources);
    if let Some(Refused(text)) = cause(error) {
        let (message, hint) = text.split_once("; ").unwrap_or((text, "change the values that the template uses"));
        return Diagnostic::error(codes::TEMPLATE_REFUSED, message, hint).at(span, label);
    }
    if let Some(Hinted { message, hint }) = cause(error) {
        return Diagnostic::error(codes::TEMPLATE_FAILED, message, hint).at(span, label);
    }
    if let Some(too_deep) = cause::<TooDeep>(error) {
        return Diagnostic::error(codes::TEMPLATE_ENDLESS, too_deep.to_string(), depth::HINT).at(span, label);
    }

    let detail = innermost(error);
    let Some(path) = undefined(&detail) else {
        let (code, message, hint) = words(error, &detail);
        return Diagnostic::error(code, message, hint).at(span, label);
    };
    let hint = range.and_then(|range| dashed(at.text(), range, context?)).or_else(|| hint_for(path, context));
    let situation = hint.is_none().then_some(Situation::UnsetVariable);
    let hint = hint.as_deref().unwrap_or("define it under `vars:`, or append `| default(\"…\")`");
    let found = Diagnostic::error(codes::TEMPLATE_UNDEFINED, format!("`{path}` is not defined"), hint);
    Diagnostic { situation, ..found.at(span, label) }
}

fn cause<T: std::error::Error + 'static>(error: &Error) -> Option<&T> {
    let mut source = std::error::Error::source(error);
    while let Some(inner) = source {
        if let Some(found) = inner.downcast_ref() {
            return Some(found);
        }
        source = inner.source();
    }
    None
}

fn words(error: &Error, detail: &str) -> (&'static str, String, String) {
    match error.kind() {
        ErrorKind::SyntaxError | ErrorKind::BadEscape => (
            codes::TEMPLATE_SYNTAX,
            format!("invalid template syntax: {detail}"),
            "check the braces; enclose text with literal braces in {% raw %} and {% endraw %}".to_owned(),
        ),
        ErrorKind::UnknownFilter | ErrorKind::UnknownFunction | ErrorKind::UnknownTest | ErrorKind::UnknownMethod => (
            codes::TEMPLATE_FUNCTION,
            format!("the template calls something that does not exist: {detail}"),
            "functions here are members, role_members, role_nodes, getip, getprivip, getipall, cut and fail; filters are \
             those of Jinja2"
                .to_owned(),
        ),
        ErrorKind::TemplateNotFound => (
            codes::TEMPLATE_FAILED,
            format!("the template cannot be rendered: {detail}"),
            "only templates of Occopus can include files: correct the path there; elsewhere, write the text in its place"
                .to_owned(),
        ),
        ErrorKind::OutOfFuel => {
            (codes::TEMPLATE_ENDLESS, "the template takes too long".to_owned(), "make its loops shorter".to_owned())
        }
        ErrorKind::WriteFailure => (
            codes::TEMPLATE_ENDLESS,
            "the output of the template is larger than 8 MiB".to_owned(),
            "make its loops shorter".to_owned(),
        ),
        ErrorKind::MissingArgument | ErrorKind::TooManyArguments => (
            codes::TEMPLATE_FAILED,
            format!("a function got the wrong number of arguments: {detail}"),
            "check the arguments of the function".to_owned(),
        ),
        _ => (
            codes::TEMPLATE_FAILED,
            format!("the template cannot be rendered: {detail}"),
            "check the values that the expression uses; handle missing ones with `default` or `if`".to_owned(),
        ),
    }
}

/// The message of the root cause.
fn innermost(error: &Error) -> String {
    let mut source: Option<&(dyn std::error::Error + 'static)> = std::error::Error::source(error);
    let mut words = error.detail().map_or_else(|| error.kind().to_string(), str::to_owned);
    while let Some(inner) = source {
        words = inner.to_string();
        source = inner.source();
    }
    words
}

/// The path in "`vars.x` is undefined", also at the end of a longer sentence.
fn undefined(detail: &str) -> Option<&str> {
    let rest = &detail[..detail.find("` is undefined")?];
    rest.rfind('`').map(|start| &rest[start + 1..])
}

/// Follows the path as far as it exists and suggests what is available there.
/// `None` if the variable only has to be set.
fn hint_for(path: &str, context: Option<&Value>) -> Option<String> {
    if matches!(path.split('.').next(), Some("v1" | "ds")) {
        let hint = "cloud-init's variables are not available here; `node.name` is the host name, `node.address` the \
                    address";
        return Some(hint.to_owned());
    }
    if path.contains('[') {
        return Some("the list or mapping has no such element; use `length` to get the size of a list".to_owned());
    }
    let mut value = context?.clone();
    let mut known = String::new();
    for step in path.split('.') {
        match value.get_attr(step) {
            Ok(next) if !next.is_undefined() => {
                value = next;
                known = if known.is_empty() { step.to_owned() } else { format!("{known}.{step}") };
            }
            _ => {
                let names = keys(&value);
                let names: Vec<&str> = names.iter().map(String::as_str).collect();
                let prefix = if known.is_empty() { String::new() } else { format!("{known}.") };
                return match suggest::closest(step, names.iter().copied()) {
                    Some(close) => Some(format!("did you mean `{prefix}{close}`?")),
                    None if known.starts_with("vars") => None,
                    None if known == "secrets" => Some("recipes declare their secrets under `secrets:`".to_owned()),
                    None if names.is_empty() => None,
                    None => Some(format!("known here: {}", names.join(", "))),
                };
            }
        }
    }
    None
}

/// Explains names with dashes: in a template, `-` subtracts. The failing part is the beginning or the end of such a name.
fn dashed(text: &str, range: Range<usize>, context: &Value) -> Option<String> {
    let is_part = |c: char| c.is_alphanumeric() || matches!(c, '_' | '-' | '.');
    let end = text[range.start..].find(|c| !is_part(c)).map_or(text.len(), |at| range.start + at);
    let start = text[..range.start].trim_end_matches(is_part).len();
    // The failing part may itself be a subtraction.
    let behind_dashes = text.get(range.start..end)?.match_indices('-').map(|(at, _)| range.start + at + 1);
    let path = [range.start, start]
        .into_iter()
        .chain(behind_dashes)
        .find_map(|start| subscripted(text.get(start..end)?, context))?;
    Some(format!("in a template `-` subtracts; write `{path}`"))
}

/// A path with its dashed names in brackets, or `None` if it has no dashed names that exist.
fn subscripted(mut rest: &str, context: &Value) -> Option<String> {
    let (mut value, mut path, mut has_dash) = (context.clone(), String::new(), false);
    while !rest.is_empty() {
        let names = keys(&value);
        let fits = |name: &&String| {
            rest.strip_prefix(name.as_str()).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        };
        let Some(name) = names.iter().filter(fits).max_by_key(|name| name.len()) else { break };
        if name.contains('-') {
            has_dash = true;
            path = format!("{path}[\"{name}\"]");
        } else {
            path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
        }
        value = value.get_item(&Value::from(name.as_str())).ok()?;
        rest = rest[name.len()..].trim_start_matches('.');
    }
    let rest = if rest.is_empty() { String::new() } else { format!(".{rest}") };
    has_dash.then(|| format!("{path}{rest}"))
}

fn keys(value: &Value) -> Vec<String> {
    if value.kind() != ValueKind::Map {
        return Vec::new();
    }
    value.try_iter().map(|keys| keys.map(|key| key.to_string()).collect()).unwrap_or_default()
}

/// The span of the failing expression if it can be found in the file, else that of the whole scalar.
fn place(range: Option<Range<usize>>, leaf: &Tree, sources: &SourceMap) -> (Span, &'static str) {
    match (range, OffsetMap::of(sources, leaf)) {
        (Some(range), Some(map)) => (map.span(range.start, range.end), "here"),
        _ => (leaf.span, "in this template"),
    }
}
