//! Finds the modules of crates, and the paths that their files use.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use syn::buffer::{Cursor, TokenBuffer};
use syn::visit::{self, Visit};
use syn::{Attribute, ItemMod, ItemUse, Macro, UseTree, Visibility};

use super::file::File;

/// The path from the root of the crate to a module or an item.
pub(super) type Names = Vec<String>;

/// The paths in a file, apart from those in its tests. They are relative to the file's module.
#[derive(Default)]
pub(super) struct Found {
    /// Those of private `use` items, each with the name that it gets.
    pub(super) imports: Vec<(String, Names)>,
    /// The same for `pub use`.
    pub(super) exports: Vec<(String, Names)>,
    pub(super) in_code: Vec<Names>,
    pub(super) in_macros: Vec<Names>,
    /// The number of modules within the file around the current item.
    depth: usize,
}

/// The `src` folder of a file's crate, and the file's module. Tests may import anything.
pub(super) fn module_of(path: &Path) -> Option<(PathBuf, Names)> {
    let names: Vec<&str> = path.iter().filter_map(OsStr::to_str).collect();
    let start = names.iter().position(|name| *name == "src")? + 1;
    let mut module: Names = names[start..].iter().map(|name| name.trim_end_matches(".rs").to_owned()).collect();
    if module.iter().any(|name| name == "tests") {
        return None;
    }
    module.pop_if(|name| name == "mod");
    if matches!(&*module, [name] if name == "lib" || name == "main") {
        module.clear();
    }
    Some((names[..start].iter().collect(), module))
}

/// The path from the root of the crate; `None` for items of other crates.
pub(super) fn absolute(path: &[String], module: &Names, files: &BTreeMap<Names, &File>) -> Option<Names> {
    let ups = path.iter().take_while(|name| *name == "super").count();
    match path.first()?.as_str() {
        "crate" => Some(path[1..].to_vec()),
        "self" => Some([module, &path[1..]].concat()),
        "super" => Some([&module[..module.len().saturating_sub(ups)], &path[ups..]].concat()),
        name => {
            let child = [&module[..], &[name.to_owned()]].concat();
            files.contains_key(&child).then(|| [module, path].concat())
        }
    }
}

impl Found {
    pub(super) fn of(file: &File) -> Result<Self> {
        let syntax =
            syn::parse_file(&file.text).with_context(|| format!("{} cannot be parsed", file.path.display()))?;
        let mut found = Self::default();
        found.visit_file(&syntax);
        Ok(found)
    }

    /// Drops each `super` that only leaves a module within the file.
    fn relative_to_file(&self, mut path: Names) -> Names {
        let inner = path.iter().take_while(|name| *name == "super").count().min(self.depth);
        path.drain(..inner);
        path
    }

    /// The arguments of a macro have no syntax tree, so this collects all names that `::` joins.
    fn add_tokens(&mut self, mut cursor: Cursor<'_>) {
        let mut path = Names::new();
        while let Some((_, next)) = cursor.token_tree() {
            if let Some((name, after)) = cursor.ident() {
                path.push(name.to_string());
                if let Some(rest) = after_colon(after).and_then(after_colon) {
                    cursor = rest;
                    continue;
                }
            } else if let Some((inside, ..)) = cursor.any_group() {
                self.add_tokens(inside);
            }

            let ended = std::mem::take(&mut path);
            if ended.len() > 1 {
                self.in_macros.push(self.relative_to_file(ended));
            }
            cursor = next;
        }
    }
}

impl<'ast> Visit<'ast> for Found {
    fn visit_item_mod(&mut self, item: &'ast ItemMod) {
        if !item.attrs.iter().any(is_test) {
            self.depth += 1;
            visit::visit_item_mod(self, item);
            self.depth -= 1;
        }
    }

    fn visit_item_use(&mut self, item: &'ast ItemUse) {
        let mut names = Vec::new();
        leaves(&item.tree, &mut Vec::new(), &mut names);
        for (name, path) in names {
            let path = self.relative_to_file(path);
            let list = if matches!(item.vis, Visibility::Inherited) { &mut self.imports } else { &mut self.exports };
            list.push((name, path));
        }
    }

    fn visit_path(&mut self, path: &'ast syn::Path) {
        let names = path.segments.iter().map(|segment| segment.ident.to_string()).collect();
        self.in_code.push(self.relative_to_file(names));
        visit::visit_path(self, path);
    }

    fn visit_macro(&mut self, call: &'ast Macro) {
        self.add_tokens(TokenBuffer::new2(call.tokens.clone()).begin());
        visit::visit_macro(self, call);
    }

    /// `pub(in crate::a)` imports nothing.
    fn visit_visibility(&mut self, _: &'ast Visibility) {}
}

fn after_colon(cursor: Cursor<'_>) -> Option<Cursor<'_>> {
    cursor.punct().filter(|(mark, _)| mark.as_char() == ':').map(|(_, rest)| rest)
}

fn is_test(attribute: &Attribute) -> bool {
    attribute.path().is_ident("cfg") && attribute.parse_args::<syn::Path>().is_ok_and(|path| path.is_ident("test"))
}

fn leaves(tree: &UseTree, before: &mut Names, found: &mut Vec<(String, Names)>) {
    match tree {
        UseTree::Path(path) => {
            before.push(path.ident.to_string());
            leaves(&path.tree, before, found);
            before.pop();
        }
        UseTree::Name(name) if name.ident == "self" => {
            found.push((before.last().cloned().unwrap_or_default(), before.clone()));
        }
        UseTree::Name(name) => found.push((name.ident.to_string(), [&before[..], &[name.ident.to_string()]].concat())),
        UseTree::Rename(name) => {
            let last = (name.ident != "self").then(|| name.ident.to_string());
            found.push((name.rename.to_string(), before.iter().cloned().chain(last).collect()));
        }
        UseTree::Glob(_) => found.push(("*".to_owned(), before.clone())),
        UseTree::Group(group) => group.items.iter().for_each(|tree| leaves(tree, before, found)),
    }
}
