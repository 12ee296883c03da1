//! Checks that a test runs each section of each file of scenarios.

use super::file::File;
use crate::page;

const ENDING: &str = ".scenarios.md";

pub(super) fn complaints(pages: &[File], sources: &[File]) -> Vec<String> {
    let mut complaints = Vec::new();
    for file in pages {
        let path = file.path.display();
        let name = file.path.file_name().unwrap_or_default().to_string_lossy();
        let Some(stem) = name.strip_suffix(ENDING) else {
            if file.text.lines().any(|line| line == "```transcript") && file.path.starts_with("crates") {
                complaints.push(format!("{path}: no test runs it, since its name does not end with `{ENDING}`"));
            }
            continue;
        };

        let module = file.path.with_file_name(format!("{stem}.rs"));
        let source = sources.iter().find(|source| source.path == module);
        let tests = source.map(|source| tests_of(&source.text, &name)).unwrap_or_default();

        let sections: Vec<&str> = page::prose(&file.text).filter_map(|line| line.strip_prefix("## ")).collect();
        if sections.is_empty() {
            complaints.push(format!("{path}: it has no section, so no test runs it"));
        }
        for test in sections.into_iter().map(test_name).filter(|test| !tests.contains(&test.as_str())) {
            complaints.push(format!("{path}: add `{test}` to `scenarios!` in {}", module.display()));
        }
    }
    complaints
}

/// The names that the macro lists for this file.
fn tests_of<'a>(source: &'a str, file: &str) -> Vec<&'a str> {
    let after = source.split_once(&format!("\nscenarios! {{\n    \"{file}\":")).map_or("", |(_, after)| after);
    after.split('}').next().unwrap_or_default().split(',').map(str::trim).collect()
}

/// As `muster_testkit::guide::scenario` finds the section of a test.
fn test_name(heading: &str) -> String {
    let words = heading.split(|letter: char| !letter.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join("_").to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str, text: &str) -> File {
        File { path: path.into(), text: text.to_owned() }
    }

    #[test]
    fn a_section_or_a_file_without_a_test_is_reported() {
        let source = "//! A.\nscenarios! {\n    \"a.scenarios.md\":\n    up_works,\n    // down_works,\n}\n";
        let pages = [
            file("crates/a.scenarios.md", "# A\n## `up` works\n## Down works\n"),
            file("crates/b.scenarios.md", "## Up works\n"),
            file("crates/c.scenarios.md", "# C\n"),
            file("crates/d.md", "```transcript\n$ true\n```\n"),
        ];
        let expected = [
            "crates/a.scenarios.md: add `down_works` to `scenarios!` in crates/a.rs",
            "crates/b.scenarios.md: add `up_works` to `scenarios!` in crates/b.rs",
            "crates/c.scenarios.md: it has no section, so no test runs it",
            "crates/d.md: no test runs it, since its name does not end with `.scenarios.md`",
        ];
        assert_eq!(complaints(&pages, &[file("crates/a.rs", source)]), expected);
    }
}
