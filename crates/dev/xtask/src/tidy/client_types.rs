//! Checks that the types which the Rust client takes from other crates can grow without breaking its users.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result};
use syn::visit::Visit;
use syn::{Attribute, Field, Fields, Item, Visibility};

use super::file::File;

const CLIENT: &str = "crates/clients/client/src";
const SHARED: [&str; 3] = ["crates/base/types/src", "crates/base/task/src", "crates/ports/api/src"];
const MARK: &str = r#"#[cfg_attr(not(feature = "exhaustive"), non_exhaustive)]"#;

/// A public type of a shared crate.
struct Type {
    name: String,
    path: String,
    /// A literal or a `match` of a user would break if the type grew.
    is_closed: bool,
    /// The names in the types of its public fields.
    uses: BTreeSet<String>,
}

pub(super) fn complaints(files: &[File]) -> Result<Vec<String>> {
    let mut imported = Names::default();
    let mut types = Vec::new();
    for file in files {
        if file.path.starts_with(CLIENT) {
            imported.visit_file(&parse(file)?);
        } else if SHARED.iter().any(|folder| file.path.starts_with(folder)) {
            types.extend(parse(file)?.items.iter().filter_map(|item| Type::of(file, item)));
        }
    }

    let mut complaints = Vec::new();
    let mut reached = imported.0;
    while let Some(at) = types.iter().position(|found| reached.contains(&found.name)) {
        let Type { name, path, is_closed, uses } = types.swap_remove(at);
        reached.extend(uses);
        if is_closed {
            complaints.push(format!("{path}: users of the Rust client see `{name}`; give it `{MARK}`"));
        }
    }
    Ok(complaints)
}

fn parse(file: &File) -> Result<syn::File> {
    syn::parse_file(&file.text).with_context(|| format!("cannot parse {}", file.path.display()))
}

impl Type {
    fn of(file: &File, item: &Item) -> Option<Self> {
        let is_public = |field: &&Field| matches!(field.vis, Visibility::Public(_));
        let (name, is_closed, fields): (_, _, Vec<&Field>) = match item {
            Item::Struct(found) if matches!(found.vis, Visibility::Public(_)) => {
                let is_literal =
                    matches!(found.fields, Fields::Named(_)) && found.fields.iter().all(|it| is_public(&it));
                (&found.ident, is_literal && !is_marked(&found.attrs), found.fields.iter().filter(is_public).collect())
            }
            Item::Enum(found) if matches!(found.vis, Visibility::Public(_)) => {
                let fields = found.variants.iter().flat_map(|variant| &variant.fields);
                (&found.ident, !is_marked(&found.attrs), fields.collect())
            }
            _ => return None,
        };

        let mut uses = Names::default();
        for field in fields {
            uses.visit_type(&field.ty);
        }
        Some(Self { name: name.to_string(), path: file.path.display().to_string(), is_closed, uses: uses.0 })
    }
}

fn is_marked(attributes: &[Attribute]) -> bool {
    let mut lists = attributes.iter().filter_map(|attribute| attribute.meta.require_list().ok());
    lists.any(|list| list.tokens.to_string().ends_with("non_exhaustive"))
}

/// The names that a type mentions, or that a file imports from the shared crates.
#[derive(Default)]
struct Names(BTreeSet<String>);

impl Visit<'_> for Names {
    fn visit_item(&mut self, item: &Item) {
        match item {
            Item::Use(import) if matches!(&import.tree, syn::UseTree::Path(path) if path.ident.to_string().starts_with("muster_")) =>
            {
                self.visit_item_use(import);
            }
            Item::Mod(module) => module.content.iter().flat_map(|(_, items)| items).for_each(|it| self.visit_item(it)),
            _ => {}
        }
    }

    fn visit_ident(&mut self, name: &syn::Ident) {
        self.0.insert(name.to_string());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_type_is_found_through_the_fields_of_another() {
        let shared = format!(
            "{MARK} pub struct Status {{ pub nodes: Vec<Node>, pub id: Id }}
             pub struct Node {{ pub name: String }} pub struct Id(pub u64); pub enum Unseen {{ One }}"
        );
        let files = [
            File {
                path: format!("{CLIENT}/lib.rs").into(),
                text: "pub mod api { pub use muster_api::Status; }".into(),
            },
            File { path: format!("{}/lib.rs", SHARED[2]).into(), text: shared },
        ];
        let found = complaints(&files).unwrap();
        assert!(found.len() == 1 && found[0].contains("`Node`"), "{found:?}");
    }
}
