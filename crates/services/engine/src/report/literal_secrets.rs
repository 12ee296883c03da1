//! Recognises passwords that are written into files, and that Muster does not know, by their names and forms. Pure.

use std::sync::LazyLock;

use regex::{Captures, Regex};

/// Replaces a value.
pub const MARK: &str = crate::compile::redact::MARK;
/// Parts of the names of secret settings.
const WORDS: &str = r"passw|passphrase|secret|token|credential|bearer|(?:api|access|private)[_-]?key|[_-]key\b|(?:\b|_)(?:pass|pwd|psk)\b";
/// The values of settings such as `PasswordAuthentication`, which reviewers need to see.
const SWITCHES: [&str; 7] = ["yes", "no", "true", "false", "on", "off", "none"];

static NAME: LazyLock<Regex> = LazyLock::new(|| regex(&format!("(?i){WORDS}")));
/// Each expression matches a secret, after the text of its first group.
static VALUES: LazyLock<[Regex; 6]> = LazyLock::new(|| {
    [
        regex(&format!(r#"(?i)((?:{WORDS})[\w-]*["']?[ \t=:,>]+)[^\s=:].*"#)),
        regex(r"((?:mysql|mariadb).*?\s-p)\S+"),
        regex(r"(\s(?:-u|--user)[ =]?[^\s:]+:)\S+"),
        regex(r"(://[^/\s:@]*:)[^/\s]+@"),
        regex(r"()\$\w{1,8}\$[\w./$=,+]{16,}"),
        regex(r"()[^\s].*\|\s*chpasswd"),
    ]
});

/// Whether a text contains a word such as `password` or `token`.
pub fn names_secret(text: &str) -> bool {
    NAME.is_match(text)
}

pub fn has_private_key(text: &str) -> bool {
    text.contains("PRIVATE KEY")
}

/// Replaces what looks like a secret.
pub fn mask(text: &str) -> String {
    VALUES.iter().fold(text.to_owned(), |text, value| {
        value.replace_all(&text, |found: &Captures<'_>| replacement(&text, found)).into_owned()
    })
}

fn replacement(text: &str, found: &Captures<'_>) -> String {
    let (name, value) = found[0].split_at(found[1].len());
    let before = &text[..found.get(0).map_or(0, |whole| whole.start())];
    let is_tag_of_sudo = before.ends_with("NO") && name.trim_end() == "PASSWD:";
    let is_switch = SWITCHES.iter().any(|word| value.trim_end().eq_ignore_ascii_case(word));
    format!("{name}{}", if is_tag_of_sudo || is_switch { value } else { MARK })
}

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the expression is valid")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_masked_but_not_the_rules_about_them() {
        assert_eq!(
            mask("password = letmein\nurl = db://app:letmein@host"),
            "password = <secret>\nurl = db://app:<secret>host"
        );
        for shown in ["PasswordAuthentication no", "%admin ALL=(ALL) NOPASSWD: ALL", "workers = 4"] {
            assert_eq!(mask(shown), shown);
        }
    }
}
