//! Provides Ansible's filters that write JSON, YAML, comments and password hashes.

#![expect(clippy::needless_pass_by_value, reason = "the template engine passes named arguments by value")]

use std::borrow::Cow;

use muster_doc::SourceMap;
use muster_doc::template::jinja::json_text;
use muster_doc::template::to_value;
use muster_doc::template::{Environment, Kwargs, TemplateError, Value, ValueKind, error_with_hint};

use super::collection_filters::{is_list, pairs};

/// The digits of `crypt`.
const CRYPT_DIGITS: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
const INDENT_MAX: usize = 9;
const CRYPT_ROUNDS: u32 = 5000;

#[derive(Clone, Copy)]
struct Layout {
    indent: usize,
    sorts_keys: bool,
    /// Whether a list or mapping of single values is written in one line.
    is_compact: bool,
}

pub(super) fn add(environment: &mut Environment<'static>) {
    environment.add_filter("to_nice_json", |value: &Value, named: Kwargs| Layout::new(&named, false)?.json(value));
    environment.add_filter("to_json", to_json);
    for (name, is_compact) in [("to_yaml", true), ("to_nice_yaml", false)] {
        environment.add_filter(name, move |value: &Value, named: Kwargs| {
            Layout::new(&named, is_compact)?.yaml(value).map(|text| text + "\n")
        });
    }
    environment.add_filter("from_yaml", |text: &str| {
        let (tree, _) = muster_doc::parse(&mut SourceMap::default(), "text", text);
        tree.as_ref().map(to_value).ok_or_else(|| error_with_hint("the text is not YAML", "correct it"))
    });
    environment.add_filter("comment", comment);
    environment.add_filter("password_hash", password_hash);
}

/// Without arguments, the keys are sorted. With `indent`, they keep their order unless `sort_keys` is set.
fn to_json(value: &Value, named: Kwargs) -> Result<String, TemplateError> {
    let (indent, sorts_keys) = (named.get::<Option<usize>>("indent")?, named.get::<Option<bool>>("sort_keys")?);
    named.assert_all_used()?;
    match (indent, sorts_keys) {
        (Some(indent @ ..=INDENT_MAX), _) => {
            Layout { indent, sorts_keys: sorts_keys.unwrap_or(false), is_compact: false }.json(value)
        }
        (None, None | Some(true)) => json_text(value),
        _ => Err(error_with_hint(
            "`to_json` cannot write this form",
            format!("give it an `indent` of up to {INDENT_MAX}"),
        )),
    }
}

impl Layout {
    fn new(named: &Kwargs, is_compact: bool) -> Result<Self, TemplateError> {
        let indent =
            named.get::<Option<usize>>("indent")?.unwrap_or(if is_compact { 2 } else { 4 }).clamp(2, INDENT_MAX);
        let sorts_keys = named.get::<Option<bool>>("sort_keys")?.unwrap_or(true);
        // No line is ever folded.
        named.get::<Option<usize>>("width")?;
        named.assert_all_used().map(|()| Self { indent, sorts_keys, is_compact })
    }

    /// The items of a list, or those of a mapping with their keys. Empty for other values.
    fn children(self, value: &Value) -> Result<Vec<(Option<Value>, Value)>, TemplateError> {
        if is_list(value) {
            return Ok(value.try_iter()?.map(|item| (None, item)).collect());
        }
        let mut pairs = if value.kind() == ValueKind::Map { pairs(value)? } else { Vec::new() };
        if self.sorts_keys {
            pairs.sort_by(|one, other| one.0.cmp(&other.0));
        }
        Ok(pairs.into_iter().map(|(key, value)| (Some(key), value)).collect())
    }

    /// Indents all lines but the first.
    fn indented(self, text: &str) -> String {
        text.replace('\n', &format!("\n{}", " ".repeat(self.indent)))
    }

    fn json(self, value: &Value) -> Result<String, TemplateError> {
        // It also refuses what is nested too deeply.
        let flat = json_text(value)?;
        let mut lines = Vec::new();
        for (key, child) in self.children(value)? {
            let key = key.map(|key| json_text(&key.to_string().into()).map(|key| key + ": ")).transpose()?;
            lines.push(format!("\n{}{}", key.unwrap_or_default(), self.json(&child)?));
        }
        Ok(if lines.is_empty() { flat } else { enclosed(value, &(self.indented(&lines.join(",")) + "\n")) })
    }

    fn is_block(self, value: &Value) -> Result<bool, TemplateError> {
        Ok(self
            .children(value)?
            .iter()
            .any(|(_, child)| !self.is_compact || is_list(child) || child.kind() == ValueKind::Map))
    }

