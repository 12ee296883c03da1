//! Reads the keys that groups, recipes and features have in common.

use std::collections::BTreeSet;

use muster_doc::read::{Findings, MapReader};
use muster_doc::{Spanned, Tree};

use super::{data, files, parts, steps};
use crate::{CopySource, FileContent, RecipeFile, Role, StepKind};

/// The files next to a recipe or a cluster file. The methods report what cannot be read.
pub trait Neighbours {
    /// A scalar whose span points into that file.
    fn template(&mut self, name: &Spanned<String>, out: &mut Findings) -> Option<Tree>;

    fn bytes(&mut self, name: &Spanned<String>, out: &mut Findings) -> Option<Spanned<Vec<u8>>>;

    /// `follows_links` is what the entry says.
    fn copying(&mut self, name: &Spanned<String>, follows_links: Option<bool>, out: &mut Findings) -> Copying;

    /// The sorted paths of the files below a folder. `None` if it is no folder.
    fn below(&mut self, folder: &Spanned<String>, out: &mut Findings) -> Option<Vec<String>>;
}

/// How a `source` reaches the nodes.
pub enum Copying {
    ByHash(CopySource),
    /// Its files are read one by one.
    InDocument,
    Refused,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Author {
    Group,
    Recipe,
}

/// Reads the settings of `all` and those of a group, in this order. A later entry replaces one with the same name, but
/// the lines of a file add up.
pub fn read_group(settings: &[Tree], neighbours: &mut dyn Neighbours, out: &mut Findings) -> Vec<Role> {
    let mut roles: Vec<Role> = Vec::new();
    for tree in settings {
        let Some(mut map) = MapReader::new(tree, "the group", out) else { continue };
        let mut role = read(Author::Group, &mut map, neighbours, out);
        role.data = data::read(Author::Group, &mut map, out);
        for step in &mut role.steps {
            let flag = match step.kind {
                StepKind::Repository => "first",
                StepKind::Unit => "keep_running",
                _ => continue,
            };
            step.settings.push((flag, Tree::plain("true", step.name.span)));
        }
        for earlier in &mut roles {
            drop_replaced(earlier, &role);
        }
        roles.push(role);
    }
    roles
}

/// The compiler takes replaced files out of an earlier tree, once it knows their paths on the node.
fn drop_replaced(earlier: &mut Role, later: &Role) {
    let replacing =
        || later.steps.iter().filter(|step| step.kind != StepKind::Lines && step.each.is_none() && step.when.is_none());
    let (trees, files): (Vec<_>, Vec<_>) = later
        .files
        .iter()
        .filter(|file| file.each.is_none() && file.when.is_none())
        .partition(|file| tree_of(file).is_some());
    let others = replacing().filter(|step| step.kind.is_of_path() && step.kind != StepKind::Attributes);
    let paths: BTreeSet<&String> =
        files.iter().map(|file| &file.path.value).chain(others.map(|step| &step.name.value)).collect();
    let is_replaced = |path: &String| {
        paths.contains(path)
            || trees.iter().any(|file| tree_of(file).is_some_and(|it| it.writes(&file.path.value, path.as_bytes())))
    };

    earlier.data.retain(|name, _| !later.data.contains_key(name));
    earlier.files.retain(|file| tree_of(file).is_some() || !is_replaced(&file.path.value));
    earlier.steps.retain(|old| {
        !(old.kind.is_of_path() && is_replaced(&old.name.value)
            || replacing().any(|new| new.kind == old.kind && new.name.value == old.name.value))
    });
}

fn tree_of(file: &RecipeFile) -> Option<&CopySource> {
    if let FileContent::Copy(tree @ CopySource::Tree { .. }) = &file.content { Some(tree) } else { None }
}

pub(super) fn read(
    author: Author,
    map: &mut MapReader<'_>,
    neighbours: &mut dyn Neighbours,
    out: &mut Findings,
) -> Role {
    let mut role = Role {
        packages: map.get("packages").filter(|tree| !tree.is_null()).cloned(),
        users: map.get("users").filter(|tree| !tree.is_null()).cloned(),
        reload: parts::reload(map, out),
        ..Role::default()
    };
    files::Reader { author, role: &mut role, neighbours, out }.read(map);
    for kind in [StepKind::Repository, StepKind::FileSystem, StepKind::Ensure, StepKind::Unit] {
        role.steps.extend(steps::of_kind(kind, map, neighbours, out));
    }
    role
}
