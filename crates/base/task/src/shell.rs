//! Finds the script of a shell in a command, and quotes an item for its place in that script.

use muster_types::shell::{Dialect, quote, split};

const SHELLS: [&str; 7] = ["sh", "ash", "bash", "dash", "ksh", "mksh", "zsh"];

/// What a script has opened, and has not closed yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Open {
    SingleQuote,
    DoubleQuote,
    /// A subshell or a substitution of commands.
    Commands,
    Arithmetic,
}

/// Which shell is meant to read an item as text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reader {
    /// The shell of the script.
    Own,
    /// A shell that gets the surrounding quoted word as its script.
    Inner,
}

/// The place at which the beginning of a script ends.
struct Position {
    /// The innermost comes last.
    open: Vec<Open>,
    /// The words of the current command, without their quotes. The last word is unfinished.
    words: Vec<String>,
}

impl Position {
    fn is_in_quotes(&self) -> bool {
        matches!(self.open.last(), Some(Open::SingleQuote | Open::DoubleQuote))
    }

    fn is_in_inner_script(&self) -> bool {
        script_position(&self.words).is_some_and(|at| at + 1 == self.words.len())
    }
}

/// The position of the script, also after a wrapper as in `timeout 5 bash -euo pipefail -c SCRIPT`.
pub(crate) fn script_position(command: &[String]) -> Option<usize> {
    let is_shell = |word: &str| word.rsplit('/').next().is_some_and(|name| SHELLS.contains(&name));
    (0..command.len()).filter(|at| is_shell(&command[*at])).find_map(|at| script_after_options(command, at + 1))
}

fn script_after_options(command: &[String], mut at: usize) -> Option<usize> {
    let mut has_script = false;
    while command.get(at)?.starts_with(['-', '+']) {
        let option = command[at].as_str();
        let is_short = !option.starts_with("--");
        has_script |= is_short && option.contains('c');
        let has_value =
            if is_short { option.contains(['o', 'O']) } else { ["--rcfile", "--init-file"].contains(&option) };
        at += 1 + usize::from(has_value);
    }
    has_script.then_some(at)
}

/// Spells `text` so that its reader takes it as text after `before`. `None` where no quoting is certain to work: in a comment, a
/// here-document, arithmetic, backticks, `${…}` or the script of another shell than the reader.
pub(crate) fn quote_after(before: &str, text: &str, reader: Reader) -> Option<String> {
    let is_plain = |letter: char| letter.is_alphanumeric() || "_./:@%+=,-".contains(letter);
    if !text.is_empty() && text.chars().all(is_plain) {
        return Some(text.to_owned());
    }
    let position = position_after(before)?;
    let quoted = match (reader, position.is_in_inner_script()) {
        (Reader::Own, true) => return None,
        (Reader::Inner, is_nested) if is_nested || position.is_in_quotes() => {
            let inner = position_after(position.words.last()?)?;
            if inner.is_in_quotes() || inner.is_in_inner_script() {
                return None;
            }
            quote(&quote(text))
        }
        _ => quote(text),
    };
    Some(match position.open.last() {
        Some(Open::SingleQuote) => format!("'{quoted}'"),
        Some(Open::DoubleQuote) => format!("\"{quoted}\""),
        Some(Open::Commands | Open::Arithmetic) | None => quoted,
    })
}

/// `None` if the script ends within something else than quotes and commands, or is not understood.
fn position_after(script: &str) -> Option<Position> {
    let mut open = Vec::new();
    // The rest of the script from the beginning of each unfinished command.
    let mut commands = vec![script];
    let mut has_here_document = false;
    let mut begins_word = true;
    let mut rest = script;
    while let Some(letter) = rest.chars().next() {
        rest = &rest[letter.len_utf8()..];
        match (open.last(), letter) {
            (Some(Open::SingleQuote), '\'')
            | (Some(Open::DoubleQuote), '"')
            | (Some(Open::Commands | Open::Arithmetic), ')') => drop(open.pop()),
            (Some(Open::SingleQuote), _) => {}
            (_, '\\') => {
                rest = &rest[rest.chars().next()?.len_utf8()..];
                begins_word = false;
                continue;
            }
            (_, '`') => rest = rest.split_once('`')?.1,
            (_, '$') if rest.is_empty() => return None,
            (_, '$') if rest.starts_with('{') => rest = rest.split_once('}')?.1,
            (_, '$') if rest.starts_with('(') => {
                rest = &rest[1..];
                open.push(if rest.starts_with('(') { Open::Arithmetic } else { Open::Commands });
            }
            (Some(Open::DoubleQuote), _) => {}
            (_, '$') if rest.starts_with('\'') => {
                rest = rest[1..].split_once('\'').filter(|(inside, _)| !inside.ends_with('\\'))?.1;
            }
            (_, '\'') => open.push(Open::SingleQuote),
            (_, '"') => open.push(Open::DoubleQuote),
            (inner, '(') if rest.starts_with('(') || inner == Some(&Open::Arithmetic) => open.push(Open::Arithmetic),
            (_, '(') => open.push(Open::Commands),
            (Some(Open::Arithmetic), _) => {}
            (_, '#') if begins_word => rest = &rest[rest.find('\n')?..],
            (_, '<') if rest.starts_with("<<") => rest = &rest[2..],
            (_, '<') if rest.starts_with('<') => has_here_document = true,
            (_, '\n') if has_here_document => return None,
            // The patterns of `case` end with parentheses that close nothing.
            (Some(Open::Commands), 'c') if begins_word && rest.starts_with("ase ") => return None,
            _ => {}
        }
        begins_word = letter.is_whitespace() || ";&|(".contains(letter);
        let depth = open.iter().filter(|open| **open == Open::Commands).count();
        commands.resize(depth + 1, rest);
        if matches!(open.last(), None | Some(Open::Commands)) && ";&|\n".contains(letter) {
            commands[depth] = rest;
        }
    }
    if open.contains(&Open::Arithmetic) {
        return None;
    }
    Some(Position { open, words: words_of(commands.last()?)? })
}

/// The last word is empty if the command ends between two words.
fn words_of(unfinished: &str) -> Option<Vec<String>> {
    let mut words = split(&format!("{}x", unfinished.replace("\\\n", "")), Dialect::Lenient)?;
    words.last_mut()?.pop();
    Some(words)
}
