//! Finds the operands in the code of a tag, and describes the changes that the engine gets in that code.

use super::code::{is_name, tokens};

/// Words after which a new operand begins.
const KEYWORDS: [&str; 12] = ["and", "elif", "else", "for", "if", "in", "is", "not", "or", "recursive", "set", "with"];

/// Code that is inserted into a tag for the engine and is not in the template.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Addition {
    pub(super) at: usize,
    pub(super) text: &'static str,
    /// How many bytes of the template it takes the place of. The text is at least as long.
    pub(super) replaced: usize,
}

/// A token that is not white space, and its offset.
#[derive(Debug, Clone, Copy)]
pub(super) struct Token<'t> {
    pub(super) at: usize,
    pub(super) text: &'t str,
}

impl Addition {
    pub(super) fn at(at: usize, text: &'static str) -> Self {
        Self { at, text, replaced: 0 }
    }
}

impl<'t> Token<'t> {
    pub(super) fn all(code: &'t str) -> Vec<Self> {
        let mut at = 0;
        let mut all = Vec::new();
        for text in tokens(code) {
            if !text.trim().is_empty() {
                all.push(Self { at, text });
            }
            at += text.len();
        }
        all
    }

    pub(super) fn end(&self) -> usize {
        self.at + self.text.len()
    }

    pub(super) fn is_text(&self) -> bool {
        self.text.starts_with(['"', '\''])
    }

    pub(super) fn is_word(&self) -> bool {
        is_name(self.text) && !KEYWORDS.contains(&self.text)
    }

    pub(super) fn is_operand_end(&self) -> bool {
        self.is_word()
            || self.is_text()
            || self.text.starts_with(|c: char| c.is_ascii_digit())
            || matches!(self.text, ")" | "]")
    }
}

/// The first and the last token of the operand that begins at an index, including its filters.
pub(super) fn operand(all: &[Token<'_>], mut index: usize) -> Option<(usize, usize)> {
    while matches!(all.get(index)?.text, "-" | "+" | "not") {
        index += 1;
    }
    let first = index;
    loop {
        if matches!(all[index].text, "(" | "[" | "{") {
            index = closing(all, index)?;
        }
        match all.get(index + 1).map(|next| next.text) {
            Some("(" | "[") => index += 1,
            Some("." | "|") if index + 2 < all.len() => index += 2,
            _ => return Some((first, index)),
        }
    }
}

pub(super) fn closing(all: &[Token<'_>], open: usize) -> Option<usize> {
    let mut depth = 0_usize;
    all.iter().enumerate().skip(open).find_map(|(index, token)| {
        match token.text {
            "(" | "[" | "{" => depth += 1,
            ")" | "]" | "}" => depth = depth.saturating_sub(1),
            _ => {}
        }
        (depth == 0).then_some(index)
    })
}
