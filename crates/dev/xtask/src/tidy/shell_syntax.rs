//! Splits shell scripts into lists of commands. It accepts any text, since scripts are also searched in strings and YAML.

use std::mem::take;

/// Pipelines that `&&` and `||` connect, as words and operators; or a single keyword.
pub(super) type List<'a> = Vec<&'a str>;

/// After these words, a new list begins. A dash begins an item of YAML.
const KEYWORDS: [&str; 8] = ["if", "elif", "then", "else", "while", "until", "do", "-"];
/// Format strings of Rust double their braces.
const OPENING_BRACES: [&str; 2] = ["{", "{{"];

const CONNECTORS: [&str; 3] = ["&&", "||", "|"];
const SEPARATORS: [&str; 4] = [";;", ";", "\n", ")"];

#[derive(Default)]
pub(super) struct Script<'a> {
    pub(super) lists: Vec<List<'a>>,
    /// The texts in quotes and parentheses, which may be scripts themselves.
    pub(super) nested: Vec<&'a str>,
}

impl<'a> Script<'a> {
    pub(super) fn parse(text: &'a str) -> Self {
        let mut script = Self::default();
        let mut list = List::new();
        for token in script.tokens(text) {
            let is_keyword = list.is_empty() && (KEYWORDS.contains(&token) || is_yaml_key(token));
            let is_continued = token == "\n" && list.last().is_some_and(|last| CONNECTORS.contains(last));
            let begins_yaml_block = token == "|" && list.is_empty();

            if is_continued || begins_yaml_block {
                continue;
            }
            if is_keyword || token == ";;" || OPENING_BRACES.contains(&token) {
                script.lists.extend([take(&mut list), vec![token]]);
            } else if SEPARATORS.contains(&token) {
                script.lists.push(take(&mut list));
            } else {
                list.push(token);
            }
        }

        script.lists.push(list);
        script.lists.retain(|list| !list.is_empty());
        script
    }

    fn tokens(&mut self, mut text: &'a str) -> Vec<&'a str> {
        let mut tokens = Vec::new();
        while !text.is_empty() {
            if let Some(rest) = text.strip_prefix([' ', '\t']).or(text.strip_prefix("\\\n")) {
                text = rest;
            } else if text.starts_with('#') {
                text = text.trim_start_matches(|letter| letter != '\n');
            } else {
                let length = operator_length(text.as_bytes()).unwrap_or_else(|| self.read_word(text));
                tokens.push(&text[..length]);
                text = &text[length..];
            }
        }
        tokens
    }

    /// Returns the length of the word with which the text begins.
    fn read_word(&mut self, text: &'a str) -> usize {
        let bytes = text.as_bytes();
        let mut at = 0;
        while at < bytes.len() && !b" \t".contains(&bytes[at]) && operator_length(&bytes[at..]).is_none() {
            if bytes[at] == b'\\' {
                at += 1;
            } else if b"'\"(".contains(&bytes[at]) {
                let end = closing(bytes, at);
                self.nested.push(&text[at + 1..end]);
                at = end;
            }
            at += 1;
        }
        at.min(bytes.len())
    }
}

pub(super) fn is_yaml_key(word: &str) -> bool {
    word.len() > 1 && word.ends_with(':')
}

fn operator_length(text: &[u8]) -> Option<usize> {
    CONNECTORS.into_iter().chain(SEPARATORS).find(|operator| text.starts_with(operator.as_bytes())).map(str::len)
}

/// The position of the quote or parenthesis that closes the one at `start`, or else the end of the text.
fn closing(text: &[u8], start: usize) -> usize {
    let mut at = start + 1;
    while at < text.len() {
        match (text[start], text[at]) {
            (b'\'', b'\'') | (b'"', b'"') | (b'(', b')') => return at,
            (b'"' | b'(', b'\\') => at += 1,
            (b'"', b'(') if text[at - 1] == b'$' => at = closing(text, at),
            (b'(', b'\'' | b'"' | b'(') => at = closing(text, at),
            _ => {}
        }
        at += 1;
    }
    text.len()
}
