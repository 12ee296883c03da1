//! Patterns with `*` (any characters) and `?` (one character), and literal strings.

use std::fmt;

use super::quote::quoted;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Glob {
    Pattern(String),
    /// Was written in quotes.
    Exactly(String),
}

impl Glob {
    /// Whether it matches a whole string. Linear time, at worst the product of both lengths.
    pub(super) fn fits(&self, text: &str) -> bool {
        match self {
            Self::Pattern(pattern) => fits(pattern.as_bytes(), text),
            Self::Exactly(exactly) => exactly == text,
        }
    }
}

/// Whether a pattern with `*` and `?` matches a whole text.
pub fn matches_wildcards(pattern: &str, text: &str) -> bool {
    fits(pattern.as_bytes(), text)
}

fn fits(pattern: &[u8], text: &str) -> bool {
    // The length in bytes of the character at a position.
    let letter = |position: usize| text[position..].chars().next().map_or(1, char::len_utf8);
    let (mut at, mut position) = (0, 0);
    // Where to continue if the text after the last `*` does not match.
    let mut retry: Option<(usize, usize)> = None;
    while position < text.len() {
        match pattern.get(at) {
            Some(b'*') => {
                retry = Some((at + 1, position));
                at += 1;
            }
            Some(b'?') => (at, position) = (at + 1, position + letter(position)),
            Some(_) if pattern[at..].starts_with(&text.as_bytes()[position..position + letter(position)]) => {
                (at, position) = (at + letter(position), position + letter(position));
            }
            _ => {
                let Some((behind, from)) = retry else { return false };
                let next = from + letter(from);
                retry = Some((behind, next));
                (at, position) = (behind, next);
            }
        }
    }
    pattern[at..].iter().all(|byte| *byte == b'*')
}

impl fmt::Display for Glob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Pattern(pattern) => f.write_str(pattern),
            Self::Exactly(text) => f.write_str(&quoted(text)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stars_stand_for_any_text_and_question_marks_for_one_character() {
        for (pattern, text, fits) in [
            ("web", "web", true),
            ("web", "web1", false),
            ("*", "", true),
            ("w*", "web-1", true),
            ("*-1", "web-1", true),
            ("*-1", "web-11", false),
            ("w?b-*", "web-11", true),
            ("?", "", false),
            ("*a*b*", "xxaxxbxx", true),
            ("*a*b*", "xxbxxaxx", false),
            ("**x", "aax", true),
            ("*ab", "aab", true),
            ("Z?rich", "Zürich", true),
            ("*?", "ü", true),
            ("*??", "€", false),
            ("*ü*", "Zürich", true),
        ] {
            assert_eq!(Glob::Pattern(pattern.to_owned()).fits(text), fits, "{pattern} {text}");
        }
    }
}
