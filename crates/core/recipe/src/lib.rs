//! Reads recipes, which configure machines for a purpose. A recipe is a folder with `recipe.yaml` and templates. Pure: the
//! caller reads the files and passes their contents.

mod check;
mod function;
mod model;
mod read;
mod schema;

pub use check::ClusterNames;
pub use function::{Function, RoleFault};
pub use model::{HookSpec, Recipe, RecipeFile, Role, SecretForm, SecretSpec, SharedFolder};
pub use schema::{Pattern, Schema, Var, VarKind};
