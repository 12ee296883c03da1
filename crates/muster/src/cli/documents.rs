//! Lists the documents that `--json` and `--jsonl` print. Each is a type, and its schema is generated from the type.
//!
//! Commands of Serf and Occopus print what the original programs print, and answers of a controller are passed on
//! unchanged: the printer treats both as text.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use muster_app::document::DocumentType;
use schemars::Schema;
use schemars::generate::SchemaSettings;
use schemars::transform::{RecursiveTransform, Transform as _};

use crate::commands::LISTED;

/// The name of the schema that contains all documents.
pub(crate) const ALL: &str = "all";

/// The documents of all commands, and that of errors.
fn all() -> impl Iterator<Item = &'static DocumentType> {
    let of_commands = LISTED.iter().flat_map(|listed| listed.documents).copied();
    std::iter::once(muster_console::documents::DOCUMENTS).chain(of_commands).flatten()
}

pub(crate) fn find(name: &str) -> Option<&'static DocumentType> {
    all().find(|document| document.name == name)
}

/// In alphabetical order.
pub(crate) fn names() -> Vec<&'static str> {
    let mut names: Vec<&str> = all().map(|document| document.name).collect();
    names.sort_unstable();
    names
}

/// Returns the schema of one document, or of all of them with a definition for each; `None` if the name is unknown.
pub(crate) fn schema(name: &str) -> Option<Schema> {
    let mut generator = SchemaSettings::draft2020_12().for_serialize().into_generator();
    let mut schema = schemars::json_schema!({ "$schema": generator.settings().meta_schema, "title": name });
    let mut definitions = serde_json::Map::new();
    if name == ALL {
        schema.insert("title".to_owned(), "What muster prints with --json".into());
        let how = "Each document has a definition named after its command, as in `#/$defs/task-ls`.";
        schema.insert("description".to_owned(), how.into());
        // The first document of each type has the definition; others refer to it.
        let mut first = HashMap::new();
        for DocumentType { name, id, schema } in all() {
            let definition = match first.entry(id()) {
                Entry::Occupied(first) => serde_json::json!({ "$ref": format!("#/$defs/{}", first.get()) }),
                Entry::Vacant(place) => {
                    place.insert(*name);
                    schema(&mut generator).into()
                }
            };
            definitions.insert((*name).to_owned(), definition);
        }
    } else {
        let document = find(name)?;
        let made = (document.schema)(&mut generator).as_object().cloned().unwrap_or_default();
        made.into_iter().for_each(|(key, value)| drop(schema.insert(key, value)));
    }
    definitions.extend(generator.take_definitions(false));
    definitions.sort_keys();
    schema.insert("$defs".to_owned(), definitions.into());
    // Documents may get new fields, which readers must ignore.
    let mut open = RecursiveTransform(|schema: &mut Schema| {
        if schema.get("additionalProperties") == Some(&false.into()) {
            schema.remove("additionalProperties");
        }
    });
    open.transform(&mut schema);
    Some(schema)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn definition_names_are_unique() {
        let schema = schema(ALL).unwrap();
        let definitions = schema.get("$defs").unwrap().as_object().unwrap();
        // schemars adds a number to the name of a second type with the same name.
        let numbered: Vec<&String> = definitions.keys().filter(|name| name.ends_with(char::is_numeric)).collect();
        assert!(numbered.is_empty(), "{numbered:?}");
        assert!(names().iter().all(|name| definitions.contains_key(*name)));
    }
}
