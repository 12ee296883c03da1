//! Builds the JSON Schema of cluster files, with the settings of all providers and the names of built-in recipes.

use std::path::Path;

use muster_app::error::Failure;
use muster_cluster::context::Context;
use muster_engine::compile::recipes;
use muster_files::Disk;
use muster_spec::SchemaContext;
use serde_json::Value;

pub fn of_cluster_files(context: &Context) -> Result<Value, Failure> {
    let factories = context.factories()?;
    let providers: Vec<&str> = factories.iter().map(|factory| factory.name()).collect();
    let mut names = Vec::new();
    // Only built-in recipes, so that the same version prints the same schema everywhere.
    for listed in recipes(&*Disk::within(None), Path::new("/")).into_iter().filter(|listed| listed.place.is_none()) {
        let roles = listed.recipe.iter().flat_map(|recipe| recipe.roles.keys());
        let roles: Vec<String> = roles.map(|role| format!("{}/{role}", listed.name)).collect();
        names.extend(if roles.is_empty() { vec![listed.name.clone()] } else { roles });
    }
    let mut schema = muster_spec::schema(&SchemaContext { providers: &providers, recipes: &names });
    for factory in &factories {
        factory.setting_keys().describe(&mut schema["definitions"][muster_spec::provider_definition(factory.name())]);
    }
    muster_spec::add_sections(&mut schema, muster_engine::compile::SECTIONS);
    Ok(schema)
}
