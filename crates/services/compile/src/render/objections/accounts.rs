//! Finds SSH keys and passwords that cannot be meant as they are written. No message shows such a value.

use muster_doc::{Diagnostic, Node, Span, Tree, codes};

use super::{list, text, value};
use crate::render::dry::TRIAL_VALUE;

/// The names of all types of keys and certificates in sshd(8) begin with one of these.
const KEY_TYPES: [&str; 3] = ["ssh-", "ecdsa-sha2-", "sk-"];
const DES_HASH_BYTES: usize = 13;
/// A hash of DES has 64 bits, so the last of its characters has only four.
const DES_LAST_CHARACTERS: &str = ".26AEIMQUYcgkosw";

pub(super) fn check(config: &Tree) -> Vec<Diagnostic> {
    let mut found: Vec<Diagnostic> = check_keys(config).collect();
    let users: Vec<&Tree> = match value(config, "users").map(|users| &users.node) {
        Some(Node::Map(entries)) => entries.iter().map(|(_, user)| user).collect(),
        _ => list(config, "users").iter().collect(),
    };
    for user in users.into_iter().chain(value(config, "user")) {
        found.extend(check_keys(user));
        found.extend(check_hash(user, "passwd", "use the key `plain_text_passwd`"));
        found.extend(check_hash(user, "hashed_passwd", "use the key `plain_text_passwd`"));
        found.extend(check_plain_password(user));
    }

    let entries = value(config, "chpasswd").map_or(&[][..], |passwords| list(passwords, "users"));
    let hashed = entries.iter().filter(|entry| matches!(text(entry, "type"), "" | "hash"));
    found.extend(hashed.filter_map(|entry| check_hash(entry, "password", "add `type: text`")));
    found.extend(check_host_keys(config));
    found
}

fn check_keys(owner: &Tree) -> impl Iterator<Item = Diagnostic> {
    list(owner, "ssh_authorized_keys").iter().filter_map(|item| {
        let keys = known_text(item)?;
        let line = keys.lines().map(str::trim).find(|line| !is_key_or_comment(line))?;
        let what = if keys.contains("PRIVATE KEY") {
            "a private key"
        } else if line.starts_with(['/', '.', '~']) || line.rsplit('.').next() == Some("pub") {
            "a path, and not a key"
        } else {
            "no public key"
        };
        let hint = "copy the line of the .pub file here, as in `ssh-ed25519 AAAAC3… anna@laptop`";
        Some(diagnostic(format!("an item of `ssh_authorized_keys` is {what}"), hint, item.span))
    })
}

/// Options may precede the type of a key.
fn is_key_or_comment(line: &str) -> bool {
    let words: Vec<&str> = line.split_whitespace().collect();
    let has_type = words.windows(2).any(|pair| KEY_TYPES.iter().any(|start| pair[0].starts_with(start)));
    has_type || line.is_empty() || line.starts_with('#')
}

fn check_hash(entry: &Tree, key: &str, for_plain_text: &str) -> Option<Diagnostic> {
    let place = value(entry, key)?;
    let hash = known_text(place)?;
    // `!` and `*` lock the password.
    if hash.is_empty() || hash.starts_with(['!', '*']) || is_modular_hash(hash) || is_des_hash(hash) {
        return None;
    }
    let message = format!("`{key}` is no hash, and would be written into /etc/shadow as it is");
    let hint = format!("for a password, {for_plain_text}; `mkpasswd` creates a hash");
    Some(diagnostic(message, &hint, place.span))
}

fn check_plain_password(user: &Tree) -> Option<Diagnostic> {
    let place = value(user, "plain_text_passwd")?;
    let password = known_text(place)?;
    let is_hash = ["$y$", "$6$", "$5$", "$2b$", "$1$"].iter().any(|method| password.starts_with(method));
    let hint = "use the key `hashed_passwd`; if it is the password itself, set it in `chpasswd` with `type: text`";
    is_hash.then(|| {
        diagnostic("`plain_text_passwd` is a hash, and would become the password".to_owned(), hint, place.span)
    })
}

fn check_host_keys(config: &Tree) -> impl Iterator<Item = Diagnostic> {
    let entries = value(config, "ssh_keys").and_then(Tree::as_map).unwrap_or_default();
    entries.iter().filter_map(|(name, key)| {
        let path = known_text(key).filter(|text| text.starts_with(['/', '.', '~']))?;
        let message = format!("`{}` of `ssh_keys` is a path, and not a key", name.text);
        let hint = "make the file a secret with `file:PATH`, and write `\"{{ secrets.NAME }}\"` here";
        (!path.contains('\n')).then(|| diagnostic(message, hint, key.span))
    })
}

/// The form `$METHOD$…` of crypt(5).
fn is_modular_hash(text: &str) -> bool {
    text.starts_with('$') && text.matches('$').count() >= 2 && !text.contains(char::is_whitespace)
}

fn is_des_hash(text: &str) -> bool {
    text.len() == DES_HASH_BYTES
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || "./".contains(letter))
        && text.contains(|letter: char| letter.is_ascii_uppercase())
        && text.ends_with(|letter| DES_LAST_CHARACTERS.contains(letter))
}

/// `None` if it only stands for a secret, a published value or the output of a command that is not known yet.
fn known_text(value: &Tree) -> Option<&str> {
    let marks = ["<secret ", " from the secret ", "<output of "];
    value.as_str().filter(|text| !marks.iter().any(|mark| text.contains(mark)) && *text != TRIAL_VALUE)
}

fn diagnostic(message: String, hint: &str, span: Span) -> Diagnostic {
    Diagnostic::error(codes::VALUE_NOT_MEANT, message, hint).at(span, "this value")
}
