//! Describes the routes of operations.

use muster_api::Permission::Operate;
use muster_app::document::DocumentType;
use muster_client::operation::{Answer, EventPage, Operation, OperationList};
use muster_client::request::{File, KINDS, Kind, Options};
use muster_server::Description;
use schemars::{JsonSchema as _, SchemaGenerator};
use serde_json::{Map, Value, json};

use super::outcome::{FILES, RESULTS};
use super::routes::{EventsQuery, ListQuery};

const ID: &str = "The operation";
const KEY: &str = "For a week, a repeated request of the same caller with this key starts nothing, and returns the operation \
                   of the first (200); another request is refused (422)";

pub(crate) fn describe(api: &mut Description, documents: fn(&str) -> Option<&'static DocumentType>) {
    for kind in KINDS {
        describe_start(api, kind);
    }
    api.add("GET /api/v1/operations", "listOperations", "The operations of the last week, newest first")
        .needs(Operate)
        .query::<ListQuery>()
        .returns::<OperationList>(200);
    api.add("GET /api/v1/operations/{id}", "showOperation", "The state of an operation")
        .needs(Operate)
        .part::<String>("id", ID)
        .returns::<Operation>(200);
    api.add("GET /api/v1/operations/{id}/events", "operationEvents", "The next events of an operation, and its state")
        .needs(Operate)
        .part::<String>("id", ID)
        .query::<EventsQuery>()
        .returns::<EventPage>(200);
    let result = result_schema(api.outputs(), documents);
    api.add("GET /api/v1/operations/{id}/result", "operationResult", "The result of an operation that has ended")
        .needs(Operate)
        .part::<String>("id", ID)
        .returns_schema(200, "application/json", result);
    api.add("POST /api/v1/operations/{id}/answer", "answerOperation", "Answers the question of an operation")
        .needs(Operate)
        .part::<String>("id", ID)
        .takes::<Answer>()
        .returns::<Operation>(200);
    api.add("POST /api/v1/operations/{id}/cancel", "cancelOperation", "Asks an operation to stop")
        .needs(Operate)
        .note("A run finishes its current steps first. A second request stops it at once.")
        .part::<String>("id", ID)
        .returns::<Operation>(200);
}

fn describe_start(api: &mut Description, kind: &Kind) {
    let capitalised = |word: &str| word[..1].to_ascii_uppercase() + &word[1..];
    let name: String = kind.name.split('-').map(capitalised).collect();
    let mut schema = (kind.schema)(api.inputs()).to_value();
    let options = Options::json_schema(api.inputs()).to_value();
    for field in Options::FIELDS {
        schema["properties"][field] = options["properties"][field].clone();
    }
    let about = schema["description"].as_str().unwrap_or_default().to_owned();
    let body = define(api.inputs(), &format!("{name}Request"), schema);
    let summary = about.split('.').next().unwrap_or_default();
    let is_for_admins = matches!(kind.name, "ca-revoke" | "transfer-cancel");
    let note = if is_for_admins { format!("{about} It also needs the permission `admin`.") } else { about.clone() };
    api.add(&format!("POST /api/v1/operations/{}", kind.name), &format!("start{name}"), summary)
        .needs(Operate)
        .note(&note)
        .idempotency_key(KEY)
        .takes_as("application/json", body)
        .returns::<Operation>(202)
        .returns::<Operation>(200);
}

fn result_schema(generator: &mut SchemaGenerator, documents: fn(&str) -> Option<&'static DocumentType>) -> Value {
    let mut properties = Map::new();
    for result in RESULTS {
        let schema = (documents(result.document).expect("commands declare their documents").schema)(generator);
        properties.insert(result.field.to_owned(), define(generator, result.type_name, schema.to_value()));
    }
    properties.insert(FILES.to_owned(), generator.subschema_for::<Vec<File>>().to_value());
    let about = "What the command prints with `--json`, in the field for its kind; nothing if the operation failed before it had \
                 a result. `files` are those that a copy has fetched.";
    define(generator, "OperationResult", json!({ "description": about, "type": "object", "properties": properties }))
}

/// Adds a named schema, and returns a reference to it.
fn define(generator: &mut SchemaGenerator, name: &str, schema: Value) -> Value {
    generator.definitions_mut().insert(name.to_owned(), schema);
    json!({ "$ref": format!("#{}{name}", generator.settings().definitions_path) })
}
