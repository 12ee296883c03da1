//! Turns the parser's errors into diagnostics with clear messages and hints.

use granit_parser::{ErrorKind, ScanError};

use crate::lookalike::{self, Lookalike};
use crate::{Diagnostic, SourceId, Span, codes};

pub(super) fn diagnostic(error: &ScanError, text: &str, source: SourceId) -> Diagnostic {
    let at = boundary(text, error.marker().byte_offset().unwrap_or(0));
    if is_tab(error.kind()) {
        let tab = first_tab(text, at);
        let found = Diagnostic::error(
            codes::YAML_TAB,
            "tab used for indentation",
            "replace the tab with spaces; most editors can show tabs",
        );
        return found.at(Span { source, start: tab, end: tab + 1 }, "tab");
    }
    if let Some(odd) = odd_letter(text, at) {
        let message = format!("{} is used instead of {}", odd.described(), odd.meant);
        let span = Span { source, start: odd.at, end: odd.at + odd.letter.len_utf8() };
        return Diagnostic::error(codes::YAML_SYNTAX, message, odd.hint()).at(span, odd.name);
    }
    let (start, end) = extent(text, at);
    let span = Span { source, start, end };
    if let Some((message, hint)) = foreign(line_at(text, at).1) {
        return Diagnostic::error(codes::YAML_SYNTAX, message, hint).at(span, "here");
    }
    if matches!(error.kind(), ErrorKind::UnexpectedCharacter { character: '%' }) && text[..at].ends_with('{') {
        let found = Diagnostic::error(
            codes::YAML_UNQUOTED_TEMPLATE,
            "a value that begins with a template must be quoted",
            "quote the whole value, or write it as a block after `|`",
        );
        return found.at(Span { start: at - 1, ..span }, "YAML reads this as a mapping");
    }
    if matches!(error.kind(), ErrorKind::RecursionLimitExceeded) {
        let found = Diagnostic::error(
            codes::YAML_TOO_LARGE,
            "values are nested too deeply",
            "flatten the document to at most 64 levels",
        );
        return found.at(span, "too deep");
    }
    if matches!(error.kind(), ErrorKind::MappingValueNotAllowed)
        && let Some((start, end)) = without_colon(text, start)
    {
        let (message, hint) = words(&ErrorKind::SimpleKeyExpected);
        return Diagnostic::error(codes::YAML_SYNTAX, message, hint).at(Span { source, start, end }, "here");
    }
    let (message, hint) = words(error.kind());
    let message = if message.is_empty() { error.kind().to_string() } else { message.to_owned() };
    let found = Diagnostic::error(codes::YAML_SYNTAX, message, hint).at(span, "here");
    match opening(error.kind(), &text[..start]) {
        Some(open) => found.related(Span { source, start: open, end: open + 1 }, "opened here"),
        None => found,
    }
}

/// The offset of the line that contains a position, and the line.
fn line_at(text: &str, at: usize) -> (usize, &str) {
    let start = text[..at].rfind('\n').map_or(0, |newline| newline + 1);
    (start, text[start..].lines().next().unwrap_or_default())
}

/// A lookalike of a space, a colon or a dash in the structure of the line where the parser failed, or of the line
/// before.
fn odd_letter(text: &str, at: usize) -> Option<Lookalike> {
    let (start, _) = line_at(text, at);
    let before = line_at(text, start.saturating_sub(1)).0;
    [before, start].into_iter().find_map(|start| {
        let line = line_at(text, start).1;
        let odd = lookalike::find(line)?;
        let (front, behind) = (line[..odd.at].trim_start(), &line[odd.at + odd.letter.len_utf8()..]);
        let is_structure =
            front.is_empty() || front.ends_with([':', '-']) || behind.starts_with(':') || odd.meant == "`:`";
        is_structure.then_some(Lookalike { at: start + odd.at, ..odd })
    })
}

/// Message and hint for lines that belong to other formats.
fn foreign(line: &str) -> Option<(&'static str, &'static str)> {
    let line = line.trim_start();
    if line.starts_with("```") || line.starts_with("~~~") {
        let hint = "delete these lines; they were probably copied from a web page or a chat";
        return Some(("this line marks code in Markdown and is not YAML", hint));
    }
    line.starts_with("%{").then_some((
        "`%{ … }` is a directive of Terraform's templates and is not YAML",
        "render the file with Terraform first (`templatefile`), and use the result",
    ))
}

/// The previous line, if it is not a key with a value: `cluster:demo` and `cluster = demo` are strings that continue on the
/// next line, so the parser only fails at the `:` there.
fn without_colon(text: &str, at: usize) -> Option<(usize, usize)> {
    let line = text[..at].rfind('\n')?;
    let before = text[..line].trim_end();
    let start = before.rfind('\n').map_or(0, |newline| newline + 1);
    let start = start + before[start..].len() - before[start..].trim_start().len();
    let is_key = before[start..].contains(": ") || before.ends_with(':') || before[start..].starts_with(['-', '#']);
    (!is_key && !before.is_empty()).then_some((start, before.len()))
}

