//! Finds the tags of a Jinja2 template, and decides which line breaks around them are printed.
//!
//! The engine gets the template with private delimiters in place of `{{`, `{%` and `{#`, so that it cannot mistake other text
//! for a tag. Lines with nothing but blocks and comments are removed: their white space moves into the tags. The code in the
//! tags keeps its offsets, so the engine's errors point to the right places.

use std::collections::BTreeSet;

use minijinja::syntax::SyntaxConfig;

use super::code::{code, first_word, raw_end};
use super::depth::{self, Delimiters};
use super::operands::{Addition, Token};
use super::{comparisons, idioms, numbers};

/// Keywords that may follow `{%` without a space. Anything else, as in `printf '{%s}'`, is text.
const STATEMENTS: [&str; 29] = [
    "autoescape",
    "block",
    "break",
    "call",
    "continue",
    "do",
    "elif",
    "else",
    "endautoescape",
    "endblock",
    "endcall",
    "endfilter",
    "endfor",
    "endif",
    "endmacro",
    "endraw",
    "endset",
    "endwith",
    "extends",
    "filter",
    "for",
    "from",
    "if",
    "import",
    "include",
    "macro",
    "raw",
    "set",
    "with",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Expression,
    Block,
    Comment,
}

/// A tag with its delimiters, or only the opening one if the tag is not closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Tag {
    pub(super) kind: Kind,
    pub(super) start: usize,
    pub(super) end: usize,
    is_closed: bool,
}

impl Tag {
    /// The code between the delimiters, including white space control signs.
    pub(super) fn code<'t>(&self, text: &'t str) -> &'t str {
        &text[self.start + 2..if self.is_closed { self.end - 2 } else { self.end }]
    }
}

/// A template as rewritten for the engine.
#[derive(Debug, Clone)]
pub(super) struct Source {
    pub(super) text: String,
    /// Offsets in `text` where something was inserted, in ascending order.
    added: Vec<(usize, usize)>,
}

impl Source {
    /// Converts an offset to one in the original template.
    pub(super) fn original(&self, at: usize) -> usize {
        let before = self.added.iter().take_while(|(place, _)| *place < at);
        at - before.map(|(place, length)| (*length).min(at - place)).sum::<usize>()
    }
}

/// The delimiters that the engine looks for, each as long as the one in the template.
pub(super) const DELIMITERS: Delimiters =
    Delimiters { expression: ("\u{1}{", "}\u{1}"), block: ("\u{1}%", "%\u{1}"), comment: ("\u{1}#", "#\u{1}") };

pub(super) fn syntax() -> Option<SyntaxConfig> {
    let Delimiters { expression, block, comment } = DELIMITERS;
    let mut syntax = SyntaxConfig::builder();
    syntax.variable_delimiters(expression.0, expression.1).block_delimiters(block.0, block.1);
    syntax.comment_delimiters(comment.0, comment.1).keep_trailing_newline(true).build().ok()
}

fn marks(kind: Kind) -> (&'static str, &'static str) {
    match kind {
        Kind::Expression => DELIMITERS.expression,
        Kind::Block => DELIMITERS.block,
        Kind::Comment => DELIMITERS.comment,
    }
}

/// Whether a string is a Jinja2 template, not a fixed value: it contains an expression, a block or a comment.
///
/// `{#` after a `$` is the length of a shell variable, and a `{#` that is never closed is text.
pub fn is_template(text: &str) -> bool {
    ["{{", "{%", "{#"].iter().any(|mark| text.contains(mark)) && next_tag(text, 0, text.rfind("#}")).is_some()
}

pub(super) fn tags(text: &str) -> Vec<Tag> {
    let mut found = Vec::new();
    let mut from = 0;
    // A delimiter that does not occur after one tag does not occur after the next one either. It is not searched for again,
    // which would take quadratic time.
    let last_comment = text.rfind("#}");
    let mut raw_ends = true;
    while let Some(tag) = next_tag(text, from, last_comment) {
        from = tag.end;
        found.push(tag);
        if raw_ends && tag.kind == Kind::Block && first_word(tag.code(text)) == "raw" {
            let end = raw_end(&text[from..]);
            raw_ends = end.is_some();
            if let Some((start, end)) = end {
                found.push(Tag { kind: Kind::Block, start: from + start, end: from + end, is_closed: true });
                from += end;
            }
        }
    }
    found
}

