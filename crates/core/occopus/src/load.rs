//! Parses files: resolves imports, and the types of plain scalars. Executes nothing.

use std::path::{Path, PathBuf};

use muster_doc::read::{Findings, MapReader};
use muster_doc::{
    Diagnostic, Node, Scalar, Situation, SourceId, SourceMap, Span, Style, Tagged, Tree, codes, emit, parse_tagged,
};
use muster_types::text::{self, NotText};

use crate::scalar::normalise;

/// The maximum depth of nested imports.
const DEPTH_MAX: usize = 16;

/// The maximum number of files that one file may import, directly or not.
const IMPORTS_MAX: usize = 256;

const YAML_IMPORT: &str = "!yaml_import";
const TEXT_IMPORT: &str = "!text_import";

/// Reads the file at a path; the error is the system's message.
pub type Loader<'a> = dyn FnMut(&Path) -> Result<Vec<u8>, String> + 'a;

struct Import<'a, 'l> {
    sources: &'a mut SourceMap,
    loader: &'a mut Loader<'l>,
    out: Vec<Diagnostic>,
    /// The files on the current import path.
    way: Vec<PathBuf>,
    count: usize,
}

/// Reads one file. `name` is its path, used in messages, and to which imports are relative.
pub(crate) fn load(
    sources: &mut SourceMap,
    name: &str,
    text: &str,
    loader: &mut Loader<'_>,
) -> (Option<Tree>, Vec<Diagnostic>) {
    let id = sources.add(name, text);
    let mut import = Import { sources, loader, out: Vec::new(), way: vec![PathBuf::from(name)], count: 0 };
    let tree = import.document(id);
    (tree, import.out)
}

/// The text of a file with its imports included; unchanged if it imports nothing.
pub fn with_imports(
    sources: &mut SourceMap,
    name: &str,
    text: &str,
    loader: &mut Loader<'_>,
) -> Result<String, Vec<Diagnostic>> {
    let id = sources.add(name, text);
    let mut import = Import { sources, loader, out: Vec::new(), way: vec![PathBuf::from(name)], count: 0 };
    let tree = import.document(id);
    match tree {
        Some(tree) if !import.out.iter().any(Diagnostic::is_error) => {
            Ok(if import.count > 0 { emit(&tree) } else { text.to_owned() })
        }
        _ => Err(import.out),
    }
}

impl Import<'_, '_> {
    fn document(&mut self, id: SourceId) -> Option<Tree> {
        let (tree, tagged, mut found) = parse_tagged(self.sources, id, &[YAML_IMPORT, TEXT_IMPORT]);
        found.iter_mut().for_each(tag_hint);
        self.out.append(&mut found);
        let mut tree = tree?;
        // Tagged values are found by their spans, so this comes before imports add other files.
        normalise(&mut tree, &mut self.out);
        Some(if tagged.is_empty() { tree } else { self.replace(tree, &tagged) })
    }

    fn replace(&mut self, tree: Tree, tagged: &[Tagged]) -> Tree {
        let span = tree.span;
        if let Some(found) = tagged.iter().find(|found| found.span == span) {
            return self.import(&tree, &found.tag).unwrap_or_else(|| Tree::null(span));
        }
        let node = match tree.node {
            Node::Seq(items) => Node::Seq(items.into_iter().map(|item| self.replace(item, tagged)).collect()),
            Node::Map(entries) => {
                Node::Map(entries.into_iter().map(|(key, value)| (key, self.replace(value, tagged))).collect())
            }
            node => node,
        };
        Tree { node, span }
    }

    fn import(&mut self, tree: &Tree, tag: &str) -> Option<Tree> {
        let mut findings = Findings::default();
        let url = MapReader::new(tree, "an import", &mut findings).and_then(|mut map| {
            const HINT: &str = "write `url: file://path`, relative to this file";
            let url: Option<Tree> = map.required("url", HINT, &mut findings);
            map.finish(&mut findings);
            url
        });
        self.out.append(&mut findings.diagnostics);
        let url = url?;
        let path = self.path(&url)?;
        if self.way.contains(&path) || self.way.len() > DEPTH_MAX || self.count >= IMPORTS_MAX {
            let message = if self.way.contains(&path) {
                format!("`{}` imports itself through {} files", path.display(), self.way.len())
            } else {
                format!("more than {DEPTH_MAX} nested imports, or {IMPORTS_MAX} in all")
            };
            self.fault(url.span, message, "copy the required content into one of the files");
            return None;
        }
        self.count += 1;
        let name = path.display().to_string();
        let text = match (self.loader)(&path).map(|bytes| text::decode(&format_args!("`{name}`"), &bytes)) {
            Ok(Ok(text)) => text,
            Ok(Err(error)) => {
                self.fault(url.span, error.to_string(), NotText::HINT);
                return None;
            }
            Err(error) => {
                self.fault(
                    url.span,
                    format!("cannot read `{name}`: {error}"),
                    "relative paths start at the folder of the importing file",
                );
                return None;
            }
        };
        let id = self.sources.add(name, text);
        if tag == TEXT_IMPORT {
            let text = self.sources.text(id).to_owned();
            let span = Span { source: id, start: 0, end: text.len() };
            return Some(Tree { node: Node::Scalar(Scalar { text, style: Style::Block }), span });
        }
        self.way.push(path);
        let tree = self.document(id);
        self.way.pop();
        tree
    }

    /// The path of a `file://` URL.
    fn path(&mut self, url: &Tree) -> Option<PathBuf> {
        const HINT: &str = "write `url: file://path`, relative to this file, or `url: file:///path` from the root";
        let text = url.as_str().unwrap_or_default();
        let Some(path) = text.strip_prefix("file://").filter(|path| !path.is_empty()) else {
            self.fault(url.span, format!("`{text}` is not a file URL"), HINT);
            return None;
        };
        let folder = self.way.last().and_then(|file| file.parent()).unwrap_or(Path::new(""));
        Some(folder.join(path))
    }

    fn fault(&mut self, span: Span, message: String, hint: &str) {
        self.out.push(Diagnostic::error(codes::OCCOPUS_IMPORT, message, hint).at(span, "imported here"));
    }
}

/// Replaces the general hint about tags, which refers to cluster files.
fn tag_hint(found: &mut Diagnostic) {
    if found.code == codes::YAML_TAG {
        found.hint = if found.situation == Some(Situation::PythonTag) {
            "remove the tag: files are never executed".to_owned()
        } else {
            format!("remove the tag; only `{YAML_IMPORT}` and `{TEXT_IMPORT}` are supported")
        };
    }
}

/// Corrects hints to remove quotes for texts without quotes, because both are the same type here.
pub(crate) fn plain_hints(found: &mut [Diagnostic], sources: &SourceMap) {
    for found in found.iter_mut().filter(|found| found.situation == Some(Situation::QuotedNumber)) {
        let written = found.span.and_then(|span| sources.get(span.source)?.get(span.start..));
        if !written.is_some_and(|text| text.starts_with(['"', '\''])) {
            "write a number".clone_into(&mut found.hint);
        }
    }
}
