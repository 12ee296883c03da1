//! Turns the bytes of a user's file into text. No other module knows byte order marks.

use std::fmt::Display;
use std::io;

use encoding_rs::{DecoderResult, Encoding, UTF_8};

use crate::Redacted;

/// The place at which a file stops being text. It shows no content, since the file may hold a secret.
#[derive(Debug, thiserror::Error)]
#[error("{file} is not {encoding} in line {line}, column {column}")]
pub struct NotText {
    file: String,
    pub encoding: &'static str,
    pub line: usize,
    /// Counts characters, from 1.
    pub column: usize,
    /// The text before that place.
    pub readable: Redacted<String>,
}

impl NotText {
    pub const HINT: &str = "save the file as UTF-8";

    fn after(file: &dyn Display, encoding: &'static Encoding, readable: String) -> Self {
        Self {
            file: file.to_string(),
            encoding: encoding.name(),
            line: readable.matches('\n').count() + 1,
            column: readable.chars().rev().take_while(|letter| *letter != '\n').count() + 1,
            readable: Redacted::new(readable),
        }
    }
}

impl From<NotText> for io::Error {
    fn from(error: NotText) -> Self {
        Self::new(io::ErrorKind::InvalidData, format!("{error}; {}", NotText::HINT))
    }
}

/// Decodes UTF-8, or UTF-16 with a byte order mark. The text has no mark. `file` is the name in messages.
pub fn decode(file: &dyn Display, bytes: &[u8]) -> Result<String, NotText> {
    let mut decoder = UTF_8.new_decoder();
    let room = decoder.max_utf8_buffer_length_without_replacement(bytes.len()).expect("the file fits into memory");
    let mut text = String::with_capacity(room);
    let (result, _) = decoder.decode_to_string_without_replacement(bytes, &mut text, true);
    text.shrink_to_fit();
    if result == DecoderResult::InputEmpty { Ok(text) } else { Err(NotText::after(file, decoder.encoding(), text)) }
}

/// For content that reaches nodes byte for byte, such as a secret. It must be UTF-8, and keeps its mark.
pub fn verbatim(file: &dyn Display, bytes: Vec<u8>) -> Result<String, NotText> {
    String::from_utf8(bytes).map_err(|error| {
        let readable = error.as_bytes().utf8_chunks().next().map_or("", |chunk| chunk.valid());
        NotText::after(file, UTF_8, readable.to_owned())
    })
}

/// Skips the mark of UTF-8 in content that need not be text, such as a key.
pub fn without_mark(bytes: &[u8]) -> &[u8] {
    match Encoding::for_bom(bytes) {
        Some((encoding, length)) if encoding == UTF_8 => &bytes[length..],
        _ => bytes,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, order: fn(u16) -> [u8; 2]) -> Vec<u8> {
        format!("\u{feff}{text}").encode_utf16().flat_map(order).collect()
    }

    #[test]
    fn each_mark_gives_the_same_text() {
        for text in ["", "a", "a: \u{fc}ber \u{fffd} \u{1f600}\r\n"] {
            let marked = format!("\u{feff}{text}").into_bytes();
            for bytes in [text.into(), marked, utf16(text, u16::to_le_bytes), utf16(text, u16::to_be_bytes)] {
                assert_eq!(decode(&"a", &bytes).unwrap(), text);
            }
        }
    }

    #[test]
    fn the_error_has_the_place_of_the_first_wrong_byte() {
        let error = |bytes: &[u8]| decode(&"a.csv", bytes).unwrap_err().to_string();
        assert_eq!(error(b"\xef\xbf\xbd\r\n\xc3\xbc K\xfcche\n\xff"), "a.csv is not UTF-8 in line 2, column 4");
        assert_eq!(error(b"\xef\xbb\xbfab\xc3"), "a.csv is not UTF-8 in line 1, column 3");
        assert_eq!(error(&utf16("a\nbc", u16::to_le_bytes)[..9]), "a.csv is not UTF-16LE in line 2, column 2");
    }

    #[test]
    fn verbatim_content_and_keys_keep_their_bytes() {
        assert_eq!(verbatim(&"a", "\u{feff}b".into()).unwrap(), "\u{feff}b");
        assert_eq!(verbatim(&"a", b"b\nc\xe9".into()).unwrap_err().to_string(), "a is not UTF-8 in line 2, column 2");
        assert_eq!(without_mark(b"\xef\xbb\xbf\xff"), b"\xff");
        assert_eq!(without_mark(b"\xff\xfe\x01"), b"\xff\xfe\x01");
    }
}
