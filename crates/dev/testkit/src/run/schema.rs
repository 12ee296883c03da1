//! Checks the output of `--json` against its published schema.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use boon::{Compiler, SchemaIndex, Schemas};
use parking_lot::Mutex;
use serde_json::{Map, Value, json};

const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/output.schema.json");
/// Keywords whose subschemas apply to the same value as the schema that contains them.
const SAME_VALUE: [&str; 3] = ["anyOf", "oneOf", "allOf"];
/// Documents that every command may print: it may have failed, or found errors in a file.
const FAILURES: [&str; 2] = ["error", "validate"];
/// Most words in the name of a command, as in `task schedule ls`.
const WORDS_MAX: usize = 3;

struct Published {
    dialect: Value,
    definitions: Map<String, Value>,
    /// Keyed by document. Each test is a process, and compiling all schemas would take longer than most tests.
    compiled: Mutex<BTreeMap<String, (Schemas, SchemaIndex)>>,
}

/// Why a document is not valid output of this command; `is_line`: as a line of `--jsonl`.
pub(super) fn complaint(command: &str, document: &Value, is_line: bool) -> Option<String> {
    static PUBLISHED: OnceLock<Published> = OnceLock::new();
    let published = PUBLISHED.get_or_init(Published::read);
    let Some(name) = published.name(command) else { return Some(format!("no schema is published: {FILE}")) };
    let own_line = format!("{name}-line");
    let lines: &[&str] = if is_line { &[&own_line, "up-line"] } else { &[] };
    let mut complaints = String::new();
    for name in [name.as_str()].iter().chain(lines).chain(&FAILURES).filter(|name| published.has_document(name)) {
        let mut compiled = published.compiled.lock();
        let (schemas, index) = compiled.entry((*name).to_owned()).or_insert_with(|| published.compile(name));
        match schemas.validate(document, *index) {
            Ok(()) => return None,
            Err(error) => complaints.extend([error.to_string(), "\n".to_owned()]),
        }
    }
    Some(format!("{complaints}hint: `cargo xtask generate` publishes what was changed on purpose"))
}

impl Published {
    fn read() -> Self {
        let text = fs_err::read_to_string(FILE).expect("schemas are published");
        let mut published: Value = serde_json::from_str(&text).expect("a schema is JSON");
        let definitions = published["$defs"].as_object_mut().expect("all documents are in one schema");
        let definitions = std::mem::take(definitions);
        Self { dialect: published["$schema"].take(), definitions, compiled: Mutex::default() }
    }

    /// Definitions of documents are named after their commands, those of their parts after types.
    fn has_document(&self, name: &str) -> bool {
        name.starts_with(|letter: char| letter.is_ascii_lowercase()) && self.definitions.contains_key(name)
    }

    fn compile(&self, document: &str) -> (Schemas, SchemaIndex) {
        let mut needed = Map::new();
        let mut waiting = vec![document];
        while let Some(name) = waiting.pop() {
            if !needed.contains_key(name) {
                add_references(&self.definitions[name], &mut waiting);
                let mut definition = self.definitions[name].clone();
                close(&mut definition, self.has_document(name));
                needed.insert(name.to_owned(), definition);
            }
        }

        let mut compiler = Compiler::new();
        compiler
            .add_resource(FILE, json!({ "$schema": self.dialect, "$defs": needed }))
            .expect("it was not there before");
        let mut schemas = Schemas::new();
        let index = compiler.compile(&format!("{FILE}#/$defs/{document}"), &mut schemas);
        (schemas, index.unwrap_or_else(|error| panic!("{document} has no right schema: {error:#}")))
    }

    /// The name of the schema: the first words of the command line that form a command, which may end with a flag.
    fn name(&self, command: &str) -> Option<String> {
        // Two schemas are not named like their commands.
        let command = command.replace(" node addresses", " hosts").replace(" node set ", " nodes ");
        let words = command.split_whitespace().skip_while(|word| !word.ends_with("muster")).skip(1);
        let words: Vec<&str> = words.collect();
        let names = (0..words.len()).flat_map(|start| {
            let longest = WORDS_MAX.min(words.len() - start);
            (1..=longest).rev().map(move |length| (start, length))
        });
        let mut names = names.map(|(start, length)| words[start..start + length].join("-").replace("---", "-"));
        names.find(|name| self.has_document(name))
    }
}

/// Adds the names of the definitions to which a schema refers directly.
fn add_references<'a>(schema: &'a Value, names: &mut Vec<&'a str>) {
    match schema {
        Value::Object(entries) => {
            names.extend(schema["$ref"].as_str().and_then(|target| target.strip_prefix("#/$defs/")));
            entries.values().for_each(|inner| add_references(inner, names));
        }
        Value::Array(items) => items.iter().for_each(|inner| add_references(inner, names)),
        _ => {}
    }
}

/// Rejects unknown fields. The published schema allows them, since new fields may be added.
fn close(schema: &mut Value, is_whole: bool) {
    let Some(schema) = schema.as_object_mut() else { return };
    if is_whole && SAME_VALUE.iter().chain(&["$ref", "properties"]).any(|key| schema.contains_key(*key)) {
        schema.insert("unevaluatedProperties".to_owned(), false.into());
    }
    for (key, value) in schema {
        match (key.as_str(), value) {
            ("properties", Value::Object(fields)) => fields.values_mut().for_each(|field| close(field, true)),
            ("prefixItems", Value::Array(items)) => items.iter_mut().for_each(|item| close(item, true)),
            ("items" | "additionalProperties", value) => close(value, true),
            (key, Value::Array(parts)) if SAME_VALUE.contains(&key) => {
                for part in parts {
                    close(part, false);
                }
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn every_document_has_a_valid_schema() {
        let published = Published::read();
        let documents = published.definitions.keys().filter(|name| published.has_document(name));
        let compiled: Vec<_> = documents.map(|name| published.compile(name)).collect();
        assert!(compiled.len() > 50);
    }

    #[test]
    fn fields_are_neither_missing_nor_new_nor_of_another_type() {
        let right = json!({ "version": 1, "from": "web-1", "rtt": [{ "to": "web-2", "rtt_ms": 0.5 }] });
        let complaint = |document: &Value| complaint("muster -c demo rtt web-1 --json", document, false);
        assert_eq!(complaint(&right), None);
        for (place, value) in [("/rtt/0", json!({ "to": "web-2" })), ("/version", json!("1")), ("/rtt", Value::Null)] {
            let mut wrong = right.clone();
            *wrong.pointer_mut(place).unwrap() = value;
            assert!(complaint(&wrong).is_some(), "{wrong}");
        }
        for place in ["", "/rtt/0"] {
            let mut wrong = right.clone();
            wrong.pointer_mut(place).unwrap()["new"] = json!(1);
            assert!(complaint(&wrong).is_some(), "{wrong}");
        }
    }

    #[test]
    fn parts_that_are_one_object_do_not_refuse_each_other_s_fields() {
        let event =
            json!({ "v": 1, "at": "2026-01-01T00:00:00Z", "run": "r", "type": "warning", "node": null, "message": "" });
        assert_eq!(complaint("muster scale web=2 --jsonl", &event, true), None);
        let mut wrong = event;
        wrong["new"] = json!(1);
        assert!(complaint("muster scale web=2 --jsonl", &wrong, true).is_some());
        assert!(complaint("muster nothing --json", &json!({}), false).is_some());
    }
}
