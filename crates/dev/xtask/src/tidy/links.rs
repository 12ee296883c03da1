//! Checks that links in Markdown pages lead to existing files and headings.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use super::file::File;
use crate::{page, workspace};

pub(super) fn complaints(pages: &[File]) -> Vec<String> {
    let anchors: BTreeMap<&Path, Vec<String>> = pages
        .iter()
        .map(|file| (file.path.as_path(), page::headings(&file.text).map(page::anchor).collect()))
        .collect();
    let broken = pages.iter().flat_map(|file| {
        let links = page::prose(&file.text).flat_map(targets).filter(|target| !target.contains("://"));
        let links = links.filter(|target| !leads_somewhere(&file.path, target, &anchors));
        links.map(|target| format!("{}: the link {target} leads nowhere", file.path.display()))
    });
    broken.collect()
}

/// The targets of the links in a line.
fn targets(line: &str) -> impl Iterator<Item = &str> {
    line.split("](").skip(1).filter_map(|rest| rest.split_once(')')).map(|(target, _)| target)
}

fn leads_somewhere(from: &Path, target: &str, anchors: &BTreeMap<&Path, Vec<String>>) -> bool {
    let (path, anchor) = target.split_once('#').unwrap_or((target, ""));
    let path = if path.is_empty() { from.to_owned() } else { resolved(from, path) };
    match anchors.get(path.as_path()) {
        Some(known) => anchor.is_empty() || known.iter().any(|known| known == anchor),
        None => anchor.is_empty() && workspace::root().join(path).exists(),
    }
}

/// The path from the root of a path that is relative to a page.
fn resolved(page: &Path, path: &str) -> PathBuf {
    let mut resolved = page.parent().unwrap_or(Path::new("")).to_owned();
    for part in Path::new(path).components() {
        match part {
            Component::ParentDir => drop(resolved.pop()),
            Component::CurDir => {}
            part => resolved.push(part),
        }
    }
    resolved
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broken_links_are_reported() {
        let page = |path: &str, text: &str| File { path: path.into(), text: text.to_owned() };
        let text = "# A\n\n[x](b.md#two-words) [x](b.md#three) [x](#a) [x](../Cargo.toml) [x](https://a.b) [x](../no.txt)\n\n```\n[x](no)\n```\n";
        let found = complaints(&[page("docs/a.md", text), page("docs/b.md", "## `Two` words\n")]);
        let expected = ["b.md#three", "../no.txt"].map(|link| format!("docs/a.md: the link {link} leads nowhere"));
        assert_eq!(found, expected);
    }
}
