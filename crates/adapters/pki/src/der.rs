//! Splits and joins DER values, and converts them to and from PEM.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use muster_types::text::{self, NotText};

pub(crate) const BIT_STRING: u8 = 0x03;
pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const OID: u8 = 0x06;
pub(crate) const UTF8_STRING: u8 = 0x0c;
pub(crate) const SEQUENCE: u8 = 0x30;
pub(crate) const SET: u8 = 0x31;

#[derive(Clone, Copy)]
pub(crate) struct Value<'d> {
    pub(crate) tag: u8,
    pub(crate) content: &'d [u8],
    /// With tag and length.
    pub(crate) raw: &'d [u8],
}

impl<'d> Value<'d> {
    /// The first value of these bytes.
    pub(crate) fn read(bytes: &'d [u8]) -> Option<Self> {
        let (&[tag, first], rest) = bytes.split_first_chunk()?;
        let (length, rest) = if first < 0x80 {
            (usize::from(first), rest)
        } else {
            let (digits, rest) = rest.split_at_checked(usize::from(first & 0x7f)).filter(|(it, _)| it.len() <= 4)?;
            (digits.iter().fold(0, |length, digit| length << 8 | usize::from(*digit)), rest)
        };
        let content = rest.get(..length)?;
        Some(Self { tag, content, raw: &bytes[..bytes.len() - rest.len() + length] })
    }

    /// The values of a sequence or set.
    pub(crate) fn items(self) -> impl Iterator<Item = Self> {
        let mut rest = self.content;
        std::iter::from_fn(move || Self::read(rest).inspect(|value| rest = &rest[value.raw.len()..]))
    }
}

pub(crate) fn encode(tag: u8, content: &[u8]) -> Vec<u8> {
    let length = content.len().to_be_bytes();
    let digits = &length[length.iter().take_while(|byte| **byte == 0).count()..];
    let head = match *digits {
        [] => vec![tag, 0],
        [short] if short < 0x80 => vec![tag, short],
        _ => [&[tag, 0x80 | digits.len().to_le_bytes()[0]], digits].concat(),
    };
    [&head, content].concat()
}

pub(crate) fn to_pem(label: &str, der: &[u8]) -> String {
    let lines: Vec<String> = der.chunks(48).map(|chunk| STANDARD.encode(chunk)).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}

/// The content of all valid blocks with this label.
pub(crate) fn from_pem(text: &str, label: &str) -> Vec<Vec<u8>> {
    let decode =
        |block: &str| STANDARD.decode(block.split("-----").nth(2)?.split_whitespace().collect::<String>()).ok();
    pem_blocks(text, label).into_iter().filter_map(decode).collect()
}

/// The values in a file, which is PEM with one of these labels, or DER.
pub(crate) fn from_file(bytes: &[u8], labels: &[&str]) -> Vec<Vec<u8>> {
    if is_der(bytes) {
        return vec![bytes.to_vec()];
    }
    let text = text_of(bytes);
    labels.iter().flat_map(|label| from_pem(&text, label)).collect()
}

/// Checks that a file is DER or text. Other files count as empty.
pub fn check_encoding(path: &Path, bytes: &[u8]) -> Result<(), NotText> {
    if is_der(bytes) { Ok(()) } else { text::decode(&path.display(), bytes).map(drop) }
}

fn is_der(bytes: &[u8]) -> bool {
    Value::read(bytes).is_some_and(|value| value.tag == SEQUENCE && value.raw.len() == bytes.len())
}

/// Empty for DER, and for what [`check_encoding`] refuses.
pub(crate) fn text_of(bytes: &[u8]) -> String {
    text::decode(&"", bytes).unwrap_or_default()
}

/// All PEM blocks with this label.
pub fn pem_blocks<'t>(text: &'t str, label: &str) -> Vec<&'t str> {
    text.match_indices(&format!("-----BEGIN {label}-----")).filter_map(|(at, _)| block(&text[at..], label)).collect()
}

/// The first PEM block with this label, including its first and last line.
pub(crate) fn block<'t>(text: &'t str, label: &str) -> Option<&'t str> {
    let (begin, end) = (format!("-----BEGIN {label}-----"), format!("-----END {label}-----"));
    let rest = &text[text.find(&begin)?..];
    Some(&rest[..rest.find(&end)? + end.len()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_of_all_lengths_are_read_back() {
        for length in [0, 1, 127, 128, 255, 256, 70_000] {
            let (content, encoded) = (vec![7; length], encode(SEQUENCE, &vec![7; length]));
            assert_eq!(Value::read(&encoded).unwrap().content, content);
            assert!(Value::read(&encoded[..encoded.len() - 1]).is_none());
            assert_eq!(from_file(&encoded, &["X"]), [&encoded[..]]);
        }
    }

    #[test]
    fn pem_is_read_in_the_encodings_of_other_systems() {
        let pem = format!("Subject: x\n{}", to_pem("X", &[1; 100])).replace('\n', "\r\n");
        let utf16: Vec<u8> = format!("\u{feff}{pem}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for file in [pem.as_bytes(), format!("\u{feff}{pem}").as_bytes(), &utf16] {
            assert_eq!(from_file(file, &["X"]), [[1; 100]]);
            check_encoding(Path::new("ca.pem"), file).unwrap();
        }
        let error = check_encoding(Path::new("ca.pem"), b"Subject: K\xf6ln\n").unwrap_err();
        assert_eq!(error.to_string(), "ca.pem is not UTF-8 in line 1, column 11");
    }
}
