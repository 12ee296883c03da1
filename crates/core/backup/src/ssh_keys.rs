//! Finds public keys of SSH in texts.

use crate::short_digest;

/// The length of the shortest key, one of Ed25519.
const LETTERS_MIN: usize = 68;

/// A digest of each key in the text.
pub fn key_digests(text: &str) -> impl Iterator<Item = String> {
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && !"+/".contains(letter));
    words.filter(|word| word.starts_with("AAAA") && word.len() >= LETTERS_MIN).map(short_digest)
}