/// The position of the unclosed quote or bracket, if it can be determined.
fn opening(kind: &ErrorKind, before: &str) -> Option<usize> {
    match kind {
        ErrorKind::UnclosedQuotedScalar | ErrorKind::InvalidQuotedScalarIndent => before.rfind(['"', '\'']),
        ErrorKind::InvalidColonPlacement
        | ErrorKind::UnclosedFlowCollection { .. }
        | ErrorKind::ExpectedFlowMappingSeparator
        | ErrorKind::ExpectedFlowSequenceSeparator
        | ErrorKind::InvalidFlowScalarIndent => {
            let mut open = Vec::new();
            for (at, c) in before.char_indices() {
                match c {
                    '[' | '{' => open.push(at),
                    ']' | '}' => drop(open.pop()),
                    _ => {}
                }
            }
            open.pop()
        }
        _ => None,
    }
}

fn is_tab(kind: &ErrorKind) -> bool {
    matches!(
        kind,
        ErrorKind::TabNotAllowed
            | ErrorKind::TabInBlockIndentation
            | ErrorKind::TabAtBlockScalarStart
            | ErrorKind::TabInIndentation
            | ErrorKind::TabInPlainScalar
    )
}

/// The tab where the parser failed: the next one used for indentation, since the parser reports where the value began.
fn first_tab(text: &str, at: usize) -> usize {
    let line_start = text[..at].rfind('\n').map_or(0, |newline| newline + 1);
    let mut start = line_start;
    for line in text[line_start..].split_inclusive('\n') {
        let indent = line.len() - line.trim_start_matches([' ', '\t']).len();
        if let Some(tab) = line[..indent].find('\t') {
            return start + tab;
        }
        start += line.len();
    }
    text[at..].find('\t').map_or(at.min(text.len().saturating_sub(1)), |tab| at + tab)
}

fn boundary(text: &str, at: usize) -> usize {
    let mut at = at.min(text.len());
    while !text.is_char_boundary(at) {
        at -= 1;
    }
    at
}

/// What to underline: from the position to the end of its word, or the last word before it if nothing follows.
fn extent(text: &str, at: usize) -> (usize, usize) {
    let rest = &text[at..];
    let blank = rest.chars().next().is_none_or(char::is_whitespace);
    let start = if blank {
        let before = text[..at].trim_end();
        before.char_indices().next_back().map_or(0, |(index, _)| index)
    } else {
        at
    };
    let word = text[start..].find(char::is_whitespace).map_or(text.len(), |end| start + end);
    (start, word)
}

/// Message and hint; an empty message means that the parser's own is used.
fn words(kind: &ErrorKind) -> (&'static str, &'static str) {
    const UNCLOSED: &str = "look for a `[` or `{` before this place that is not closed";
    match kind {
        ErrorKind::MappingValueNotAllowed => {
            ("unexpected `:`", "quote a value that contains `: `, or indent the key like the others")
        }
        ErrorKind::ExpectedBlockMappingKey | ErrorKind::InvalidIndentation => {
            ("inconsistent indentation", "indent keys of one mapping by the same number of spaces")
        }
        ErrorKind::SimpleKeyExpected => ("a key without a `:`", "write `key: value`, with a space after the colon"),
        ErrorKind::InvalidSimpleKey => (
            "a key without a `:`, or one that spans several lines",
            "write `key: value` on one line, with a space after the colon",
        ),
        ErrorKind::InvalidColonPlacement => ("unexpected `:` inside brackets", UNCLOSED),
        ErrorKind::ExpectedFlowMappingSeparator
        | ErrorKind::ExpectedFlowSequenceSeparator
        | ErrorKind::UnexpectedEofFlowMapping
        | ErrorKind::UnexpectedEofFlowSequence
        | ErrorKind::UnexpectedEofImplicitFlowMapping
        | ErrorKind::UnclosedFlowCollection { .. }
        | ErrorKind::InvalidFlowScalarIndent => {
            ("a list or mapping in brackets is not closed, or lacks a comma", UNCLOSED)
        }
        ErrorKind::MisplacedFlowCollectionEnd | ErrorKind::MismatchedFlowCollectionEnd { .. } => {
            ("a closing bracket has no opening one", "remove the bracket, or add the opening one")
        }
        ErrorKind::UnclosedQuotedScalar
        | ErrorKind::InvalidQuotedScalarIndent
        | ErrorKind::DocumentIndicatorInQuotedScalar => {
            ("a quoted string is not closed", "close the quote; double a single quote inside single quotes")
        }
        ErrorKind::InvalidTrailingSingleQuotedScalar | ErrorKind::InvalidTrailingDoubleQuotedScalar => {
            ("unexpected text after a closing quote", "quote the whole value; use the other kind of quotes inside it")
        }
        ErrorKind::UnknownQuotedScalarEscape | ErrorKind::InvalidQuotedScalarHexEscape => {
            ("unknown escape sequence", "write `\\\\` for a backslash, or use single quotes, which have no escapes")
        }
        ErrorKind::UnexpectedCharacter { .. } => ("a value cannot begin with this character", "quote the value"),
        ErrorKind::ExpectedBlockSequenceEntry => {
            ("a list item is expected here", "begin each item with `- `, and indent its contents further than the `-`")
        }
        ErrorKind::BlockSequenceEntryNotAllowed => {
            ("unexpected list item", "begin the list on a new line below its key, each item with `- `")
        }
        ErrorKind::InvalidBlockScalarIndent | ErrorKind::InvalidBlockScalarHeader => (
            "inconsistent indentation in a block of text",
            "indent every line of the text below `|` at least like its first",
        ),
        ErrorKind::CommentInterceptedScalar => {
            ("a comment interrupts a multi-line string", "quote the string, or move the comment")
        }
        _ => ("", "check the indentation and the quotes at this place"),
    }
}
