//! Inserts the item of an array or a batch into a command, in the syntax of Go's templates: `{{.}}`, `{{printf "%03d" .}}`,
//! and `{{"{{"}}` for literal braces.

use std::fmt::Write as _;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]
pub enum TemplateError {
    #[error("`{{{{` in `{0}` has no `}}}}` after it")]
    Open(String),
    #[error(
        "`{{{{{0}}}}}` is not supported; write `{{{{.}}}}` or `{{{{printf \"%03d\" .}}}}` for the item, and `{{{{\"{{{{\"}}}}` for literal braces"
    )]
    Action(String),
    #[error("`{{{{{action}}}}}` requires a number, but the item is `{value}`")]
    Number { action: String, value: String },
}

/// Inserts the item into every word.
pub fn fill(command: &[String], value: &str) -> Result<Vec<String>, TemplateError> {
    command.iter().map(|word| fill_word(word, value)).collect()
}

/// Checks that every word can be filled, whatever the items are.
pub(crate) fn check(command: &[String]) -> Result<(), TemplateError> {
    match fill(command, "0") {
        Ok(_) | Err(TemplateError::Number { .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

fn fill_word(word: &str, value: &str) -> Result<String, TemplateError> {
    let mut filled = String::with_capacity(word.len());
    let mut rest = word;
    while let Some((before, after)) = rest.split_once("{{") {
        let (action, after) = after.split_once("}}").ok_or_else(|| TemplateError::Open(word.to_owned()))?;
        filled.push_str(before);
        filled.push_str(&act(action, value)?);
        rest = after;
    }
    filled.push_str(rest);
    Ok(filled)
}

fn act(action: &str, value: &str) -> Result<String, TemplateError> {
    let unknown = || TemplateError::Action(action.to_owned());
    let trimmed = action.trim();
    if trimmed == "." {
        return Ok(value.to_owned());
    }
    if let Some(text) =
        trimmed.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).filter(|text| !text.contains(['"', '\\']))
    {
        return Ok(text.to_owned());
    }
    let format = trimmed.strip_prefix("printf").and_then(|rest| rest.trim().strip_suffix('.')).ok_or_else(unknown)?;
    let format = format.trim().strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).ok_or_else(unknown)?;
    let (before, after) = format.split_once('%').ok_or_else(unknown)?;
    let end = after.find(|c: char| c.is_ascii_alphabetic()).ok_or_else(unknown)?;
    let (width, verb, after) = (&after[..end], &after[end..=end], &after[end + 1..]);
    if after.contains('%') {
        return Err(unknown());
    }
    let (zeros, width) = (width.starts_with('0'), if width.is_empty() { Ok(0) } else { width.parse::<usize>() });
    let width = width.ok().filter(|width| *width <= 64).ok_or_else(unknown)?;
    let number = || {
        let error = |_| TemplateError::Number { action: action.to_owned(), value: value.to_owned() };
        value.parse::<i64>().map_err(error)
    };
    let mut text = before.to_owned();
    // Writing to a String cannot fail.
    match (verb, zeros) {
        ("d", true) => write!(text, "{:0width$}", number()?),
        ("d", false) => write!(text, "{:width$}", number()?),
        ("x", true) => write!(text, "{:0width$x}", number()?),
        ("x", false) => write!(text, "{:width$x}", number()?),
        ("v" | "s", _) => write!(text, "{value:>width$}"),
        _ => return Err(unknown()),
    }
    .expect("a String takes everything");
    Ok(text + after)
}

#[cfg(test)]
mod tests {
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
        ];
        for (word, value, expected) in cases {
            assert_eq!(fill_word(word, value).as_deref(), Ok(expected), "{word}");
        }
    }

    #[test]
    fn invalid_input_is_reported() {
        for (word, value) in [
            ("{{.", "1"),
            ("{{.Name}}", "1"),
            (r#"{{printf "%d%d" .}}"#, "1"),
            (r#"{{"a" "b"}}"#, "1"),
            (r#"{{printf "%d" .}}"#, "x"),
        ] {
            assert!(fill_word(word, value).is_err(), "{word}");
        }
    }
}
