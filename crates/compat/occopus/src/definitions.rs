//! Stores imported node definitions in one document, with their own imports resolved.

use std::path::{Path, PathBuf};

use muster_app::error::Failure;
use muster_doc::{Diagnostic, Key, Node, SourceMap, Tree};
use muster_engine::compile::Source;
use muster_occopus::{Definitions, read_definitions};
use muster_types::text;

use crate::state_dir::OccopusDir;

const FILE: &str = "definitions.yaml";
/// Prefix of a definition's name in files.
const PREFIX: &str = "node_def:";
/// Maximum size of a file that a definition imports.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// Valid node definitions, with warnings.
pub(crate) struct Checked {
    definitions: Definitions,
    pub sources: SourceMap,
    pub warnings: Vec<Diagnostic>,
}

impl Checked {
    pub(crate) fn names(&self) -> Vec<&str> {
        self.definitions.0.iter().map(|definition| definition.name.value.as_str()).collect()
    }
}

/// Reads a file of node definitions, and the files that it imports. Returns all mistakes at once.
pub(crate) fn read(path: &Path) -> Result<Checked, Failure> {
    let text = bounded(path).map_err(|reason| {
        let hint = "give a file of node definitions, such as nodes/node_definitions.yaml";
        Failure::usage(reason, hint)
    })?;
    let text = text::decode(&path.display(), &text)?;
    let mut sources = SourceMap::default();
    let (definitions, found) =
        read_definitions(&mut sources, &path.display().to_string(), &text, &mut |path| bounded(path));
    match definitions {
        Some(definitions) if !found.iter().any(Diagnostic::is_error) => {
            Ok(Checked { definitions, sources, warnings: found })
        }
        _ => Err(Failure::Rejected { sources, diagnostics: found }),
    }
}

pub(crate) fn bounded(path: &Path) -> Result<Vec<u8>, String> {
    let file = fs_err::File::open(path).map_err(|error| error.to_string())?;
    let bytes = muster_stdx::read_at_most(file, FILE_BYTES_MAX).map_err(|error| error.to_string())?;
    bytes.ok_or_else(|| format!("{} is larger than {} MiB", path.display(), FILE_BYTES_MAX >> 20))
}

/// Stores definitions. Replaces existing ones with the same names.
pub(crate) fn store(place: &OccopusDir, checked: &Checked) -> Result<(), Failure> {
    let _lock = place.lock()?;
    let mut entries = entries(place)?;
    for definition in &checked.definitions.0 {
        let name = format!("{PREFIX}{}", definition.name.value);
        let span = definition.name.span;
        let ways = definition.implementations.iter().map(|way| way.tree.clone()).collect();
        entries.retain(|(key, _)| key.text != name);
        entries.push((Key { text: name, span }, Tree::seq(ways, span)));
    }
    let Some((first, _)) = entries.first() else { return Ok(()) };
    let span = first.span;
    let text = muster_doc::emit(&Tree { node: Node::Map(entries), span });
    Ok(place.documents.put(FILE, text)?)
}

/// Reads the stored definitions, which needs no lock.
pub(crate) fn imported(place: &OccopusDir) -> Result<Option<Source>, Failure> {
    let path = place.documents.full_name(FILE);
    Ok(place.documents.get(FILE)?.map(|found| Source { path, text: found.content, folder: PathBuf::new() }))
}

fn entries(place: &OccopusDir) -> Result<Vec<(Key, Tree)>, Failure> {
    let Some(source) = imported(place)? else { return Ok(Vec::new()) };
    let text = String::from_utf8_lossy(&source.text);
    let mut sources = SourceMap::default();
    let (tree, found) = muster_doc::parse(&mut sources, &source.path, &text);
    match tree.map(|tree| tree.node) {
        Some(Node::Map(entries)) if !found.iter().any(Diagnostic::is_error) => Ok(entries),
        _ => {
            let message = format!("{} is damaged", source.path);
            Err(Failure::new(message, "restore the state from a backup", muster_app::exit::ExitStatus::FAILED))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored definitions are equivalent to the original files, including their imports.
    #[test]
    fn stored_definitions_equal_the_original_ones() {
        let files = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../core/occopus/tests/files");
        let folder = tempfile::tempdir().unwrap();
        let place = OccopusDir::in_folder(folder.path());
        let mut expected = Vec::new();
        for set in fs_err::read_dir(files).unwrap() {
            let checked = read(&set.unwrap().path().join("nodes/node_definitions.yaml")).unwrap();
            store(&place, &checked).unwrap();
            expected.retain(|(name, _): &(String, Vec<Tree>)| !checked.names().contains(&name.as_str()));
            expected.extend(checked.definitions.0.iter().map(|definition| {
                let ways = definition.implementations.iter().map(|way| way.tree.clone()).collect();
                (definition.name.value.clone(), ways)
            }));
        }
        let file = folder.path().join(FILE);
        fs_err::write(&file, imported(&place).unwrap().unwrap().text).unwrap();
        let stored = read(&file).unwrap();
        assert!(expected.len() > 20, "{}", expected.len());
        assert_eq!(stored.definitions.0.len(), expected.len());
        for (name, ways) in expected {
            let found = &stored.definitions.get(&name).unwrap().implementations;
            assert_eq!(found.len(), ways.len(), "{name}");
            assert!(found.iter().zip(&ways).all(|(found, way)| found.tree.same(way)), "{name}");
        }
    }
}