    fn yaml(self, value: &Value) -> Result<String, TemplateError> {
        let alone = yaml_scalar(value, false)?;
        let is_block = self.is_block(value)?;
        let mut parts = Vec::new();
        for (key, child) in self.children(value)? {
            let text = if is_block { self.yaml(&child)? } else { yaml_scalar(&child, true)? };
            parts.push(match key.map(|key| yaml_scalar(&key, !is_block)).transpose()? {
                Some(key) if !self.is_block(&child)? => format!("{key}: {text}"),
                Some(key) if is_list(&child) => format!("{key}:\n{text}"),
                Some(key) => self.indented(&format!("{key}:\n{text}")),
                None if self.is_block(&child)? => format!("{:1$}", "-", self.indent) + &self.indented(&text),
                None if is_block => format!("- {text}"),
                None => text,
            });
        }
        Ok(match parts[..] {
            [] => alone,
            _ if is_block => parts.join("\n"),
            _ => enclosed(value, &parts.join(", ")),
        })
    }
}

fn enclosed(value: &Value, text: &str) -> String {
    if is_list(value) { format!("[{text}]") } else { format!("{{{text}}}") }
}

/// Quotes what YAML 1.1 or 1.2 would read as something other than this text.
fn yaml_scalar(value: &Value, is_in_brackets: bool) -> Result<String, TemplateError> {
    const WORDS: [&str; 11] = ["", "~", "=", "<<", "null", "true", "false", "yes", "no", "on", "off"];
    let json = json_text(value)?;
    let Some(text) = value.as_str().filter(|text| json.starts_with('"') && !text.contains(char::is_control)) else {
        return Ok(json);
    };

    let is_numeric = text.trim_start_matches(['+', '-']).starts_with(|c: char| c.is_ascii_digit())
        && text.matches('.').count() < 2
        && text.chars().all(|c| c.is_ascii_digit() || "_.:+- TZ".contains(c));
    let is_typed = is_numeric
        || WORDS.contains(&text.to_lowercase().as_str())
        || muster_doc::scalar::float(text).is_some()
        || muster_doc::scalar::int(text).is_some();
    let spaced = format!("{text} ");
    let has_syntax = text.trim() != text
        || text.starts_with(|c| "#,[]{}&*!|>'\"%@`".contains(c))
        || ["- ", "? ", "---", "..."].iter().any(|start| spaced.starts_with(start))
        || spaced.contains(": ")
        || text.contains(" #")
        || is_in_brackets && text.contains(|c| ",?[]{}:".contains(c));
    Ok(if is_typed || has_syntax { format!("'{}'", text.replace('\'', "''")) } else { text.to_owned() })
}

fn comment(text: Cow<'_, str>, style: Option<&str>, named: Kwargs) -> Result<String, TemplateError> {
    let [beginning, mark, end] = match style.unwrap_or("plain") {
        "plain" => ["", "# ", ""],
        "c" => ["", "// ", ""],
        "erlang" => ["", "% ", ""],
        "cblock" => ["/*\n", " * ", "\n */"],
        "xml" => ["<!--\n", " - ", "\n-->"],
        other => {
            return Err(error_with_hint(
                format!("`comment` has no style `{other}`"),
                "write plain, c, cblock, erlang or xml",
            ));
        }
    };
    let mark = named.get::<Option<&str>>("decoration")?.unwrap_or(mark);
    named.assert_all_used()?;
    let lines: Vec<String> =
        format!("\n{text}\n").split('\n').map(|line| format!("{mark}{line}").trim_end().to_owned()).collect();
    Ok(format!("{beginning}{}{end}", lines.join("\n")))
}

/// A random salt would change every plan.
fn password_hash(
    password: Cow<'_, str>,
    kind: Option<&str>,
    salt: Option<&str>,
    named: Kwargs,
) -> Result<String, TemplateError> {
    let salt = named.get::<Option<&str>>("salt")?.or(salt).unwrap_or_default();
    let rounds = named.get::<Option<u32>>("rounds")?.unwrap_or(CRYPT_ROUNDS);
    named.assert_all_used()?;
    let is_valid = kind.is_none_or(|kind| kind == "sha512")
        && (1..=16).contains(&salt.len())
        && salt.bytes().all(|byte| CRYPT_DIGITS.contains(&byte));
    let Some(parameters) = sha_crypt::Params::new(rounds).ok().filter(|_| is_valid && rounds <= 1_000_000) else {
        let hint =
            "write `password_hash('sha512', SALT)` with up to 16 letters and digits, and at most a million rounds";
        return Err(error_with_hint("`password_hash` needs SHA-512 and a fixed salt", hint));
    };

    // The specification of SHA-crypt orders the bytes in rotated groups of three.
    let hash = sha_crypt::sha512_crypt(password.as_bytes(), salt.as_bytes(), parameters);
    let groups = (0..21)
        .map(|group| (0..3).fold(0, |bits, place| bits << 8 | usize::from(hash[group + (group + place) % 3 * 21])));
    let digits = groups
        .chain([usize::from(hash[63])])
        .flat_map(|bits| [0, 6, 12, 18].map(|shift| char::from(CRYPT_DIGITS[bits >> shift & 63])));
    let rounds = if rounds == CRYPT_ROUNDS { String::new() } else { format!("rounds={rounds}$") };
    Ok(format!("$6${rounds}{salt}${}", digits.take(86).collect::<String>()))
}