/// `last_comment` is the offset of the last `#}`.
fn next_tag(text: &str, mut from: usize, last_comment: Option<usize>) -> Option<Tag> {
    while let Some(start) = text[from..].find('{').map(|at| from + at) {
        let rest = &text[start + 1..];
        let found = match rest.as_bytes().first() {
            Some(b'{') => Some((Kind::Expression, code(&rest[1..], "}}"))),
            Some(b'%') if is_statement(&rest[1..]) => Some((Kind::Block, code(&rest[1..], "%}"))),
            Some(b'#') if !text[..start].ends_with('$') && last_comment >= Some(start + 2) => {
                rest[1..].find("#}").map(|end| (Kind::Comment, Some(&rest[1..=end])))
            }
            _ => None,
        };
        if let Some((kind, code)) = found {
            let end = code.map_or(text.len(), |code| start + code.len() + 4);
            return Some(Tag { kind, start, end, is_closed: code.is_some() });
        }
        from = start + 1;
    }
    None
}

fn is_statement(code: &str) -> bool {
    let code = code.strip_prefix(['-', '+']).unwrap_or(code);
    let word = code.split(|c: char| !c.is_ascii_alphanumeric()).next().unwrap_or_default();
    code.starts_with(char::is_whitespace) || STATEMENTS.contains(&word)
}

/// White space that moves from the text into a tag.
#[derive(Debug, Clone, Copy, Default)]
struct Moved {
    before: usize,
    behind: usize,
}

/// Rewrites a template for the engine.
pub(super) fn source(text: &str) -> Source {
    let tags = tags(text);
    let moved = moved(text, &tags);
    let mut out = Source { text: String::with_capacity(text.len() + 16), added: Vec::new() };
    let mut from = 0;
    let with_calls = tags.iter().map(|tag| tag.code(text)).filter(|code| code.contains('('));
    let changed: BTreeSet<&str> = with_calls.flat_map(|code| idioms::changed_names(&Token::all(code))).collect();
    for (tag, Moved { before, behind }) in tags.iter().zip(moved) {
        out.text.push_str(&text[from..tag.start - before]);
        let (open, close) = marks(tag.kind);
        out.text.push_str(open);
        let code = tag.code(text);
        // The white space control sign stays next to its delimiter.
        let sign = usize::from(before > 0 && code.starts_with('-'));
        out.text.push_str(&code[..sign]);
        out.text.push_str(&text[tag.start - before..tag.start]);
        let code = &code[sign..];
        let is_calculated = tag.kind != Kind::Comment && !depth::is_too_deep(code);
        let tokens = if is_calculated { Token::all(code) } else { Vec::new() };
        let mut additions =
            [numbers::additions(&tokens), idioms::additions(&tokens, &changed), comparisons::additions(&tokens)]
                .concat();
        additions.sort_by_key(|addition| addition.at);
        let mut done = 0;
        for Addition { at, text, replaced } in additions {
            out.text.push_str(&code[done..at.max(done)]);
            out.added.push((out.text.len(), text.len() - replaced));
            out.text.push_str(text);
            done = done.max(at + replaced);
        }
        out.text.push_str(&code[done..]);
        out.text.push_str(&text[tag.end..tag.end + behind]);
        if tag.is_closed {
            out.text.push_str(close);
        }
        from = tag.end + behind;
    }
    out.text.push_str(&text[from..]);
    out
}

/// For each tag, the white space that is removed with it: that of lines with nothing but blocks and comments.
fn moved(text: &str, tags: &[Tag]) -> Vec<Moved> {
    let blank = |part: &str| part.bytes().all(|byte| matches!(byte, b' ' | b'\t'));
    let mut moved = vec![Moved::default(); tags.len()];
    let mut first = 0;
    while first < tags.len() {
        let joined = |pair: &&[Tag]| pair[1].kind != Kind::Expression && blank(&text[pair[0].end..pair[1].start]);
        let last = first + tags[first..].windows(2).take_while(joined).count();
        let head = &text[..tags[first].start];
        let indent = head.len() - head.trim_end_matches([' ', '\t']).len();
        let tail = &text[tags[last].end..];
        let gap = tail.len() - tail.trim_start_matches([' ', '\t']).len();
        let line_break = ["\n", "\r\n"].iter().find(|end| tail[gap..].starts_with(**end)).map(|end| end.len());
        let begins = head.len() == indent || head[..head.len() - indent].ends_with('\n');
        let ends = line_break.is_some() || tail.len() == gap;
        if begins && ends && tags[first].kind != Kind::Expression {
            for index in first..=last {
                let start = if index == first { tags[index].start - indent } else { tags[index - 1].end };
                // `{%+` keeps the white space.
                if !tags[index].code(text).starts_with('+') {
                    moved[index].before = tags[index].start - start;
                }
            }
            // `-%}` removes the white space by itself, and `+%}` keeps it.
            if !tags[last].code(text).ends_with(['-', '+']) {
                moved[last].behind = gap + line_break.unwrap_or_default();
            }
        }
        first = last + 1;
    }
    moved
}
