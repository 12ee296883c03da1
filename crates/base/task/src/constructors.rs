//! Creates the parts of requests from their required fields. Users of the Rust client cannot write these types as literals.

use crate::{
    Batch, BundledFile, CancelRequest, Container, Items, Output, RerunRequest, ScheduleRequest, TaskSet, TaskSpec,
};

impl TaskSpec {
    pub fn new(command: &[&str]) -> Self {
        Self { command: command.iter().map(|word| (*word).to_owned()).collect(), ..Self::default() }
    }
}

impl Container {
    pub fn new(image: impl Into<String>) -> Self {
        Self { image: image.into(), name: None }
    }
}

impl Batch {
    /// `last` is inclusive.
    pub fn new(first: i64, last: i64) -> Self {
        Self { first, last, step: 1, parallel: 0 }
    }
}

impl Items {
    /// `last` is inclusive.
    pub fn range(first: i64, last: i64, step: u32) -> Self {
        Self::Range { first, last, step, width: 0 }
    }
}

impl CancelRequest {
    pub fn new(ids: TaskSet, reason: impl Into<String>) -> Self {
        Self { ids, reason: reason.into() }
    }
}

impl ScheduleRequest {
    pub fn new(cron: impl Into<String>, task: TaskSpec) -> Self {
        Self { cron: cron.into(), overlap: crate::api::skip(), delay_ms: None, deadline_ms: None, task }
    }
}

impl RerunRequest {
    pub fn new(ids: TaskSet) -> Self {
        Self {
            ids,
            items: None,
            all: false,
            copy: false,
            cpu_milli: None,
            memory_bytes: None,
            timeout_ms: None,
            max_failures: None,
        }
    }
}

impl BundledFile {
    /// A script with `#!` and a compiled program are executable.
    pub fn new(path: impl Into<String>, content: Vec<u8>) -> Self {
        let is_executable = content.starts_with(b"#!") || content.starts_with(b"\x7fELF");
        Self { path: path.into(), content: Some(Output(content)), is_executable }
    }
}
