//! Inserts the item of an array or a batch into the fields of a task, in the syntax of Go's templates: `{{.}}`, `{{.field}}`,
//! `{{printf "%03d" .}}`, and `{{"{{"}}` for literal braces. The item gets the encoding of its place, unless it is `{{raw .}}`.

use std::borrow::Cow;
use std::collections::HashMap;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::value::RawValue;

use crate::items::json_text;
use crate::shell::{self, Reader};

/// The schemes whose URLs are percent-encoded. Those of other storage systems contain their paths as they are.
const WEB_SCHEMES: [&str; 6] = ["http", "https", "dav", "davs", "webdav", "webdavs"];
const IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
const IN_PATH: &AsciiSet = &IN_QUERY.remove(b'/').remove(b':');
const WIDTH_MAX: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum TemplateError {
    #[error("`{{{{` in `{0}` has no `}}}}` after it")]
    Open(String),
    #[error(
        "`{{{{{0}}}}}` is not supported; write `{{{{.}}}}`, `{{{{.field}}}}` or `{{{{printf \"%03d\" .}}}}` for the item, and `{{{{\"{{{{\"}}}}` for literal braces"
    )]
    Action(String),
    #[error("`{{{{{action}}}}}` requires a number, but the item is `{value}`")]
    Number { action: String, value: String },
    #[error(
        "`{{{{{action}}}}}` requires a JSON object with this field, but the item is `{value}`; write `{{{{\"{{{{\"}}}}` for literal braces"
    )]
    Field { action: String, value: String },
    #[error("`{0}` cannot be quoted at its place in the shell's script; use the variable `MUSTER_ITEM` there")]
    Shell(String),
    #[error("it is empty, so its URL would name a whole folder")]
    Empty,
    #[error("`{0}` contains `..`, so its URL would leave the folder; write `{{{{raw .}}}}` if that is intended")]
    Parent(String),
}

/// The kind of text that an item becomes a part of.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    /// An argument, a path or a variable.
    Text,
    Script,
    Url,
}

/// Inserts the item into every word of a command. A script that consists of nothing but the item is the item's own command.
pub fn fill(command: &[String], value: &str) -> Result<Vec<String>, TemplateError> {
    let is_only_item = |word: &str| word.rfind("{{") == Some(0) && word.ends_with("}}");
    let script = shell::script_position(command).filter(|at| !is_only_item(command[*at].trim()));
    let place = |at| if script == Some(at) { Place::Script } else { Place::Text };
    command.iter().enumerate().map(|(at, word)| fill_word(word, value, place(at))).collect()
}

/// Whether a text refers to the item, or escapes braces. A password with two braces does neither.
pub(crate) fn has_placeholder(text: &str) -> bool {
    let mut actions = text.split("{{").skip(1).filter_map(|rest| rest.split_once("}}"));
    text.contains(r#"{{"{{"}}"#) || actions.any(|(action, _)| action.contains('.'))
}

pub(crate) fn fill_word(word: &str, value: &str, place: Place) -> Result<String, TemplateError> {
    let mut filled = String::with_capacity(word.len());
    let mut rest = word;
    while let Some((before, after)) = rest.split_once("{{") {
        let (action, after) = after.split_once("}}").ok_or_else(|| TemplateError::Open(word.to_owned()))?;
        filled.push_str(before);
        Action { text: action, value }.append_to(&mut filled, place)?;
        rest = after;
    }
    filled.push_str(rest);
    Ok(filled)
}

/// What stands between two pairs of braces, with the item.
struct Action<'a> {
    text: &'a str,
    value: &'a str,
}

impl<'a> Action<'a> {
    fn append_to(&self, filled: &mut String, place: Place) -> Result<(), TemplateError> {
        let text = self.text.trim();
        if let Some(literal) = unquoted(text).filter(|literal| !literal.contains(['"', '\\'])) {
            filled.push_str(literal);
            return Ok(());
        }
        let (function, operand) = text.rsplit_once([' ', '\t']).unwrap_or(("", text));
        let operand = self.operand(operand)?;
        match function.trim() {
            "raw" => filled.push_str(&operand),
            "quote" if place == Place::Text => filled.push_str(&muster_types::shell::quote(&operand)),
            "quote" if place == Place::Script => append_quoted(filled, &operand, Reader::Inner)?,
            "" | "quote" => append_encoded(filled, &operand, place)?,
            function => {
                let format = function.strip_prefix("printf").and_then(|rest| unquoted(rest.trim()));
                self.append_formatted(filled, format.ok_or_else(|| self.unknown())?, &operand, place)?;
            }
        }
        Ok(())
    }

