//! Reads a cluster file that an earlier release has stored. The file need not be valid today.

use std::path::PathBuf;
use std::sync::Arc;

use muster_doc::template::Templates;
use muster_doc::{SourceMap, Tree};

use super::template_results::add_former;
use crate::Source;
use crate::files::Files;
use crate::load::layers::{self, Folders};
use crate::render::early::EarlyRender;

/// With its includes and profiles, and before its inventories are read.
pub(super) fn read(
    source: &Source,
    files: &Arc<dyn Files>,
    profiles: &[String],
    sources: &mut SourceMap,
) -> Option<(Tree, Folders)> {
    let (tree, mut ignored) = muster_doc::parse_bytes(sources, &source.path, &source.text);
    let (tree, folders) = layers::with_includes(tree?, source, files, sources, &mut ignored);
    let tree = layers::with_profiles(tree, profiles, &mut ignored);
    let mut templates = Templates::new(add_former);
    let tree = EarlyRender { templates: &mut templates, sources, diagnostics: &mut ignored }.render(&tree);
    Some((tree, folders))
}

/// The tables of machines that the file names.
pub fn stored_tables(source: &Source, files: &Arc<dyn Files>, profiles: &[String]) -> Vec<PathBuf> {
    let Some((tree, folders)) = read(source, files, profiles, &mut SourceMap::default()) else { return Vec::new() };
    let groups = tree.get("groups").and_then(Tree::as_map).unwrap_or_default();
    let hosts = groups.iter().filter_map(|(_, group)| group.get("hosts"));
    let items = hosts.flat_map(|hosts| hosts.as_seq().unwrap_or(std::slice::from_ref(hosts)));
    let table = |file: &Tree| {
        let name = file.as_str().filter(|name| muster_inventory::is_table(name))?;
        Some(folders.of(file.span).join(name))
    };
    items.filter_map(|item| table(item.get("inventory")?)).collect()
}
