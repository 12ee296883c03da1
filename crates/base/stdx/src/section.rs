//! Maintains a section of a text file between two marker lines, and leaves everything else in the file alone.

use std::io::{self, Write as _};
use std::path::Path;

#[derive(Debug, Clone, Copy)]
pub struct Section<'a> {
    /// The full marker lines before and after the section.
    pub begin: &'a str,
    pub end: &'a str,
}

impl Section<'_> {
    /// Replaces the lines of the section; without lines, the section is removed. `fresh` is the initial content of a file that
    /// does not exist yet. The file may be a mount point, so it is written in place: one write, then truncation, so that readers
    /// never see it empty.
    pub fn keep(&self, path: &Path, lines: &str, fresh: &str) -> io::Result<()> {
        let old = match fs_err::read_to_string(path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => fresh.to_owned(),
            Err(error) => return Err(error),
        };
        let new = self.replaced(&old, lines);
        if new == old && path.exists() {
            return Ok(());
        }
        let mut file = fs_err::OpenOptions::new().write(true).create(true).truncate(false).open(path)?;
        file.write_all(new.as_bytes())?;
        // Truncation costs more than the write, even if it removes nothing.
        if file.metadata()?.len() > new.len() as u64 { file.set_len(new.len() as u64) } else { Ok(()) }
    }

    /// Returns the text with these lines in the section. A new section is added at the end.
    pub fn replaced(&self, text: &str, lines: &str) -> String {
        let Self { begin, end } = self;
        let section = if lines.is_empty() { String::new() } else { format!("{begin}\n{lines}{end}\n") };
        let found = text.find(begin).zip(text.find(end).map(|at| (at + end.len() + 1).min(text.len())));
        match found {
            Some((from, to)) if from < to => format!("{}{section}{}", &text[..from], &text[to..]),
            _ if text.is_empty() || text.ends_with('\n') || section.is_empty() => format!("{text}{section}"),
            _ => format!("{text}\n{section}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_section_is_replaced_and_other_lines_stay() {
        let folder = std::env::temp_dir().join(format!("muster-section-{}", std::process::id()));
        let section = Section { begin: "# ours", end: "# end of ours" };
        section.keep(&folder, "a\n", "first\n").unwrap();
        let text = || fs_err::read_to_string(&folder).unwrap();
        assert_eq!(text(), "first\n# ours\na\n# end of ours\n");
        fs_err::write(&folder, format!("{}mine", text())).unwrap();
        section.keep(&folder, "b\n", "").unwrap();
        assert_eq!(text(), "first\n# ours\nb\n# end of ours\nmine");
        section.keep(&folder, "", "").unwrap();
        assert_eq!(text(), "first\nmine");
        section.keep(&folder, "c\n", "").unwrap();
        assert_eq!(text(), "first\nmine\n# ours\nc\n# end of ours\n");
        fs_err::remove_file(folder).unwrap();
    }
}
