//! Formats YAML files, and keeps their comments and meaning.

use std::fmt::Write as _;
use std::path::Path;

use muster_app::error::Failure;
use muster_app::exit::ExitStatus;
use muster_cluster::file::read::source;
use muster_doc::{SourceMap, Tree, parse_tagged};
use muster_types::text;
use pretty_yaml::config::{FormatOptions, LanguageOptions, LayoutOptions};

const WIDTH: usize = 120;

/// From this size on, a file is shortened for the formatter, which takes most of the time.
const LONG_BYTES: usize = 256 << 10;

/// The key that stands for several entries in a shortened text; a number follows.
const RUN: &str = "muster-fmt-run-";

/// Tags with a meaning in Occopus files.
const TAGS: [&str; 2] = ["!yaml_import", "!text_import"];

pub struct FormattedFile {
    pub name: String,
    pub text: String,
    /// Whether `text` differs from what was read.
    pub differs: bool,
}

/// Formats a file in place. The path `-` is standard input, for which nothing is written.
pub fn format_file(path: &Path) -> Result<FormattedFile, Failure> {
    let file = check_file(path)?;
    if file.differs && path != Path::new("-") {
        write(path, &file.text)?;
    }
    Ok(file)
}

/// Formats a file without writing it.
pub fn check_file(path: &Path) -> Result<FormattedFile, Failure> {
    let source = source(Some(path), None)?;
    let name = source.path;
    let original = text::decode(&name, &source.text)?;
    let text = formatted(&name, &original)?;
    let differs = text.as_bytes() != source.text;
    Ok(FormattedFile { name, text, differs })
}

/// Returns the formatted text. For invalid YAML, returns all its mistakes.
fn formatted(name: &str, text: &str) -> Result<String, Failure> {
    let before = parsed(name, text)?;
    let keeps_meaning = |new: &str| new == text || parsed(name, new).is_ok_and(|after| after.same(&before));
    if text.len() >= LONG_BYTES
        && let Some(new) = formatted_shortened(text).filter(|new| keeps_meaning(new))
    {
        return Ok(new);
    }
    let failed = |what: String| {
        Failure::new(
            format!("{name} cannot be formatted: {what}"),
            "the file is unchanged; check it with `muster validate`",
            ExitStatus::FAILED,
        )
    };
    let mut new = printed(text).or_else(|error| printed(&dedent(text)).map_err(|_| error)).map_err(failed)?;
    if !text.ends_with('\n') && !keeps_meaning(&new) {
        // A block string at the end of the file has no final line break.
        new.truncate(new.trim_end_matches('\n').len());
    }
    if keeps_meaning(&new) { Ok(new) } else { Err(failed("its meaning would change".to_owned())) }
}

fn printed(text: &str) -> Result<String, String> {
    let options = FormatOptions {
        layout: LayoutOptions { print_width: WIDTH, ..LayoutOptions::default() },
        language: LanguageOptions {
            trailing_comma: false,
            // Spaces at line ends may be part of a string.
            trim_trailing_whitespaces: false,
            ..LanguageOptions::default()
        },
    };
    pretty_yaml::format_text(text, &options).map_err(|error| error.to_string())
}

/// Formats a text in which each run of simple entries is replaced by one entry, and puts the runs back. The caller checks the
/// meaning: lines of a long string may look like entries. `None` if a run cannot be found again.
fn formatted_shortened(text: &str) -> Option<String> {
    let mut short = String::new();
    let mut runs: Vec<Vec<SimpleEntry<'_>>> = Vec::new();
    let mut run_indent = None;
    let mut lines = text.lines().peekable();
    while let Some(line) = lines.next() {
        let (indent, entry) = (indent(line), line.trim_start_matches(' '));
        // The next line may continue the value.
        let ends_here = lines.peek().is_none_or(|next| !next.trim().is_empty() && self::indent(next) <= indent);
        let Some(entry) = SimpleEntry::read(entry).filter(|_| ends_here) else {
            run_indent = None;
            short.extend([line, "\n"]);
            continue;
        };
        if run_indent.replace(indent) != Some(indent) {
            writeln!(short, "{:indent$}{RUN}{}: 0", "", runs.len()).ok()?;
            runs.push(Vec::new());
        }
        runs.last_mut()?.push(entry);
    }
    let mut new = String::with_capacity(text.len());
    let mut found = 0;
    for line in printed(&short).ok()?.lines() {
        let (margin, entry) = line.split_at(indent(line));
        let number = entry.strip_prefix(RUN).and_then(|rest| rest.strip_suffix(": 0")?.parse::<usize>().ok());
        match number.and_then(|number| runs.get(number)) {
            Some(run) => {
                new.extend(run.iter().flat_map(|entry| [margin, entry.key, ": ", entry.value, "\n"]));
                found += 1;
            }
            None => new.extend([line, "\n"]),
        }
    }
    (found == runs.len()).then_some(new)
}

/// An entry of which the formatter can only change the spaces before key and value, such as `key: some words` or `key: "text"`.
struct SimpleEntry<'t> {
    key: &'t str,
    value: &'t str,
}

