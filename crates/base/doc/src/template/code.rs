//! Splits the code in the tags of Jinja2 templates into tokens: names, numbers, strings and operators.

/// The code up to its closing delimiter; delimiters inside quotes or brackets do not count.
pub fn code<'t>(text: &'t str, close: &str) -> Option<&'t str> {
    let mut depth = 0_usize;
    let mut at = 0;
    for token in tokens(text) {
        if depth == 0 && text[at..].starts_with(close) {
            return Some(&text[..at]);
        }
        match token {
            "{" => depth += 1,
            "}" => depth = depth.saturating_sub(1),
            _ => {}
        }
        at += token.len();
    }
    None
}

/// The first word of a block, as in `{%- if x %}`.
pub fn first_word(code: &str) -> &str {
    let begun = code.trim_start_matches(|c: char| c.is_whitespace() || matches!(c, '-' | '+'));
    begun.split_whitespace().next().unwrap_or("").trim_end_matches(['-', '+'])
}

/// Finds the end of the block after `{% raw %}`: the start and the end of its `{% endraw %}`.
pub fn raw_end(text: &str) -> Option<(usize, usize)> {
    let mut end = 0;
    text.match_indices("{%").map(|(at, _)| at).find_map(|at| {
        // One end tag may close many start tags, so it is searched for once.
        if end < at + 2 {
            end = text[at + 2..].find("%}").map_or(text.len(), |length| at + 2 + length);
        }
        (end < text.len() && first_word(&text[at + 2..end]) == "endraw").then_some((at, end + 2))
    })
}

/// Words, numbers, strings with their quotes, white space and single characters. Concatenated, they give the code again.
pub fn tokens(code: &str) -> impl Iterator<Item = &str> {
    let mut rest = code;
    std::iter::from_fn(move || {
        let first = rest.chars().next()?;
        let named = |c: char| c.is_alphanumeric() || c == '_';
        let length = match first {
            '\'' | '"' => text_length(rest, first),
            c if named(c) => rest.find(|c| !named(c)).unwrap_or(rest.len()),
            c if c.is_whitespace() => rest.find(|c: char| !c.is_whitespace()).unwrap_or(rest.len()),
            c => c.len_utf8(),
        };
        let (token, tail) = rest.split_at(length);
        rest = tail;
        Some(token)
    })
}

/// Turns each slice into an index with the same variables: `a[b:]` becomes `a[b~0]`.
pub(super) fn without_slices(code: &str) -> String {
    let (mut text, mut brackets, mut last) = (String::new(), Vec::new(), "");
    for token in tokens(code) {
        let is_in_slice = brackets.last() == Some(&"[");
        if is_in_slice && matches!((last, token), ("[" | ":", ":") | (":", "]")) {
            text.push('0');
        }
        text.push_str(if is_in_slice && token == ":" { "~" } else { token });
        match token {
            "[" | "(" | "{" => brackets.push(token),
            "]" | ")" | "}" => drop(brackets.pop()),
            _ => {}
        }
        if !token.trim().is_empty() {
            last = token;
        }
    }
    text
}

fn text_length(text: &str, quote: char) -> usize {
    let mut escaped = false;
    for (at, c) in text.char_indices().skip(1) {
        if c == quote && !escaped {
            return at + 1;
        }
        escaped = c == '\\' && !escaped;
    }
    text.len()
}

/// Whether a token is a word that begins with a letter, not a number, a string or an operator.
pub fn is_name(token: &str) -> bool {
    token.starts_with(|c: char| c.is_alphabetic() || c == '_')
}
