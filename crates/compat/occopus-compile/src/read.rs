//! Reads an infrastructure description and its node definitions.

use std::collections::HashSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use muster_doc::{Diagnostic, SourceMap, Span, Tree, codes, decode_source, parse_tagged};
use muster_engine::compile::files::Files;
use muster_engine::compile::{self, ClusterBuilder, Source};
use muster_occopus::{Definition, Definitions, Infrastructure, read_definitions, read_infrastructure};
use muster_types::ClusterName;
use muster_types::text;

use crate::NodeDefinitions;

/// Default path of node definitions, relative to the folder of the infrastructure description.
pub const DEFINITIONS_FILE: &str = "nodes/node_definitions.yaml";

/// The key that distinguishes an infrastructure description from a cluster file.
const NAME_KEY: &str = "infra_name";

/// YAML tags that are supported in such files.
const TAGS: [&str; 2] = ["!yaml_import", "!text_import"];

/// The top level of a file, even if the file has errors.
fn top(source: &Source) -> Option<Tree> {
    let text = text::decode(&source.path, &source.text).ok()?;
    let mut sources = SourceMap::default();
    let id = sources.add(source.path.as_str(), text);
    parse_tagged(&sources, id, &TAGS).0
}

/// Whether a file is an infrastructure description.
pub fn is_infrastructure(source: &Source) -> bool {
    // A quick test, so that most cluster files are not parsed twice.
    let Ok(text) = text::decode(&source.path, &source.text) else { return false };
    if !text.contains(NAME_KEY) {
        return false;
    }
    match top(source) {
        Some(tree) => tree.get(NAME_KEY).is_some() && tree.get("cluster").is_none(),
        None => text.lines().any(|line| line.starts_with(NAME_KEY)),
    }
}

/// The name of the cluster that an infrastructure description or a cluster file describes, without reading other files.
pub fn cluster_name(source: &Source) -> Option<ClusterName> {
    if !is_infrastructure(source) {
        return compile::cluster_name(source);
    }
    ClusterName::new(top(source)?.get(NAME_KEY)?.as_str()?).ok()
}

/// Reads imported files relative to the folder of the importing file, whatever path messages show for it.
fn reader(source: &Source, files: Arc<dyn Files>) -> impl FnMut(&Path) -> Result<Vec<u8>, String> {
    let shown = Path::new(&source.path).parent().unwrap_or(Path::new("")).to_owned();
    let folder = source.folder.clone();
    move |path: &Path| {
        let full: PathBuf = path.strip_prefix(&shown).map_or_else(|_| path.to_owned(), |rest| folder.join(rest));
        files.read(&full).map_err(|reason| reason.to_string())
    }
}

fn text_of(source: &Source, builder: &mut ClusterBuilder<'_>) -> Option<String> {
    decode_source(&mut builder.sources, &source.path, &source.text)
        .map_err(|found| builder.diagnostics.push(found))
        .ok()
}

/// Reads the infrastructure description.
pub(crate) fn infrastructure(
    source: &Source,
    imports: bool,
    builder: &mut ClusterBuilder<'_>,
) -> Option<Infrastructure> {
    let text = text_of(source, builder)?;
    let mut files = reader(source, builder.files());
    let mut loader =
        |path: &Path| if imports { files(path) } else { Err("imports are not allowed in this file".to_owned()) };
    let (infrastructure, mut found) = read_infrastructure(&mut builder.sources, &source.path, &text, &mut loader);
    builder.diagnostics.append(&mut found);
    infrastructure
}

/// Reads all node definitions of the infrastructure in `source`. `None`: their file cannot be read, which is reported at `place`.
pub(crate) fn definitions(
    given: NodeDefinitions<'_>,
    source: &Source,
    place: Span,
    builder: &mut ClusterBuilder<'_>,
) -> Option<Definitions> {
    let path = match given {
        NodeDefinitions::Given(several) => return Some(all(several, builder)),
        NodeDefinitions::File(path) => path.to_owned(),
        NodeDefinitions::Beside { .. } => source.folder.join(DEFINITIONS_FILE),
    };
    match (file(&path, &*builder.files()), given) {
        (Ok(source), _) => Some(all(&[source], builder)),
        (Err(_), NodeDefinitions::Beside { imported }) if !imported.is_empty() && !path.exists() => {
            Some(all(imported, builder))
        }
        (Err(reason), _) => {
            builder.diagnostics.push(missing(&path, &reason, place));
            None
        }
    }
}

fn missing(path: &Path, reason: &str, place: Span) -> Diagnostic {
    let message = format!("the node definitions cannot be read: {}: {reason}", path.display());
    let hint = format!(
        "name their file with `--node-definitions FILE`, or put it at {DEFINITIONS_FILE} next to the infrastructure"
    );
    Diagnostic::error(codes::FILE_MISSING, message, hint).at(place, "uses node definitions")
}

fn file(path: &Path, files: &dyn Files) -> Result<Source, String> {
    let text = files.read(path).map_err(|reason| reason.to_string())?;
    let folder = path.parent().unwrap_or(Path::new("")).to_owned();
    Ok(Source { path: path.display().to_string(), text, folder })
}

/// Merges definitions; if several files define a type, the last definition applies.
fn all(given: &[Source], builder: &mut ClusterBuilder<'_>) -> Definitions {
    let (mut all, files) = (Vec::new(), builder.files());
    for source in given {
        let Some(text) = text_of(source, builder) else { continue };
        let (definitions, mut found) =
            read_definitions(&mut builder.sources, &source.path, &text, &mut reader(source, Arc::clone(&files)));
        builder.diagnostics.append(&mut found);
        all.append(&mut definitions.unwrap_or_default().0);
    }
    let mut seen = HashSet::new();
    let mut last: Vec<Definition> =
        all.into_iter().rev().filter(|definition| seen.insert(definition.name.value.clone())).collect();
    last.reverse();
    Definitions(last)
}
