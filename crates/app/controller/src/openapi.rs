//! Assembles the OpenAPI document of the controller.

use muster_app::document::DocumentType;
use muster_server::{Controller, Description};
use serde_json::Value;

use crate::{clusters, commands, identity, monitoring, operations, own_host, reconcilers};

/// `documents` finds the type of what a command prints, which is also the result of its operation.
pub fn document(documents: fn(&str) -> Option<&'static DocumentType>) -> Value {
    let mut api = Description::default();
    Controller::describe(&mut api);
    identity::describe(&mut api);
    clusters::describe(&mut api);
    monitoring::describe(&mut api);
    reconcilers::describe(&mut api);
    operations::describe(&mut api, documents);
    commands::describe(&mut api);
    own_host::describe(&mut api);
    muster_server::tasks::describe(&mut api);
    api.finish()
}
