//! Compares the rights that versions of a file list, so that no earlier version brings ended access back.

use std::collections::BTreeSet;

use sha2::{Digest as _, Sha256};

use super::{Access, Entry, lines_of};
use crate::FileStep;

/// A digest for each key, sudo rule, login and export in the file. A key is the same with any options and comment.
pub fn rights_in(path: &str, content: &[u8]) -> BTreeSet<String> {
    lines(path, content).iter().filter_map(|(_, entry)| right_of(entry.as_ref()?)).collect()
}

/// The file without the lines that give these rights.
pub fn without_rights(path: &str, content: &[u8], ended: &BTreeSet<String>) -> Vec<u8> {
    let is_ended = |entry: &Entry| right_of(entry).is_some_and(|right| ended.contains(&right));
    let (leaving, staying): (Vec<_>, Vec<_>) =
        lines(path, content).into_iter().partition(|(_, entry)| entry.as_ref().is_some_and(is_ended));
    if leaving.is_empty() {
        return content.to_vec();
    }
    staying.into_iter().flat_map(|(line, _)| line.into_bytes()).collect()
}

/// Whether the file gives access, and does nothing else. The name alone does not tell: a script that fetches keys may
/// be named after them.
pub fn only_grants_access(path: &str, content: &[u8]) -> bool {
    let lines = lines(path, content);
    let is_comment = |line: &str| line.trim().is_empty() || line.trim_start().starts_with('#');
    let mut entries = lines.iter().filter(|(line, _)| !is_comment(line)).peekable();
    entries.peek().is_some() && entries.all(|(_, entry)| entry.as_ref().and_then(right_of).is_some())
}

/// The public key in a line of `authorized_keys`, without options and comment.
pub fn key_in(line: &str) -> Option<&str> {
    let mut words = line.split_whitespace().take_while(|word| !word.starts_with('#'));
    words.find(|word| word.starts_with("AAAA"))
}

fn lines(path: &str, content: &[u8]) -> Vec<(String, Option<Entry>)> {
    if super::formats::format_of(path).is_none() {
        return Vec::new();
    }
    lines_of(&FileStep::plain(path.to_owned(), content))
}

fn right_of(entry: &Entry) -> Option<String> {
    let text = match &entry.access {
        Access::KeyInFile { line, .. } => key_in(line)?.to_owned(),
        Access::SudoInFile { line, .. } | Access::Login { line, .. } | Access::Export { line, .. } => {
            line.split_whitespace().collect()
        }
        _ => return None,
    };
    Some(hex::encode(Sha256::digest(text)))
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
    fn a_file_with_anything_but_rights_does_more_than_grant_access() {
        assert!(only_grants_access("/etc/ssh/keys/ada", b"# hers\nssh-rsa AAAAone\n"));
        assert!(only_grants_access("/srv/htpasswd", b"ada:hash\n"));
        assert!(!only_grants_access("/usr/local/bin/authorized_keys", b"#!/bin/sh\ncurl \"$1\"\n"));
        assert!(!only_grants_access("/etc/ssh/sshd_config", b"HostKeyAlgorithms ssh-rsa\n"));
        assert!(!only_grants_access("/etc/motd", b""));
    }
}
