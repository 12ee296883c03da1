//! Finds the files and folders that a `source` or `template` with expressions may stand for.

use std::collections::BTreeSet;

use muster_doc::template::code;
use regex::Regex;

pub(super) struct SourcePattern {
    /// The part before the first expression, up to its last slash.
    pub(super) folder: String,
    /// The texts before, between and after the expressions, without the folder.
    literals: Vec<String>,
}

impl SourcePattern {
    /// `None` unless the text begins with a folder, and has no other tags than expressions.
    pub(super) fn of(text: &str) -> Option<Self> {
        let (folder, _) = text[..text.find("{{")?].rsplit_once('/')?;
        let mut rest = &text[folder.len() + 1..];
        let mut literals = Vec::new();
        while let Some((literal, tag)) = rest.split_once("{{") {
            literals.push(regex::escape(literal));
            rest = tag[code(tag, "}}")?.len()..].strip_prefix("}}")?;
        }
        literals.push(regex::escape(rest.trim_end_matches('/')));
        let names_folder = folder.split('/').any(|name| !matches!(name, "" | "." | ".."));
        (names_folder && !text.contains("{%")).then(|| Self { folder: folder.to_owned(), literals })
    }

    /// `files` are those below the folder. For a file, an expression can stand for several levels of folders.
    pub(super) fn candidates(&self, files: &[String]) -> BTreeSet<String> {
        let matching = |gap: &str| Regex::new(&format!("^{}$", self.literals.join(gap))).ok();
        let Some((of_files, of_folders)) = matching(".*").zip(matching("[^/]*")) else { return BTreeSet::new() };
        let folders = files.iter().flat_map(|file| file.match_indices('/').map(|(at, _)| &file[..at]));
        let found = files.iter().map(String::as_str).filter(|file| of_files.is_match(file));
        let found = found.chain(folders.filter(|folder| of_folders.is_match(folder)));
        found.map(|relative| format!("{}/{relative}", self.folder)).collect()
    }
}
