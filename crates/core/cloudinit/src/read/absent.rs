//! Reads `muster.absent`.

use std::collections::BTreeSet;

use muster_doc::Tree;

use super::files::OWN_FILES;
use super::plain_path;
use crate::draft::Draft;
use crate::fields::{Fields, present};
use crate::{Absent, StepKind};

/// The steps that delete files. `before` contains all steps that write files.
pub(crate) fn read(fields: &mut Fields, tree: &Tree, before: &[Draft]) -> Vec<Draft> {
    let list = present(tree, "muster").and_then(|block| present(block, "absent"));
    let items = list.and_then(|tree| fields.list(tree, "`absent`")).unwrap_or_default();
    let written: BTreeSet<&String> = before.iter().filter_map(|draft| draft.kind.file()).collect();
    let mut paths = BTreeSet::new();
    for item in items.iter().filter(|item| !item.is_null()) {
        let Some(text) = fields.text(item, "an item of `absent`") else { continue };
        let path = plain_path(&text);
        if !text.starts_with('/') || text.contains(['\0', '*']) || path == "/" {
            let hint = "write the absolute path of each file, without `*`";
            fields.unsuitable(item, format!("`{text}` is not the path of one file"), hint);
        } else if OWN_FILES.iter().any(|own| path.starts_with(own)) {
            fields.unsuitable(
                item,
                format!("`{path}` belongs to Muster"),
                "remove this entry; the agent needs its files",
            );
        } else if written.contains(&path) {
            let hint = "remove one of the two; a recipe of the group may write it";
            fields.unsuitable(item, format!("`{path}` is both written and declared absent"), hint);
        } else {
            paths.insert(path);
        }
    }
    paths.into_iter().map(|path| Draft::converge(format!("absent[{path}]"), StepKind::Absent(Absent(path)))).collect()
}
