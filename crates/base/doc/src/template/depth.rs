//! Measures how deeply a template is nested before the engine parses it, so that no template overflows the stack.
//!
//! The engine limits only nested brackets and blocks. It also recurses once for each operator, filter, attribute and `elif`
//! of a chain. The measure is an upper bound: it counts all operators between two commas, whatever their precedence.

use std::thread;

use minijinja::{Environment, Error, ErrorKind, Template};

use super::code::tokens;
use super::fault::error_with_hint;

/// The longest chain of operators, or of `elif`.
pub const LEVELS_MAX: usize = 10_000;
/// So many levels fit on the stack of any thread. It is also the longest chain of filters, attributes and calls.
pub const SHALLOW_LEVELS_MAX: usize = 500;
/// For deeper templates. Only the part that is used takes memory.
const STACK_BYTES: usize = 128 << 20;

pub(super) const HINT: &str =
    "put the values into a list or a mapping, and use a loop, a lookup, or a filter such as `join` or `sum`";

/// The opening and the closing delimiter of each kind of tag. All opening ones begin with the same character.
#[derive(Debug, Clone, Copy)]
pub(super) struct Delimiters {
    pub(super) expression: (&'static str, &'static str),
    pub(super) block: (&'static str, &'static str),
    pub(super) comment: (&'static str, &'static str),
}

const USUAL: Delimiters = Delimiters { expression: ("{{", "}}"), block: ("{%", "%}"), comment: ("{#", "#}") };

#[derive(Debug, thiserror::Error)]
#[error("the template is nested too deeply: it has a chain of more than {limit} {what}")]
pub(super) struct TooDeep {
    /// The offset at which the limit is passed.
    pub(super) at: usize,
    limit: usize,
    what: &'static str,
}

/// The code of a tag, or that between two brackets.
#[derive(Default)]
struct Bracket {
    /// The levels around it.
    outer: usize,
    /// Since the last comma.
    operators: usize,
    /// The levels of the deepest brackets since the last comma.
    inner: usize,
    /// The levels of the deepest item before that comma.
    earlier: usize,
    /// The filters, attributes and calls in a row. Their results may be lazy, and are then nested while they are rendered.
    suffixes: usize,
}

/// Parses a template with the usual delimiters. One that is nested too deeply is a syntax error.
pub fn parse<'e, 's>(environment: &'e Environment<'s>, source: &'s str) -> Result<Template<'e, 's>, Error> {
    parsing(source, USUAL, || environment.template_from_named_str("template", source))
}

/// Checks a file for the loader of an environment. The engine parses it in the middle of a rendering, on the same stack.
pub fn included(name: &str, source: String) -> Result<String, Error> {
    match levels(&source, USUAL, SHALLOW_LEVELS_MAX) {
        Ok(_) => Ok(source),
        Err(too_deep) => {
            let line = too_deep.line(&source);
            Err(error_with_hint(format!("in line {line} of the included file `{name}`, {too_deep}"), HINT))
        }
    }
}

/// Runs a function that parses `source`, on a stack that is large enough.
pub(super) fn parsing<T: Send>(
    source: &str,
    delimiters: Delimiters,
    parse: impl FnOnce() -> Result<T, Error> + Send,
) -> Result<T, Error> {
    if source.len() <= SHALLOW_LEVELS_MAX || check(source, delimiters)? <= SHALLOW_LEVELS_MAX {
        return parse();
    }
    thread::scope(|scope| {
        let parser = thread::Builder::new().stack_size(STACK_BYTES).spawn_scoped(scope, parse);
        let parser = parser.map_err(|error| {
            error_with_hint(format!("there is no memory for a template that is nested so deeply: {error}"), HINT)
        })?;
        parser.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    })
}

/// Returns the levels of a template that is within the limits.
pub(super) fn check(source: &str, delimiters: Delimiters) -> Result<usize, Error> {
    levels(source, delimiters, LEVELS_MAX).map_err(|too_deep| {
        let detail = format!("in line {}, {too_deep}", too_deep.line(source));
        Error::new(ErrorKind::SyntaxError, detail).with_source(too_deep)
    })
}

/// Whether the code of one tag is enough to have its template refused.
pub(super) fn is_too_deep(code: &str) -> bool {
    code.len() > SHALLOW_LEVELS_MAX && tag_levels(code, 0, USUAL.expression.1, 0, LEVELS_MAX).is_err()
}

