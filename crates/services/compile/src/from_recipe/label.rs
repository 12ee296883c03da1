//! Names a recipe of a group, for messages and templates.

use muster_doc::Spanned;
use muster_spec::RecipeRef;

/// As the file writes it: `slurm/head`.
pub(crate) fn label(Spanned { value: RecipeRef { name, role }, .. }: &Spanned<RecipeRef>) -> String {
    role.as_ref().map_or_else(|| name.clone(), |role| format!("{name}/{role}"))
}
