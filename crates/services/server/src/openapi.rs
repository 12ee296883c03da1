//! Builds the OpenAPI document from the types of the routes. Each part of the controller describes its own routes.

use muster_api::{ApiError, Permission};
use schemars::generate::SchemaSettings;
use schemars::{JsonSchema, SchemaGenerator};
use serde_json::{Map, Value, json};

const SCHEMAS: &str = "/components/schemas/";
/// Types are described differently for reading and for writing. Those of requests are collected here at first.
const INPUTS: &str = "/components/inputs/";
/// Names that the document had before it was generated.
const PUBLISHED_NAMES: [(&str, &str); 4] =
    [("ApiError", "Error"), ("ClusterList", "Clusters"), ("StatusDocument", "Status"), ("ForecastView", "Forecast")];
const ABOUT: &str = "Served by `muster serve` on its Unix socket, and over HTTPS at port 7377. At the socket, root and the user \
    who runs the controller need no token. The names after `token` and `certificate` are the permissions that a request needs: \
    the role `work` has `work`, `read` has `read`, `operate` has `work`, `read` and `operate`, and `admin` has all. A request may \
    have 64 MiB. Responses may get new fields.";

/// The document while it is built.
pub struct Description {
    paths: Map<String, Value>,
    outputs: SchemaGenerator,
    inputs: SchemaGenerator,
}

/// One method of one path.
pub struct Described<'a> {
    operation: &'a mut Value,
    outputs: &'a mut SchemaGenerator,
    inputs: &'a mut SchemaGenerator,
}

impl Default for Description {
    fn default() -> Self {
        let settings = |path: &'static str| SchemaSettings::draft2020_12().with(|it| it.definitions_path = path.into());
        let outputs = settings(SCHEMAS).for_serialize().into_generator();
        Self { paths: Map::new(), outputs, inputs: settings(INPUTS).for_deserialize().into_generator() }
    }
}

impl Description {
    /// `request` is a method and a path, such as `GET /health`.
    pub fn add(&mut self, request: &str, id: &str, summary: &str) -> Described<'_> {
        let (method, path) = request.split_once(' ').expect("a method and a path");
        let error = json!({ "application/json": { "schema": self.outputs.subschema_for::<ApiError>() } });
        let operation = &mut self.paths.entry(path).or_insert(json!({}))[method.to_ascii_lowercase()];
        *operation = json!({
            "operationId": id,
            "summary": summary,
            "security": [],
            "parameters": [],
            "responses": { "default": { "description": "An error", "content": error } },
        });
        Described { operation, outputs: &mut self.outputs, inputs: &mut self.inputs }
    }

    /// For types of responses that no Rust type describes as a whole.
    pub fn outputs(&mut self) -> &mut SchemaGenerator {
        &mut self.outputs
    }

    /// The same for requests.
    pub fn inputs(&mut self) -> &mut SchemaGenerator {
        &mut self.inputs
    }

    pub fn finish(mut self) -> Value {
        let (mut schemas, inputs) = (self.outputs.take_definitions(true), self.inputs.take_definitions(true));
        let mut moves = Vec::new();
        for (name, published) in PUBLISHED_NAMES {
            moves.push((format!("#{SCHEMAS}{name}"), published.to_owned()));
            if let Some(schema) = schemas.remove(name) {
                schemas.insert(published.to_owned(), schema);
            }
        }
        schemas.values_mut().for_each(|schema| visit(schema, &mut allow_new_fields));
        for (name, schema) in inputs {
            let differs = schemas.get(&name).is_some_and(|output| *output != schema);
            let new = if differs { format!("{name}Input") } else { name.clone() };
            moves.push((format!("#{INPUTS}{name}"), new.clone()));
            schemas.insert(new, schema);
        }
        schemas.sort_keys();
        let licence = env!("CARGO_PKG_LICENSE");
        let mut document = json!({
            "openapi": "3.1.0",
            "info": {
                "title": "Muster",
                "version": "1",
                "description": ABOUT,
                "license": { "name": licence, "identifier": licence },
            },
            "servers": [{ "url": "https://localhost:7377" }],
            "paths": self.paths,
            "components": {
                "securitySchemes": {
                    "token": { "type": "http", "scheme": "bearer", "description": "From `muster operator add NAME --role ROLE`" },
                    "certificate": { "type": "mutualTLS", "description": "From `muster operator add NAME --role ROLE --certificate`" },
                },
                "schemas": schemas,
            },
        });
        visit(&mut document, &mut merge_constants);
        visit(&mut document, &mut |object| {
            if let Some((_, name)) = moves.iter().find(|(old, _)| object.get("$ref").is_some_and(|it| it == old)) {
                object.insert("$ref".to_owned(), format!("#{SCHEMAS}{name}").into());
            }
        });
        document
    }
}

fn visit(value: &mut Value, change: &mut dyn FnMut(&mut Map<String, Value>)) {
    match value {
        Value::Object(object) => {
            change(object);
            object.values_mut().for_each(|inner| visit(inner, change));
        }
        Value::Array(items) => items.iter_mut().for_each(|inner| visit(inner, change)),
        _ => {}
    }
}