impl<'t> SimpleEntry<'t> {
    fn read(entry: &'t str) -> Option<Self> {
        let is_word =
            |text: &str| !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "-_./".contains(c));
        let (key, value) = entry.split_once(": ")?;
        let value = value.trim_start_matches(' ');
        let is_simple = match value.strip_prefix('"') {
            Some(quoted) => quoted.strip_suffix('"').is_some_and(|text| !text.contains(['"', '\\'])),
            None => value.starts_with(|c: char| c.is_ascii_alphanumeric()) && value.split(' ').all(is_word),
        };
        (is_word(key) && is_simple).then_some(Self { key, value })
    }
}

fn indent(line: &str) -> usize {
    line.len() - line.trim_start_matches(' ').len()
}

/// Removes the indentation that all lines share.
fn dedent(text: &str) -> String {
    let said = |line: &&str| !line.trim().is_empty() && !line.trim_start().starts_with('#');
    let common = text.lines().filter(said).map(indent).min().unwrap_or_default();
    text.split_inclusive('\n').map(|line| &line[indent(line).min(common)..]).collect()
}

fn parsed(name: &str, text: &str) -> Result<Tree, Failure> {
    let mut sources = SourceMap::default();
    let id = sources.add(name, text);
    let (tree, _, diagnostics) = parse_tagged(&sources, id, &TAGS);
    match tree {
        Some(tree) if !diagnostics.iter().any(muster_doc::Diagnostic::is_error) => Ok(tree),
        _ => Err(Failure::Rejected { sources, diagnostics }),
    }
}

/// Replaces the file's content, and keeps its mode.
fn write(path: &Path, text: &str) -> Result<(), Failure> {
    use std::os::unix::fs::PermissionsExt as _;
    let path = fs_err::canonicalize(path)?;
    let mode = fs_err::metadata(&path)?.permissions().mode();
    Ok(muster_stdx::write_atomic(&path, text.as_bytes(), mode & 0o7777)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_templates_and_strings_are_kept() {
        let text = "# a cluster\ncluster:   demo\n\n\n\ngroups:\n    web: # here\n        count:  2..4\n        files:\n            /a: |\n                \
                    {{ vars.x }}  \n                  deeper\n            /b: '{{ y }}'\n        needs: [ a,b ]\n    # the end\n";
        let new = formatted("c.yaml", text).unwrap();
        for part in [
            "# a cluster\ncluster: demo\n",
            "  web: # here\n",
            "    count: 2..4\n",
            "{{ vars.x }}  \n",
            "[a, b]",
            "# the end",
        ] {
            assert!(new.contains(part), "{part:?} in\n{new}");
        }
        assert_eq!(formatted("c.yaml", &new).unwrap(), new, "formatted text stays unchanged");
    }

    #[test]
    fn files_with_common_indentation_or_without_final_line_break_are_formatted() {
        for (text, new) in [
            ("# c\n  a:\n   - x\n  b:\n   - y\n", "# c\na:\n  - x\nb:\n  - y\n"),
            ("a:   |\n  x", "a: |\n  x"),
            ("a:   b", "a: b\n"),
        ] {
            assert_eq!(formatted("c.yaml", text).unwrap(), new);
        }
    }

    #[test]
    fn a_shortened_text_is_formatted_like_the_whole() {
        let text = "cluster: a\nx: 1.50\n\ngroups:\n   web: # here\n      count:  2\n      image: \"a: # b\"\n\n      long: one\n        \
                    two\n      needs: [ a,b ]\n   # of db\n   db:\n      a: b c\n      d: e\n      files:\n       - path: /a\n         \
                    mode: 0644\n         content: |\n           a: b\n           c: d\n\n      e: f\n";
        let shortened = formatted_shortened(text);
        assert_eq!(shortened, printed(text).ok());
        assert!(shortened.is_some_and(|new| new.contains("\n    image: \"a: # b\"\n")));
        let quote = "a:\n  b: c\n  d: |\n    e: \"\n";
        assert_eq!(formatted_shortened(quote), printed(quote).ok());
        let braces = "a: {\n  b: c\n}\n";
        assert_eq!(formatted_shortened(braces), printed(braces).ok());
    }

    #[test]
    fn all_files_of_the_project_keep_their_meaning() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
        let mut count = 0;
        for folder in [
            "examples",
            "recipes/slurm",
            "recipes/hello",
            "recipes/gislab",
            "crates/core/occopus/tests/files/slurm-cluster",
        ] {
            for entry in fs_err::read_dir(root.join(folder)).unwrap() {
                let path = entry.unwrap().path();
                if path.extension().is_some_and(|ending| ending == "yaml") {
                    let name = path.display().to_string();
                    let new = formatted(&name, &fs_err::read_to_string(&path).unwrap());
                    let new = new.unwrap_or_else(|failure| panic!("{name}: {}", failure.message()));
                    assert_eq!(formatted(&name, &new).unwrap(), new, "{name}");
                    assert!(formatted_shortened(&new).is_none_or(|shortened| shortened == new), "{name}");
                    count += 1;
                }
            }
        }
        assert!(count >= 7, "{count} files");
    }
}
