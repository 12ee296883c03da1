//! Decides where appended text belongs in a file. Agents and plans both use this, so that they agree.

use std::ops::Range;

/// The part of the file that becomes `content`, for a step that has appended `earlier` at `offset` before. The range is
/// empty, and at the end, if the file has neither of them.
pub fn place_addition(file: &[u8], content: &[u8], earlier: &[u8], offset: Option<usize>) -> Range<usize> {
    let find = |text: &[u8], offset| find_addition(file, text.len(), offset, |found| found == text);
    let found = find(earlier, offset).or_else(|| find(content, None)).or_else(|| find_fragment(file, content));
    found.unwrap_or(file.len()..file.len())
}

/// Finds text of this length at its former position, or else as whole lines. A line that somebody has commented out or
/// extended does not count.
pub fn find_addition(
    file: &[u8],
    length: usize,
    offset: Option<usize>,
    matches: impl Fn(&[u8]) -> bool,
) -> Option<Range<usize>> {
    let is_boundary = |at: usize| at == 0 || file[at - 1] == b'\n' || file.get(at).is_none_or(|next| *next == b'\n');
    let last = file.len().checked_sub(length)?;
    let whole_lines = (0..=last).rev().filter(|start| is_boundary(*start) && is_boundary(start + length));
    let starts = offset.filter(|start| *start <= last).into_iter().chain(whole_lines);
    starts.map(|start| start..start + length).find(|range| matches(&file[range.clone()]))
}

/// Text without a line break may share its line with other additions.
fn find_fragment(file: &[u8], content: &[u8]) -> Option<Range<usize>> {
    if content.is_empty() || content.contains(&b'\n') {
        return None;
    }
    let start = file.windows(content.len()).rposition(|found| found == content)?;
    let line = file[..start].rsplit(|byte| *byte == b'\n').next()?;
    (!line.contains(&b'#')).then_some(start..start + content.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earlier_text_is_replaced_wherever_it_is_a_whole_line() {
        for (file, earlier, offset, content, expected) in [
            ("a\nann\nz\n", "ann\n", 0, "bob\n", "a\nbob\nz\n"),
            ("ann\nann\n", "ann\n", 0, "bob\n", "bob\nann\n"),
            ("#ann\n", "ann\n", 0, "ann\n", "#ann\nann\n"),
            ("joann\n", "ann\n", 0, "bob\n", "joann\nbob\n"),
            ("bob\nz\n", "ann\n", 0, "bob\n", "bob\nz\n"),
            ("no end: ann\n", "ann\n", 8, "bob\n", "no end: bob\n"),
            ("longer,b", ",b", 1, ",b", "longer,b"),
            ("", "ann\n", 99, "bob\n", "bob\n"),
        ] {
            let range = place_addition(file.as_bytes(), content.as_bytes(), earlier.as_bytes(), Some(offset));
            let mut result = file.to_owned();
            result.replace_range(range, content);
            assert_eq!(result, expected, "{file:?}");
        }
    }
}
