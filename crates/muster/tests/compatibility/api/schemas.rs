//! Validates JSON against the schemas of the release. Those of answers allow new fields, but no new values of enums.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::release;

/// The name of the document within the validator.
const LOCATION: &str = "urn:muster:released";

/// A released document that contains schemas.
pub(super) struct Schemas {
    document: Value,
    compiler: boon::Compiler,
    compiled: boon::Schemas,
}

impl Schemas {
    pub(super) fn openapi() -> Self {
        Self::read("openapi/controller.json")
    }

    /// Those of `--json` and `--jsonl`.
    pub(super) fn of_commands() -> Self {
        Self::read("docs/reference/output.schema.json")
    }

    fn read(path: &str) -> Self {
        let document: Value = serde_json::from_str(&release::read(path)).unwrap();
        let mut compiler = boon::Compiler::new();
        compiler.add_resource(LOCATION, document.clone()).unwrap();
        Self { document, compiler, compiled: boon::Schemas::new() }
    }

    pub(super) fn operation_kinds(&self) -> BTreeSet<String> {
        let paths = self.document["paths"].as_object().unwrap().keys();
        let kinds = paths.filter_map(|path| path.strip_prefix("/api/v1/operations/"));
        kinds.filter(|kind| !kind.starts_with("{id}")).map(str::to_owned).collect()
    }

    pub(super) fn assert_request(&mut self, route: &str, body: &Value) {
        let reference = reference(&self.document["paths"][route]["post"]["requestBody"]);
        self.assert_valid(&reference, body);
    }

    pub(super) fn assert_answer(&mut self, route: &str, body: &Value) {
        let reference = reference(&self.document["paths"][route]["get"]["responses"]["200"]);
        self.assert_valid(&reference, body);
    }

    /// `reference` is the place of the schema in the document, such as `#/$defs/status`.
    pub(super) fn assert_valid(&mut self, reference: &str, value: &Value) {
        let schema = self.compiler.compile(&format!("{LOCATION}{reference}"), &mut self.compiled).unwrap();
        if let Err(error) = self.compiled.validate(value, schema) {
            panic!("the released schema refuses this JSON: {error}\n{value}");
        }
    }
}

fn reference(body: &Value) -> String {
    let reference = body["content"]["application/json"]["schema"]["$ref"].as_str();
    reference.unwrap_or_else(|| panic!("the release has no named schema for this body: {body}")).to_owned()
}
