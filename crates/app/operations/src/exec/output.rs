//! Splits the output of a command into lines, or collects its beginning for `--json`.

use base64::prelude::{BASE64_STANDARD, Engine as _};

/// Maximum output to collect for each stream of a node.
const KEPT_BYTES_MAX: usize = 1 << 20;
/// Longer lines are printed in pieces.
const LINE_BYTES_MAX: usize = 1 << 20;

/// A line or a part of one.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Piece {
    pub(super) text: String,
    /// The line continues in the next piece.
    pub(super) goes_on: bool,
}

/// Splits a stream into lines.
#[derive(Debug, Default)]
pub(super) struct Lines {
    /// Data that has not been returned yet.
    bytes: Vec<u8>,
    /// How many of these bytes were already searched for a line break.
    searched: usize,
}

impl Lines {
    /// Adds data and returns the lines that are now complete.
    pub(super) fn push(&mut self, data: &[u8]) -> Vec<Piece> {
        self.push_within(data, LINE_BYTES_MAX)
    }

    fn push_within(&mut self, data: &[u8], bytes_max: usize) -> Vec<Piece> {
        self.bytes.extend_from_slice(data);
        let (mut pieces, mut start) = (Vec::new(), 0);
        while let Some(found) = self.bytes[self.searched..].iter().position(|byte| *byte == b'\n') {
            let end = self.searched + found;
            pieces.push(Piece::new(&self.bytes[start..end], false));
            (start, self.searched) = (end + 1, end + 1);
        }
        self.bytes.drain(..start);
        if self.bytes.len() > bytes_max {
            let end = whole_letters(&self.bytes);
            pieces.push(Piece::new(&self.bytes[..end], true));
            self.bytes.drain(..end);
        }
        self.searched = self.bytes.len();
        pieces
    }

    /// Returns a last line without a line break.
    pub(super) fn last(self) -> Option<Piece> {
        (!self.bytes.is_empty()).then(|| Piece::new(&self.bytes, false))
    }
}

impl Piece {
    fn new(bytes: &[u8], goes_on: bool) -> Self {
        Self { text: String::from_utf8_lossy(bytes).into_owned(), goes_on }
    }
}

/// Collects the beginning of a stream.
#[derive(Debug, Default)]
pub(super) struct Kept {
    bytes: Vec<u8>,
    pub(super) is_truncated: bool,
}

impl Kept {
    pub(super) fn push(&mut self, data: &[u8]) {
        if self.is_truncated {
            return;
        }
        let room = KEPT_BYTES_MAX - self.bytes.len();
        self.bytes.extend_from_slice(&data[..data.len().min(room)]);
        if data.len() > room {
            self.is_truncated = true;
            self.bytes.truncate(whole_letters(&self.bytes));
        }
    }

    pub(super) fn text(&self) -> String {
        String::from_utf8_lossy(&self.bytes).into_owned()
    }

    pub(super) fn base64_unless_text(&self) -> Option<String> {
        std::str::from_utf8(&self.bytes).is_err().then(|| BASE64_STANDARD.encode(&self.bytes))
    }
}

/// The length of a text without an incomplete UTF-8 character at its end.
fn whole_letters(bytes: &[u8]) -> usize {
    let last = bytes.iter().rev().take(4).position(|byte| byte & 0xc0 != 0x80);
    let Some(start) = last.map(|back| bytes.len() - back - 1) else { return bytes.len() };
    let wanted = match bytes[start] {
        0xc0..0xe0 => 2,
        0xe0..0xf0 => 3,
        0xf0..0xf8 => 4,
        _ => 1,
    };
    if bytes.len() - start < wanted { start } else { bytes.len() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(pieces: impl IntoIterator<Item = Piece>) -> String {
        pieces.into_iter().map(|piece| piece.text + if piece.goes_on { "…" } else { "|" }).collect()
    }

    #[test]
    fn lines_are_complete_however_the_data_is_split() {
        let text = "ein Löffel\n\n東京\nlast".as_bytes();
        for cut in 0..text.len() {
            let mut lines = Lines::default();
            let mut reported = texts(lines.push(&text[..cut]));
            reported += &texts(lines.push(&text[cut..]));
            reported += &texts(lines.last());
            assert_eq!(reported, "ein Löffel||東京|last|", "cut at {cut}");
        }
    }

    #[test]
    fn a_long_line_is_split_between_characters() {
        let mut lines = Lines::default();
        let reported: String = "äöüß\nab".as_bytes().chunks(3).map(|part| texts(lines.push_within(part, 4))).collect();
        assert_eq!(reported, "äöü…ß|");
        assert_eq!(texts(lines.last()), "ab|");
    }

    #[test]
    fn the_beginning_is_collected_without_gaps() {
        let mut kept = Kept::default();
        kept.push(b"x");
        for _ in 0..KEPT_BYTES_MAX / 2 {
            kept.push("é".as_bytes());
        }
        kept.push(b"tail");
        let text = kept.text();
        assert!(kept.is_truncated);
        assert_eq!((text.len(), text.chars().last()), (KEPT_BYTES_MAX - 1, Some('é')));
        assert!(!text.contains('\u{fffd}'));
    }
}
