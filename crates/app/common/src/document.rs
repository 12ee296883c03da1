//! Common parts of the documents of `--json` and `--jsonl`.

use std::borrow::Cow;
use std::time::Duration;

use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::Serialize;

/// A type that can be printed as JSON. Implemented by `documents!`.
pub trait Document: Serialize + JsonSchema {}

/// A type of documents, as `muster file schema` lists it.
#[derive(Debug, Clone, Copy)]
pub struct DocumentType {
    /// Named after the command that prints it; `-line` is a line of `--jsonl` where it differs from the `--json` document.
    pub name: &'static str,
    /// Identifies the type: several commands may print the same.
    pub id: fn() -> Cow<'static, str>,
    pub schema: fn(&mut SchemaGenerator) -> Schema,
}

impl DocumentType {
    pub const fn of<T: Document>(name: &'static str) -> Self {
        Self { name, id: T::schema_id, schema: T::json_schema }
    }
}

/// Declares types of a crate as documents, and lists them: a type that is not in a list cannot be printed as JSON.
#[macro_export]
macro_rules! documents {
    ($(#[$attribute:meta])* $visibility:vis const $list:ident: $($($name:literal)|+ => $type:ty,)+) => {
        $(impl $crate::document::Document for $type {})+

        $(#[$attribute])*
        $visibility const $list: &[$crate::document::DocumentType] = &[$($($crate::document::DocumentType::of::<$type>($name)),+),+];
    };
}

// The commands that print them have them in their declarations.
impl Document for muster_api::Event {}
impl Document for muster_api::EventBody {}
impl Document for muster_api::InfoReply {}
impl Document for muster_api::LogLine {}
impl Document for muster_api::MonitorEvent {}
impl Document for muster_engine::DriftReport {}
impl Document for muster_task::LogEvent {}
impl Document for crate::outcome::RunResult<'_> {}
impl Document for Vec<muster_doc::DiagnosticDocument<'_>> {}

/// The version of a document. It increases if fields are removed or change their meaning, but not for new fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, JsonSchema)]
pub struct Version(u32);

pub const VERSION: Version = Version(1);

/// Durations in documents are in milliseconds.
pub fn milliseconds(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
