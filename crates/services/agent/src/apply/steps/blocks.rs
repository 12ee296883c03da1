//! Maintains a block of our own lines in a file that other programs also write. Their lines may have any encoding. Pure.

/// Providers use their own blocks with other markers.
const BEGIN: &str = "# muster-config: begin";
const END: &str = "# muster-config: end";

/// A file, split at the markers. Lines include their line breaks.
pub(crate) struct Block<'a> {
    before: Vec<&'a [u8]>,
    /// `None` if there is no block.
    inside: Option<Vec<&'a [u8]>>,
    after: Vec<&'a [u8]>,
}

impl<'a> Block<'a> {
    pub(crate) fn find(text: &'a [u8]) -> Self {
        let lines: Vec<&[u8]> = text.split_inclusive(|byte| *byte == b'\n').collect();
        // If somebody has deleted a marker, the other one does not enclose their lines.
        let markers: Vec<usize> = (0..lines.len()).filter(|at| is(lines[*at], BEGIN) || is(lines[*at], END)).collect();
        match markers.windows(2).find(|pair| is(lines[pair[0]], BEGIN) && is(lines[pair[1]], END)) {
            Some(&[begin, end]) => Self {
                before: lines[..begin].to_vec(),
                inside: Some(lines[begin + 1..end].to_vec()),
                after: lines[end + 1..].to_vec(),
            },
            _ => Self { before: lines, inside: None, after: Vec::new() },
        }
    }

    pub(crate) fn exists(&self) -> bool {
        self.inside.is_some()
    }

    /// The lines in the block that are not among these.
    pub(super) fn other_than(&self, own: &[String]) -> Vec<u8> {
        let others = self.inside.iter().flatten().filter(|line| !own.iter().any(|own| is(line, own)));
        others.flat_map(|line| line.iter().copied()).collect()
    }

    /// The lines outside of the block.
    pub(super) fn other_lines(&self) -> Vec<u8> {
        self.replaced(b"")
    }

    /// The text with the block, and only these of the other lines.
    pub(super) fn with_other_lines(&self, stays: impl Fn(&[u8]) -> bool) -> Vec<u8> {
        let edited = |lines: &[&[u8]]| lines.iter().copied().filter(|line| stays(line)).collect::<Vec<_>>().concat();
        let inside = self.inside.as_ref().map(|lines| marked(&lines.concat())).unwrap_or_default();
        [edited(&self.before), inside, edited(&self.after)].concat()
    }

    /// The text with this in place of the block and its markers.
    pub(super) fn replaced(&self, middle: &[u8]) -> Vec<u8> {
        let mut text = self.before.concat();
        if !middle.is_empty() && text.last().is_some_and(|last| *last != b'\n') {
            text.push(b'\n');
        }
        text.extend(middle);
        text.extend(self.after.concat());
        text
    }
}

fn is(line: &[u8], text: &str) -> bool {
    line.trim_ascii() == text.as_bytes()
}

pub(super) fn has_any(text: &[u8], lines: &[String]) -> bool {
    text.split(|byte| *byte == b'\n').any(|line| lines.iter().any(|own| is(line, own)))
}

/// Puts the markers around lines. Without lines, there is no block.
pub(super) fn marked(lines: &[u8]) -> Vec<u8> {
    if lines.is_empty() { Vec::new() } else { [BEGIN.as_bytes(), b"\n", lines, END.as_bytes(), b"\n"].concat() }
}

/// Returns the text with these lines in our block. A new block is added at the end.
pub(super) fn with_block(text: &[u8], lines: &[String]) -> Vec<u8> {
    let lines: String = lines.iter().flat_map(|line| [line.as_str(), "\n"]).collect();
    Block::find(text).replaced(&marked(lines.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_comes_changes_and_goes() {
        let one = with_block(b"Gr\xfcn", &["ours".to_owned()]);
        assert_eq!(one, b"Gr\xfcn\n# muster-config: begin\nours\n# muster-config: end\n");
        assert_eq!(with_block(&one, &["ours".to_owned()]), one);
        let more = with_block(&[&one[..], b"later\n"].concat(), &["a".to_owned(), "b".to_owned()]);
        assert_eq!(more, b"Gr\xfcn\n# muster-config: begin\na\nb\n# muster-config: end\nlater\n");
        assert_eq!(with_block(&more, &[]), b"Gr\xfcn\nlater\n");
    }

    #[test]
    fn other_markers_and_a_single_one_enclose_nothing() {
        for other in ["# muster: begin\n10.0.0.1 a\n# muster: end\n", "# muster-config: begin\ntheirs\n"] {
            assert_eq!(with_block(&with_block(other.as_bytes(), &["ours".to_owned()]), &[]), other.as_bytes());
        }
    }
}