    /// `.` is the item, and `.a.b` a field of it. Strings are used as they are, other values as JSON.
    fn operand(&self, operand: &str) -> Result<Cow<'a, str>, TemplateError> {
        let fields = operand.strip_prefix('.').ok_or_else(|| self.unknown())?;
        if fields.is_empty() {
            return Ok(self.value.into());
        }
        let field_of = |object: &'a RawValue, name: &str| {
            serde_json::from_str::<HashMap<String, &'a RawValue>>(object.get()).ok()?.remove(name)
        };
        let item = serde_json::from_str::<&RawValue>(self.value).ok();
        match item.and_then(|item| fields.split('.').try_fold(item, field_of)) {
            Some(field) => Ok(json_text(field).into()),
            None => Err(TemplateError::Field { action: self.text.to_owned(), value: self.value.to_owned() }),
        }
    }

    fn append_formatted(
        &self,
        filled: &mut String,
        format: &str,
        operand: &str,
        place: Place,
    ) -> Result<(), TemplateError> {
        let (before, after) = format.split_once('%').ok_or_else(|| self.unknown())?;
        let end = after.find(|c: char| c.is_ascii_alphabetic()).filter(|_| !after.contains('%'));
        let end = end.ok_or_else(|| self.unknown())?;
        let (width, verb, after) = (&after[..end], &after[end..=end], &after[end + 1..]);
        let has_zeros = width.starts_with('0');
        let width = if width.is_empty() { Some(0) } else { width.parse::<usize>().ok() };
        let width = width.filter(|width| *width <= WIDTH_MAX).ok_or_else(|| self.unknown())?;
        let number = || {
            let error = |_| TemplateError::Number { action: self.text.to_owned(), value: operand.to_owned() };
            operand.parse::<i64>().map_err(error)
        };
        let text = match (verb, has_zeros) {
            ("d", true) => format!("{:0width$}", number()?),
            ("d", false) => format!("{:width$}", number()?),
            ("x", true) => format!("{:0width$x}", number()?),
            ("x", false) => format!("{:width$x}", number()?),
            ("v" | "s", _) => format!("{operand:>width$}"),
            _ => return Err(self.unknown()),
        };
        filled.push_str(before);
        append_encoded(filled, &text, place)?;
        filled.push_str(after);
        Ok(())
    }

    fn unknown(&self) -> TemplateError {
        TemplateError::Action(self.text.to_owned())
    }
}

fn unquoted(text: &str) -> Option<&str> {
    text.strip_prefix('"')?.strip_suffix('"')
}

fn append_encoded(filled: &mut String, text: &str, place: Place) -> Result<(), TemplateError> {
    match place {
        Place::Script => append_quoted(filled, text, Reader::Own)?,
        Place::Url if text.is_empty() && filled.ends_with('/') => return Err(TemplateError::Empty),
        Place::Url if !filled.contains('?') && text.split('/').any(|segment| segment == "..") => {
            return Err(TemplateError::Parent(text.to_owned()));
        }
        Place::Url if is_within_web_url(filled) => {
            let encoded = if filled.contains('?') { IN_QUERY } else { IN_PATH };
            filled.extend(utf8_percent_encode(text, encoded));
        }
        Place::Url | Place::Text => filled.push_str(text),
    }
    Ok(())
}

fn append_quoted(script: &mut String, text: &str, reader: Reader) -> Result<(), TemplateError> {
    let quoted = shell::quote_after(script, text, reader).ok_or_else(|| TemplateError::Shell(text.to_owned()))?;
    script.push_str(&quoted);
    Ok(())
}

