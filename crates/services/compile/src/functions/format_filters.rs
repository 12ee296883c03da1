//! Provides Ansible's filters that write JSON, comments and password hashes.

#![expect(clippy::needless_pass_by_value, reason = "the template engine passes named arguments by value")]

use std::borrow::Cow;

use muster_doc::template::jinja::{json_dumps, json_text};
use muster_doc::template::{Environment, Kwargs, TemplateError, Value, ValueKind, error_with_hint};

use super::collection_filters::{is_list, pairs};

/// The digits of `crypt`.
const CRYPT_DIGITS: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
const INDENT_MAX: usize = 9;
const CRYPT_ROUNDS: u32 = 5000;

#[derive(Clone, Copy)]
pub(super) struct Layout {
    pub(super) indent: usize,
    sorts_keys: bool,
}

pub(super) fn add(environment: &mut Environment<'static>) {
    environment.add_filter("to_nice_json", |value: &Value, named: Kwargs| Layout::new(&named, 4)?.json(value));
    environment.add_filter("to_json", |value: &Value, named: Kwargs| to_json(value, &named, false));
    add_comment(environment, false);
    environment.add_filter("password_hash", password_hash);
}

/// `sorts_line`: whether the keys are sorted by default if there is no `indent`.
pub(crate) fn to_json(value: &Value, named: &Kwargs, sorts_line: bool) -> Result<String, TemplateError> {
    let (indent, sorts_keys) = (named.get::<Option<usize>>("indent")?, named.get::<Option<bool>>("sort_keys")?);
    named.assert_all_used()?;
    match indent {
        Some(indent @ ..=INDENT_MAX) => Layout { indent, sorts_keys: sorts_keys.unwrap_or(false) }.json(value),
        Some(_) => Err(error_with_hint(
            "`to_json` cannot write this form",
            format!("give it an `indent` of up to {INDENT_MAX}"),
        )),
        None => json_dumps(value, sorts_keys.unwrap_or(sorts_line)),
    }
}

impl Layout {
    pub(super) fn new(named: &Kwargs, usual_indent: usize) -> Result<Self, TemplateError> {
        let indent = named.get::<Option<usize>>("indent")?.unwrap_or(usual_indent).clamp(2, INDENT_MAX);
        let sorts_keys = named.get::<Option<bool>>("sort_keys")?.unwrap_or(true);
        // Only YAML folds its lines.
        named.get::<Option<usize>>("width")?;
        named.assert_all_used().map(|()| Self { indent, sorts_keys })
    }

    /// The items of a list, or those of a mapping with their keys. Empty for other values.
    pub(super) fn children(self, value: &Value) -> Result<Vec<(Option<Value>, Value)>, TemplateError> {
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
}

fn enclosed(value: &Value, text: &str) -> String {
    if is_list(value) { format!("[{text}]") } else { format!("{{{text}}}") }
}

/// `trims_all`: whether the spaces at the ends of all lines are removed, instead of only those of empty lines.
pub(crate) fn add_comment(environment: &mut Environment<'static>, trims_all: bool) {
    environment.add_filter("comment", move |text: Cow<'_, str>, style: Option<&str>, named: Kwargs| {
        comment(&text, style, &named, trims_all)
    });
}

fn comment(text: &str, style: Option<&str>, named: &Kwargs, trims_all: bool) -> Result<String, TemplateError> {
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
    let bare = mark.trim_end();
    let mut lines = format!("{mark}{}", text.replace('\n', &format!("\n{mark}")));
    lines = lines.replace(&format!("{mark}\n"), &format!("{bare}\n"));
    if trims_all {
        lines = lines.split('\n').map(str::trim_end).collect::<Vec<_>>().join("\n");
    }
    Ok(format!("{beginning}{bare}\n{lines}\n{bare}{end}"))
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
