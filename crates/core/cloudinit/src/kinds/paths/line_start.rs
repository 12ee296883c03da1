//! Finds the text with which all matches of a regular expression begin, so that a rule need not try it on each line.

/// The usual beginnings of expressions that match no letters or digits.
const SKIPPED: [&str; 6] = [r"[#\s]", "[#;]", "[# ]", "[ \\t]", r"\s", "(#)"];

/// What follows the characters before the first letter or digit of each matching line. `None` if that is unclear.
pub(super) fn first_word(pattern: &str) -> Option<String> {
    let mut rest = pattern.strip_prefix('^').filter(|rest| !rest.contains('|') && !rest.starts_with(['?', '*']))?;
    while let Some(after) = SKIPPED
        .iter()
        .find_map(|part| rest.strip_prefix(part))
        .or_else(|| rest.strip_prefix(['#', ';', ' ', '/', '?', '*', '+']))
    {
        rest = after;
    }

    let mut word = String::new();
    let mut letters = rest.chars();
    while let Some(letter) = letters.next() {
        match letter {
            '\\' if letters.next() == Some('.') => word.push('.'),
            // The character before it may be missing.
            '?' | '*' | '{' => {
                word.pop();
                break;
            }
            _ if letter.is_ascii_alphanumeric() || "_-/=: ".contains(letter) => word.push(letter),
            _ => break,
        }
    }
    word.starts_with(|letter: char| letter.is_ascii_alphanumeric()).then_some(word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_certain_beginning_counts() {
        for (pattern, word) in [
            (r"^#?\s*Port\s", Some("Port")),
            (r"^net\.ipv4\.ip_forward *=", Some("net.ipv4.ip_forward")),
            ("^colou?r", Some("colo")),
            ("^/dev/sda1 ", Some("dev/sda1 ")),
            ("^a{0,2}b", None),
            ("^one|two", None),
            ("^?key", None),
            ("^.key", None),
            (r"^\Skey", None),
            ("key", None),
        ] {
            assert_eq!(first_word(pattern).as_deref(), word, "{pattern}");
        }
    }
}