fn allow_new_fields(schema: &mut Map<String, Value>) {
    if schema.get("additionalProperties") == Some(&false.into()) {
        schema.shift_remove("additionalProperties");
    }
}

/// Writes a choice of texts as one `enum`, which generators of clients understand better than `oneOf`.
fn merge_constants(schema: &mut Map<String, Value>) {
    let Some(choices) = schema.get("oneOf").and_then(Value::as_array) else { return };
    let mut lines = Vec::from_iter(schema.get("description").and_then(Value::as_str).map(|text| format!("{text}\n")));
    let mut values = Vec::new();
    for choice in choices {
        match (choice["const"].as_str(), choice["enum"].as_array()) {
            (Some(value), _) => {
                lines.extend(choice["description"].as_str().map(|text| format!("- `{value}`: {text}")));
                values.push(value.into());
            }
            (None, Some(all)) if all.iter().all(Value::is_string) => values.extend_from_slice(all),
            _ => return,
        }
    }
    schema.shift_remove("oneOf");
    let merged = [("type", "string".into()), ("enum", values.into()), ("description", lines.join("\n").into())];
    schema.extend(merged.map(|(key, value): (&str, Value)| (key.to_owned(), value)));
}

impl Described<'_> {
    /// `None`: any authenticated caller. Without this call, the route is open to everybody.
    pub fn needs(self, permission: impl Into<Option<Permission>>) -> Self {
        let scopes = Vec::from_iter(permission.into());
        self.operation["security"] = json!([{ "token": scopes }, { "certificate": scopes }]);
        self
    }

    pub fn note(self, text: &str) -> Self {
        self.operation["description"] = text.into();
        self
    }

    /// A part of the path, of the type `T`.
    pub fn part<T: JsonSchema>(self, name: &str, description: &str) -> Self {
        let schema = inline::<T>();
        self.parameter(
            json!({ "name": name, "in": "path", "required": true, "description": description, "schema": schema }),
        )
    }

    pub fn idempotency_key(self, description: &str) -> Self {
        let schema = json!({ "type": "string", "minLength": 1, "maxLength": 255 });
        self.parameter(
            json!({ "name": "Idempotency-Key", "in": "header", "description": description, "schema": schema }),
        )
    }

    /// Each field of `Q` is an optional parameter.
    pub fn query<Q: JsonSchema>(mut self) -> Self {
        let mut fields = inline::<Q>();
        for (name, schema) in fields["properties"].as_object_mut().into_iter().flatten() {
            // A query has no null.
            if let Some(first) = schema["anyOf"].get(0).cloned() {
                let description = schema["description"].clone();
                *schema = first;
                schema["description"] = description;
            }
            if let Some(first) = schema["type"].get(0).cloned() {
                schema["type"] = first;
            }
            let object = schema.as_object_mut().expect("fields have types");
            object.retain(|_, value| !value.is_null());
            object
                .get_mut("enum")
                .and_then(Value::as_array_mut)
                .into_iter()
                .for_each(|all| all.retain(|it| !it.is_null()));
            let description = object.shift_remove("description").unwrap_or_else(|| "".into());
            self = self.parameter(json!({ "name": name, "in": "query", "description": description, "schema": schema }));
        }
        self
    }

    fn parameter(self, parameter: Value) -> Self {
        self.operation["parameters"].as_array_mut().expect("it is a list").push(parameter);
        self
    }

    pub fn takes<T: JsonSchema>(self) -> Self {
        let schema = self.inputs.subschema_for::<T>().to_value();
        self.takes_as("application/json", schema)
    }

    pub fn takes_as(self, media_type: &str, schema: Value) -> Self {
        self.operation["requestBody"]["required"] = true.into();
        self.operation["requestBody"]["content"][media_type]["schema"] = schema;
        self
    }

    pub fn returns<T: JsonSchema>(self, status: u16) -> Self {
        self.returns_as::<T>(status, "application/json")
    }

    /// For a stream, `T` is one of its documents.
    pub fn returns_as<T: JsonSchema>(self, status: u16, media_type: &str) -> Self {
        let schema = self.outputs.subschema_for::<T>().to_value();
        self.returns_schema(status, media_type, schema)
    }

    pub fn returns_schema(self, status: u16, media_type: &str, schema: Value) -> Self {
        let this = self.returns_nothing(status);
        this.operation["responses"][status.to_string()]["content"][media_type]["schema"] = schema;
        this
    }

    pub fn returns_nothing(self, status: u16) -> Self {
        let reason = axum::http::StatusCode::from_u16(status).ok().and_then(|status| status.canonical_reason());
        self.operation["responses"][status.to_string()]["description"] = reason.into();
        self
    }
}

fn inline<T: JsonSchema>() -> Value {
    let settings = SchemaSettings::draft2020_12().with(|settings| settings.inline_subschemas = true);
    T::json_schema(&mut settings.into_generator()).to_value()
}
