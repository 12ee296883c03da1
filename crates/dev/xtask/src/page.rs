//! Reads Markdown pages, and replaces their sections by heading.

/// Replaces the section with this heading, or appends it.
pub fn replace_section(page: &str, heading: &str, body: &str) -> String {
    let section = format!("## {heading}\n\n{}\n", body.trim());
    match find(page, heading) {
        Some((start, end)) if end < page.len() => format!("{}{section}\n{}", &page[..start], &page[end..]),
        Some((start, _)) => format!("{}{section}", &page[..start]),
        None => format!("{}\n\n{section}", page.trim_end()),
    }
}

/// The lines of a page that are not in code blocks.
pub(crate) fn prose(page: &str) -> impl Iterator<Item = &str> {
    let mut in_code = false;
    page.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        in_code ^= is_fence;
        !in_code && !is_fence
    })
}

pub(crate) fn headings(page: &str) -> impl Iterator<Item = &str> {
    prose(page).filter(|line| line.starts_with('#')).map(|line| line.trim_start_matches('#').trim())
}

/// The link to a heading, as GitHub and GitLab derive it.
pub(crate) fn anchor(heading: &str) -> String {
    let kept = heading.chars().filter(|letter| letter.is_alphanumeric() || "-_ ".contains(*letter));
    kept.map(|letter| if letter == ' ' { '-' } else { letter.to_ascii_lowercase() }).collect()
}

/// The range from the heading to the next one of the same level, or to the end.
fn find(page: &str, heading: &str) -> Option<(usize, usize)> {
    let mut start = None;
    let mut offset = 0;
    for line in page.split_inclusive('\n') {
        match (start, line.trim_end().strip_prefix("## ")) {
            (Some(start), Some(_)) => return Some((start, offset)),
            (None, Some(name)) if name == heading => start = Some(offset),
            _ => {}
        }
        offset += line.len();
    }
    start.map(|start| (start, page.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PAGE: &str = "# Top\n\nWords.\n\n## one\n\n1\n\n### deeper\n\n## two\n\n2\n";

    #[test]
    fn a_section_is_replaced_where_it_stands() {
        assert_eq!(replace_section(PAGE, "one", "new\n"), "# Top\n\nWords.\n\n## one\n\nnew\n\n## two\n\n2\n");
        assert_eq!(replace_section(PAGE, "two", "new"), PAGE.replace("\n2\n", "\nnew\n"));
        assert_eq!(replace_section(PAGE, "three", "3"), format!("{PAGE}\n## three\n\n3\n"));
    }
}
