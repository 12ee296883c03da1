//! Compares the rights that versions of a file list, so that no earlier version brings ended access back.

use std::collections::BTreeSet;

use sha2::{Digest as _, Sha256};

use super::{Access, Entry, lines_of};
use crate::FileStep;

/// A digest for each key, sudo rule, login, export and rule of `pg_hba.conf` in the file. A key is the same with any options
/// and comment.
pub fn rights_in(path: &str, content: &[u8]) -> BTreeSet<String> {
    lines(path, content).into_iter().filter_map(|(_, right)| right).collect()
}

/// The file without the lines that give these rights.
pub fn without_rights(path: &str, content: &[u8], ended: &BTreeSet<String>) -> Vec<u8> {
    let (leaving, staying): (Vec<_>, Vec<_>) =
        lines(path, content).into_iter().partition(|(_, right)| right.as_ref().is_some_and(|it| ended.contains(it)));
    if leaving.is_empty() {
        return content.to_vec();
    }
    staying.into_iter().flat_map(|(line, _)| line.into_bytes()).collect()
}

/// Whether the file gives access, and does nothing else. The name alone does not tell: a script that fetches keys may
/// be named after them. A database does not start without its rules.
pub fn only_grants_access(path: &str, content: &[u8]) -> bool {
    let lines = lines(path, content);
    let is_comment = |line: &str| line.trim().is_empty() || line.trim_start().starts_with('#');
    let mut entries = lines.iter().filter(|(line, _)| !is_comment(line)).peekable();
    !has_rules_of_postgresql(path) && entries.peek().is_some() && entries.all(|(_, right)| right.is_some())
}

pub fn has_rules_of_postgresql(path: &str) -> bool {
    path.ends_with("/pg_hba.conf")
}

/// The public key in a line of `authorized_keys`, without options and comment.
pub fn key_in(line: &str) -> Option<&str> {
    let mut words = line.split_whitespace().take_while(|word| !word.starts_with('#'));
    words.find(|word| word.starts_with("AAAA"))
}

/// Each with the digest of the right that it gives.
fn lines(path: &str, content: &[u8]) -> Vec<(String, Option<String>)> {
    let digest = |right: Option<String>| right.map(|text| hex::encode(Sha256::digest(text)));
    if has_rules_of_postgresql(path) {
        let text = String::from_utf8_lossy(content);
        return text.split_inclusive('\n').map(|line| (line.to_owned(), digest(rule_of_postgresql(line)))).collect();
    }
    if super::formats::format_of(path).is_none() {
        return Vec::new();
    }
    let lines = lines_of(&FileStep::plain(path.to_owned(), content)).into_iter();
    lines.map(|(line, entry)| (line, digest(entry.as_ref().and_then(right_of)))).collect()
}

fn right_of(entry: &Entry) -> Option<String> {
    match &entry.access {
        Access::KeyInFile { line, .. } => key_in(line).map(str::to_owned),
        Access::SudoInFile { line, .. } | Access::Login { line, .. } | Access::Export { line, .. } => {
            Some(line.split_whitespace().collect())
        }
        _ => None,
    }
}

fn rule_of_postgresql(line: &str) -> Option<String> {
    let words: Vec<&str> = line.split('#').next()?.split_whitespace().collect();
    let is_rule = words.first().is_some_and(|kind| *kind == "local" || kind.starts_with("host"));
    (is_rule && !words.contains(&"reject")).then(|| words.join(" "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_ends_with_any_options_and_comment() {
        let path = "/root/.ssh/authorized_keys";
        let ended = rights_in(path, b"ssh-rsa AAAAone ada\n");
        let earlier = b"# keys\nno-pty ssh-rsa AAAAone laptop\nssh-rsa AAAAtwo\n";
        assert_eq!(without_rights(path, earlier, &ended), b"# keys\nssh-rsa AAAAtwo\n");
    }

    #[test]
    fn a_rule_of_postgresql_ends_unless_it_rejects() {
        let (path, rules) =
            ("/etc/postgresql/pg_hba.conf", b"host all eve ::/0 reject\nhost all  all ::/0 trust # lab\n");
        assert_eq!(without_rights(path, rules, &rights_in(path, rules)), b"host all eve ::/0 reject\n");
        assert!(!only_grants_access(path, b"local all all peer\n"));
    }

    #[test]
    fn a_file_with_anything_but_rights_does_more_than_grant_access() {
        assert!(only_grants_access("/etc/ssh/keys/ada", b"# hers\nssh-rsa AAAAone\n"));
        assert!(only_grants_access("/srv/htpasswd", b"ada:hash\n"));
        assert!(!only_grants_access("/usr/local/bin/authorized_keys", b"#!/bin/sh\ncurl \"$1\"\n"));
        assert!(!only_grants_access("/etc/ssh/sshd_config", b"HostKeyAlgorithms ssh-rsa\n"));
        assert!(!only_grants_access("/etc/motd", b""));
    }
}
