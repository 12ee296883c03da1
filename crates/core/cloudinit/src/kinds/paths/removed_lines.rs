//! Remembers the place of lines that were taken out of a file, to put them back. Nodes store this type, so later versions
//! must be able to read it.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::line_file::{Line, LineFile};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedLines {
    lines: Vec<Line>,
    index: usize,
    previous: Option<Line>,
}

impl RemovedLines {
    /// For the whole lines in this range of bytes.
    pub fn in_text(text: &[u8], range: Range<usize>) -> Self {
        let before = LineFile::new(&text[..range.start]);
        Self::at(&before, before.lines().len(), LineFile::new(&text[range]).lines().to_vec())
    }

    pub(super) fn at(file: &LineFile, index: usize, lines: Vec<Line>) -> Self {
        Self { lines, index, previous: file.lines()[..index].last().cloned() }
    }

    /// Returns false, and changes nothing, if the file has these lines.
    pub fn put_back(&self, file: &mut LineFile) -> bool {
        if file.find(&file.section(None), &self.lines).is_some() {
            return false;
        }
        let at = file.former_position(self.previous.as_ref(), self.index);
        file.splice(at..at, self.lines.clone());
        file.add_missing_breaks();
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_return_once_after_their_former_neighbour() {
        let removed = RemovedLines::in_text(b"a\nb\nc\nd\n", 2..6);
        let mut file = LineFile::new(b"new\na\nd\n");
        assert!(removed.put_back(&mut file));
        assert!(!removed.put_back(&mut file));
        assert_eq!(file.content(), b"new\na\nb\nc\nd\n");
    }
}