/// An item that directly follows the scheme is the rest of a URL, and has its encoding already.
fn is_within_web_url(before: &str) -> bool {
    before.trim_start().split_once("://").is_some_and(|(scheme, rest)| {
        !rest.is_empty() && WEB_SCHEMES.iter().any(|web| web.eq_ignore_ascii_case(scheme))
    })
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn the_item_is_put_in_as_go_does() {
        let cases = [
            ("run {{.}}.cfg", "7", "run 7.cfg"),
            ("{{ . }}-{{.}}", "a b", "a b-a b"),
            (r#"f{{printf "%03d" .}}.dat"#, "7", "f007.dat"),
            (r#"{{ printf "<%4d>" . }}"#, "-7", "<  -7>"),
            (r#"{{printf "%x" .}}"#, "255", "ff"),
            ("no item }} here", "7", "no item }} here"),
            (r#"{{"{{"}}.Names}} of {{.}}"#, "7", "{{.Names}} of 7"),
            (r#"{{.a}} {{printf "%02d" .b.c}} {{.b}}"#, r#"{"a":"x y","b":{"c":5}}"#, r#"x y 05 {"c":5}"#),
            (
                "{{.a}} {{.b}} {{.c}}",
                r#"{"a":243799254704924441050048792905230269161,"b":0.9205419209999999,"c":[1.10, "x y"]}"#,
                r#"243799254704924441050048792905230269161 0.9205419209999999 [1.10,"x y"]"#,
            ),
            ("wc {{quote .}}", "it's", r"wc 'it'\''s'"),
        ];
        for (word, value, expected) in cases {
            assert_eq!(fill_word(word, value, Place::Text).as_deref(), Ok(expected), "{word}");
        }
    }

    #[test]
    fn invalid_input_is_reported() {
        for (word, value) in [
            ("{{.", "1"),
            ("{{.Name}}", "1"),
            ("{{.b}}", r#"{"a":1}"#),
            ("{{upper .}}", "1"),
            (r#"{{printf "%d%d" .}}"#, "1"),
            (r#"{{"a" "b"}}"#, "1"),
            (r#"{{printf "%d" .}}"#, "x"),
        ] {
            assert!(fill_word(word, value, Place::Text).is_err(), "{word}");
        }
    }

    #[test]
    fn only_urls_of_the_web_are_encoded() {
        for (url, expected) in [
            ("DAVS://h/in/{{.}}", "DAVS://h/in/a/b%20%2520%23%3F%26"),
            ("http://h/get?name={{.}}", "http://h/get?name=a%2Fb%20%2520%23%3F%26"),
            ("http://h/{{raw .}}", "http://h/a/b %20#?&"),
            ("https://{{.}}", "https://a/b %20#?&"),
            ("s3+http://h/b/{{.}}", "s3+http://h/b/a/b %20#?&"),
        ] {
            assert_eq!(fill_word(url, "a/b %20#?&", Place::Url).as_deref(), Ok(expected));
        }
        assert_eq!(fill_word("s3://b/{{.}}", "", Place::Url), Err(TemplateError::Empty));
    }

    fn printed(words: &[&str], value: &str) -> Result<String, TemplateError> {
        let command = fill(&words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>(), value)?;
        Ok(String::from_utf8(Command::new(&command[0]).args(&command[1..]).output().unwrap().stdout).unwrap())
    }

    #[test]
    fn real_shells_read_the_item_as_text() {
        let scripts = [
            "printf %s {{.}}",
            "printf %s '{{.}}'",
            r#"printf %s "{{.}}""#,
            "printf %s {{quote .}}",
            "sh -c 'printf %s {{quote .}}'",
            r#"true && bash -o pipefail -c ": {{quote .}}; printf %s {{quote .}}""#,
            "eval 'printf %s {{quote .}}'",
            r#"sh -c 'printf %s "$0"' {{.}}"#,
            "sh -c true; printf %s '{{.}}'",
            r#"printf %s "$(printf %s "{{.}}")""#,
            r#"x=$((2 * (1 << 3))); : "${x}" \' `true` a#b; printf %s {{.}}"#,
            "# it's a comment\n: {{.}}; (printf %s {{.}})",
        ];
        for value in ["it's", "x;echo y", r#"$(echo a) `echo b` "c" \ $HOME *"#, "two\nlines", ""] {
            for script in scripts {
                assert_eq!(printed(&["sh", "-c", script], value).unwrap(), value, "{script}");
            }
            assert_eq!(printed(&["env", "bash", "-euo", "pipefail", "-c", scripts[0]], value).unwrap(), value);
            assert_eq!(printed(&["sh", "-c", r#"printf %s "$0""#, "{{.}}"], value).unwrap(), value);
        }
        assert_eq!(printed(&["sh", "-c", "{{.}}"], "echo a; echo b").unwrap(), "a\nb\n");
        assert_eq!(printed(&["sh", "-c", "printf %s, {{raw .}}"], "a b").unwrap(), "a,b,");
    }

    #[test]
    fn an_item_that_needs_quotes_is_refused_where_they_would_not_work() {
        for script in [
            "cat <<END\n{{.}}\nEND",
            "echo `echo {{.}}`",
            "echo $(({{.}}))",
            "echo ${x:-{{.}}}",
            "true|bash -o pipefail \\\n -c 'echo {{.}} | cat'",
            r#"echo "$(sh -c "echo {{.}}")""#,
            r#"sh -c 'echo "{{quote .}}"'"#,
        ] {
            assert_eq!(printed(&["sh", "-c", script], "7").unwrap(), "7\n");
            assert_eq!(printed(&["sh", "-c", script], "a b"), Err(TemplateError::Shell("a b".to_owned())));
        }
    }
}
