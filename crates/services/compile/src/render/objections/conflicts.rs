//! Finds the files and steps that two recipes give to one node, by their rendered paths and names.

use std::collections::HashMap;

use muster_cloudinit::plain_path;
use muster_doc::{Diagnostic, Tree, codes};
use muster_recipe::CopySource;

use crate::group::{Group, Part};
use crate::merge::kind_of;
use crate::render::origins::recipe_of;
use crate::render::parts::name_of;

/// The other kinds of steps add up, or do the same for both recipes.
const EXCLUSIVE: [&str; 8] = ["archives", "downloads", "ensure", "git", "links", "pip", "reload", "repositories"];

/// What the recipes of a node have so far, by its description.
#[derive(Default)]
pub(super) struct Claims<'g>(HashMap<String, Claim<'g>>);

struct Claim<'g> {
    recipe: &'g String,
    config: Tree,
    copy: Option<&'g CopySource>,
}

impl<'g> Claims<'g> {
    /// Objects if another recipe wants something else in the same place.
    pub(super) fn add(&mut self, group: &'g Group, part: &'g Part, config: &Tree) -> Option<Diagnostic> {
        let (recipe, what, copy) = (recipe_of(group, part)?, description(part, config)?, part.copy.as_ref());
        let first = self.0.entry(what.clone()).or_insert_with(|| Claim { recipe, config: config.clone(), copy });
        if first.recipe == recipe || first.config.same(config) && first.copy == copy {
            return None;
        }
        let message = format!("`{}` and `{recipe}` both use {what}", first.recipe);
        let hint = "give their variables different values, or put them into different groups";
        let found = Diagnostic::error(codes::RECIPE_CONFLICT, message, hint).at(config.span, "here");
        Some(found.related(first.config.span, "and here"))
    }
}

fn description(part: &Part, config: &Tree) -> Option<String> {
    let name = name_of(config)?;
    if config.get("write_files").is_some() {
        return part.path.as_ref().map(|_| format!("the file `{}`", plain_path(name)));
    }
    let kind = kind_of(config.get("muster")?.get("reload")?.as_seq()?.first()?).unwrap_or("reload");
    EXCLUSIVE.contains(&kind).then(|| format!("`{name}` of `{kind}`"))
}
