//! Reads the keys that commands and the entries of `muster.steps` have in common.

use std::time::Duration;

use muster_doc::lookalike::{self, Lookalike};
use muster_doc::{Node, Tree, codes, scalar};
use muster_types::shell::quote;

use crate::fields::{Fields, present};

pub(crate) fn undo(fields: &mut Fields, item: &Tree) -> Option<String> {
    shell(fields, "undo", present(item, "undo")?)
}

/// The time limit of a command.
pub(crate) fn timeout(fields: &mut Fields, item: &Tree) -> Option<Duration> {
    let tree = present(item, "timeout")?;
    let text = fields.text(tree, "`timeout`")?;
    let timeout = scalar::duration(&text).filter(|timeout| !timeout.is_zero());
    if timeout.is_none() {
        let message = format!("`{text}` is not a valid timeout");
        fields.error(codes::READ_DURATION, tree.span, message, "write a number with a unit, such as 90s, 30m or 2h");
    }
    timeout
}

/// Shell text; words of a list are quoted individually.
pub(crate) fn shell(fields: &mut Fields, what: &str, tree: &Tree) -> Option<String> {
    match &tree.node {
        Node::Scalar(scalar) => {
            if let Some(odd) = unquoted_lookalike(&scalar.text) {
                let message = format!("`{what}` contains {}, which a shell treats as part of a word", odd.described());
                fields.warning(codes::CLOUD_VALUE, tree.span, message, &odd.hint());
            }
            Some(scalar.text.clone())
        }
        Node::Seq(words) => {
            let words: Option<Vec<String>> =
                words.iter().map(|word| fields.text(word, &format!("a word of `{what}`"))).collect();
            words.map(|words| words.iter().map(|word| quote(word)).collect::<Vec<_>>().join(" "))
        }
        Node::Null | Node::Map(_) => {
            fields.not_text(tree, &format!("`{what}`"), "a string or a list of words");
            None
        }
    }
}

/// Finds a character that was probably copied from a web page, such as a non-breaking space, where it changes what a
/// command does: outside quotes, comments and here-documents.
fn unquoted_lookalike(text: &str) -> Option<Lookalike> {
    if text.is_ascii() {
        return None;
    }
    let (mut quote, mut is_comment, mut before) = (None, false, ' ');
    for (at, letter) in text.char_indices() {
        match (quote, letter) {
            _ if is_comment => is_comment = letter != '\n',
            _ if before == '\\' && quote != Some('\'') => {
                before = ' ';
                continue;
            }
            (Some(open), _) if letter == open => quote = None,
            (Some(_), _) => {}
            (None, '\'' | '"') => quote = Some(letter),
            (None, '#') if before.is_whitespace() => is_comment = true,
            (None, '<') if before == '<' => return None,
            (None, _) => {
                if let Some(odd) = lookalike::find(letter.encode_utf8(&mut [0; 4])) {
                    return Some(Lookalike { at, ..odd });
                }
            }
        }
        before = letter;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_of_web_pages_are_found_where_a_shell_trips_over_them() {
        for (text, at) in [
            ("echo\u{a0}hi", Some(4)),
            ("ls \u{2013}l", Some(3)),
            ("echo 'it is' \u{201c}so\u{201d}", Some(13)),
            ("echo \"a\\\"\u{a0}b\"", None),
            ("echo '5\u{a0}km' # \u{2013}", None),
            ("# \u{2013}\nls\u{a0}/", Some(8)),
            ("cat > /etc/motd <<END\nopen 8\u{2013}17\nEND\n", None),
            ("echo f\u{fc}r", None),
        ] {
            assert_eq!(unquoted_lookalike(text).map(|odd| odd.at), at, "{text}");
        }
    }
}