fn levels(source: &str, delimiters: Delimiters, limit: usize) -> Result<usize, TooDeep> {
    let Delimiters { expression, block, comment } = delimiters;
    // For each open `if`, the number of `elif` that were open before it.
    let mut conditions: Vec<usize> = Vec::new();
    let mut branches = 0;
    let mut deepest = 0;
    let mut at = 0;
    while let Some(found) = source[at..].find(&expression.0[..1]) {
        at += found;
        let rest = &source[at..];
        if let Some(text) = rest.strip_prefix(comment.0) {
            let Some(length) = text.find(comment.1) else { break };
            at += comment.0.len() + length + comment.1.len();
        } else if let Some(text) = after_block(rest, "raw", block) {
            let end = text.match_indices(block.0).find_map(|(start, _)| after_block(&text[start..], "endraw", block));
            let Some(after) = end else { break };
            at = source.len() - after.len();
        } else if let Some((open, close)) = [expression, block].into_iter().find(|(open, _)| rest.starts_with(open)) {
            at += open.len();
            let statement = if open == block.0 { statement(&source[at..]) } else { "" };
            match statement {
                "if" => conditions.push(branches),
                "elif" => branches += 1,
                "endif" => branches = conditions.pop().unwrap_or(branches),
                _ => {}
            }
            let (own, end) = tag_levels(source, at, close, branches, limit)?;
            deepest = deepest.max(own);
            at = end;
        } else {
            at += 1;
        }
    }
    Ok(deepest)
}

/// The keyword of a block, which may be followed by a bracket or the delimiter without a space.
fn statement(code: &str) -> &str {
    let is_word = |token: &&str| !token.trim().is_empty() && !matches!(*token, "-" | "+");
    tokens(code).find(is_word).unwrap_or_default()
}

/// The text after a block that has only this word. `None` if the text does not begin with such a block.
fn after_block<'t>(text: &'t str, word: &str, (open, close): (&str, &str)) -> Option<&'t str> {
    let unsigned = |text: &'t str| text.strip_prefix(['-', '+']).unwrap_or(text);
    let rest = unsigned(text.strip_prefix(open)?).trim_ascii_start().strip_prefix(word)?;
    unsigned(rest.trim_ascii_start()).strip_prefix(close)
}

/// The levels of the tag whose code begins at `at`, including the `outer` ones, and the offset after the tag.
fn tag_levels(source: &str, mut at: usize, close: &str, outer: usize, limit: usize) -> Result<(usize, usize), TooDeep> {
    let mut enclosing: Vec<Bracket> = Vec::new();
    let mut current = Bracket { outer, ..Bracket::default() };
    let mut deepest = outer;
    for token in tokens(&source[at..]) {
        if enclosing.is_empty() && source[at..].starts_with(close) {
            return Ok((deepest, at + close.len()));
        }
        match token {
            "(" | "[" | "{" => {
                current.operators += 1;
                current.suffixes += 1;
                let inside = Bracket { outer: current.outer + current.operators, ..Bracket::default() };
                enclosing.push(std::mem::replace(&mut current, inside));
            }
            ")" | "]" | "}" => {
                let own = current.levels();
                if let Some(around) = enclosing.pop() {
                    current = Bracket { inner: around.inner.max(own), ..around };
                }
            }
            "," => current = Bracket { outer: current.outer, earlier: current.levels(), ..Bracket::default() },
            "." | "|" => {
                current.operators += 1;
                current.suffixes += 1;
            }
            _ if is_operator(token) => {
                current.operators += 1;
                current.suffixes = 0;
            }
            _ => {}
        }

        deepest = deepest.max(current.outer + current.levels());
        if deepest > limit {
            return Err(TooDeep { at, limit, what: "operators or `elif`" });
        }
        if current.suffixes > SHALLOW_LEVELS_MAX {
            return Err(TooDeep { at, limit: SHALLOW_LEVELS_MAX, what: "filters, attributes or calls" });
        }
        at += token.len();
    }
    Ok((deepest, at))
}

/// The engine reads `1or` as a number and a keyword.
fn is_operator(token: &str) -> bool {
    let word = token.trim_start_matches(|c: char| c.is_ascii_digit());
    matches!(token, "+" | "-" | "*" | "/" | "%" | "~" | "=" | "<" | ">")
        || matches!(word, "and" | "or" | "not" | "if" | "is" | "in")
        || word.len() < token.len() && !word.is_empty()
}

impl TooDeep {
    fn line(&self, source: &str) -> usize {
        source[..self.at].split('\n').count()
    }
}

impl Bracket {
    fn levels(&self) -> usize {
        self.earlier.max(self.operators + self.inner)
    }
}
