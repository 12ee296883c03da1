//! Reads `data` of a recipe or a group.

use std::collections::BTreeMap;

use muster_doc::read::{Findings, MapReader};
use muster_doc::{Diagnostic, Key, Spanned, Tree, codes};
use muster_types::DataKind;

use super::node_settings::Author;
use crate::model::DataSpec;
use crate::scripts::find_data;

pub(super) fn read(author: Author, map: &mut MapReader<'_>, out: &mut Findings) -> BTreeMap<String, DataSpec> {
    let Some(tree) = map.get("data").filter(|tree| !tree.is_null()) else { return BTreeMap::new() };
    let entries = MapReader::new(tree, "`data`", out).map_or(&[][..], |map| map.entries());
    entries.iter().filter_map(|(key, tree)| Some((key.text.clone(), entry(author, key, tree, out)?))).collect()
}

fn entry(author: Author, key: &Key, tree: &Tree, out: &mut Findings) -> Option<DataSpec> {
    if key.text.is_empty() || !key.text.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_".contains(letter)) {
        let message = format!("`{}` cannot be the name of data", key.text);
        let hint = "use letters, digits, `-` and `_`, as in `uploads: { paths: /srv/uploads }`";
        out.push(Diagnostic::error(codes::RECIPE_BAD, message, hint).at(key.span, "not a name"));
        return None;
    }
    let what = format!("the data `{}`", key.text);
    let mut map = MapReader::new(tree, &what, out)?;
    let is_of_recipe = author == Author::Recipe;
    let kinds = DataKind::ALL.into_iter().filter(|kind| is_of_recipe || *kind != DataKind::Disposable);
    let kinds: Vec<_> = kinds.map(|kind| (kind.as_str(), kind)).collect();
    let kind = map.field("kind").and_then(|field| field.choice(&kinds, out)).unwrap_or(DataKind::Unique);
    let paths: Vec<Spanned<String>> = map.list("paths", true, out);
    let find: Option<String> = if is_of_recipe { map.optional("find", out) } else { None };
    let observed = observed(author, &mut map).filter(|_| kind != DataKind::Disposable);
    let backup = (kind != DataKind::Disposable).then(|| backup(author, &mut map, out));
    if !is_of_recipe && observed.is_none() {
        map.missing("paths", "name its folders, as in `paths: /srv/uploads`", out);
    } else if is_of_recipe && paths.is_empty() && find.is_none() {
        map.missing("paths", "name its files and folders, or write a command that lists it as `find`", out);
    }
    map.finish(out);
    for path in paths.iter().filter(|path| !path.value.starts_with(['/', '{']) || path.value.contains('*')) {
        let message = format!("`{}` is not an absolute path without wildcards", path.value);
        let hint = "name the folder that contains the data; a recipe can also use `find`";
        out.push(Diagnostic::error(codes::RECIPE_BAD, message, hint).at(path.span, "this path"));
    }
    let script = find_data(paths.iter().map(|path| path.value.as_str()), &find.unwrap_or_default());
    Some(DataSpec { kind, script: Tree::text(script, key.span), observed, backup })
}

/// The compiler checks these values when it has rendered them.
fn observed(author: Author, map: &mut MapReader<'_>) -> Option<Tree> {
    let span = map.span();
    let mut get = |key| map.get(key).filter(|tree| !tree.is_null()).cloned();
    let mut entries: Vec<_> = ["units", "services"].into_iter().filter_map(|key| Some((key, get(key)?))).collect();
    let folders = if author == Author::Recipe { get("folders") } else { None };
    entries.push(("paths", folders.or_else(|| get("paths"))?));
    Some(Tree::map(entries, span))
}

/// The same for the keys that say how it is backed up.
fn backup(author: Author, map: &mut MapReader<'_>, out: &mut Findings) -> Tree {
    let keys = ["save", "load", "verify", "identity", "copy", "exclude", "live", "owners", "may_shrink", "no_backup"];
    let keys = keys.into_iter().chain((author == Author::Recipe).then_some("secrets"));
    let entries: Vec<_> =
        keys.filter_map(|key| Some((key, map.get(key).filter(|it| !it.is_null())?.clone()))).collect();
    let has = |wanted| entries.iter().any(|(key, _)| *key == wanted);
    if has("save") != has("load") {
        map.missing(if has("save") { "load" } else { "save" }, "give both `save` and `load`, or neither", out);
    }
    Tree::map(entries, map.span())
}
