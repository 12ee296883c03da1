//! Filters that format text, compatible with Jinja2 under Python.

use minijinja::Error;
use minijinja::value::{Kwargs, Value};

use super::jinja::printed;

/// Widest text that is padded with spaces.
const WIDTH_MAX: usize = 4096;

pub(super) fn center(value: &Value, width: Option<usize>) -> String {
    let text = printed(value);
    let gap = width.unwrap_or(80).min(WIDTH_MAX).saturating_sub(text.chars().count());
    // Python adds the extra space on the left if the width is odd, too.
    let left = gap / 2 + (gap & width.unwrap_or(80) & 1);
    format!("{:left$}{text}{:right$}", "", "", right = gap - left)
}

/// Keeps a newline at the end: some texts need it, such as a shell's here-document.
#[expect(clippy::needless_pass_by_value, reason = "the engine hands it to filters so")]
pub(super) fn indent(
    value: &Value,
    width: Option<Value>,
    first: Option<bool>,
    blank: Option<bool>,
    named: Kwargs,
) -> Result<String, Error> {
    let width = width.map_or_else(|| named.get::<Option<Value>>("width"), |width| Ok(Some(width)))?;
    let first = first.map_or_else(|| named.get::<Option<bool>>("first"), |first| Ok(Some(first)))?;
    let blank = blank.map_or_else(|| named.get::<Option<bool>>("blank"), |blank| Ok(Some(blank)))?;
    named.assert_all_used()?;
    // A number of spaces, or the string to indent with.
    let margin = match width {
        Some(text) if text.as_str().is_some() => printed(&text),
        Some(number) => " ".repeat(usize::try_from(number)?.min(WIDTH_MAX)),
        None => " ".repeat(4),
    };
    let text = printed(value).replace("\r\n", "\n");
    let mut out = String::new();
    for (index, line) in text.split('\n').enumerate() {
        out.push_str(if index > 0 { "\n" } else { "" });
        let is_indented = if index == 0 { first == Some(true) } else { blank == Some(true) || !line.is_empty() };
        out.push_str(if is_indented { &margin } else { "" });
        out.push_str(line);
    }
    Ok(out)
}

/// Keeps a text that is at most five characters too long; otherwise cuts at the end of a word, unless words may be cut.
pub(super) fn truncate(
    value: &Value,
    length: Option<usize>,
    cut: Option<bool>,
    end: Option<String>,
    leeway: Option<usize>,
) -> String {
    let text = printed(value);
    let (length, end) = (length.unwrap_or(255), end.unwrap_or_else(|| "...".to_owned()));
    if text.chars().count() <= length.saturating_add(leeway.unwrap_or(5)) {
        return text;
    }
    let kept: String = text.chars().take(length.saturating_sub(end.chars().count())).collect();
    let kept =
        if cut == Some(true) { kept.as_str() } else { kept.rsplit_once(' ').map_or(kept.as_str(), |(head, _)| head) };
    format!("{kept}{end}")
}
