//! Reads recipes, which configure machines for a purpose. A recipe is a folder with `recipe.yaml` and templates. Pure: the
//! caller reads the files and passes their contents.

mod check;
mod condition;
mod copy_source;
mod function;
mod model;
mod read;
mod schema;
mod scripts;
mod systems;

pub use check::ClusterNames;
pub use condition::{is_named_condition, read_condition};
pub use copy_source::{CopySource, is_program, path_below};
pub use function::{Function, RoleFault};
pub use model::{
    AccessSpec, ChangeSpec, CheckSpec, DataSpec, Feature, FileContent, HookKind, HookSpec, Recipe, RecipeFile, Role,
    SecretForm, SecretSpec, SharedFolder, Step, StepKind, Together,
};
pub use read::node_settings::{Copying, Neighbours, read_group};
pub use read::{CopiedFile, RecipeFiles};
pub use schema::{Pattern, Schema, Var, VarKind};
pub use scripts::{FIXED_PLACES, StepForm};
pub use systems::{Support, SupportedSystems, System, Systems};
