//! Calls a controller with plain JSON, as any program can, and validates requests and answers against the released OpenAPI document.

use std::collections::{BTreeMap, BTreeSet};

use muster_client::{Client, Endpoint};
use muster_testkit::{PATIENCE, Running, Sandbox};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::Schemas;
use super::record::{self, Observed};
use crate::release;

pub(super) struct Caller {
    controller: Running,
    client: Client,
    schemas: Schemas,
    /// Kinds of operations that the release has, and that no step has run yet.
    unused_kinds: BTreeSet<String>,
    steps: BTreeMap<String, Observed>,
}

impl Caller {
    pub(super) fn start(sandbox: &Sandbox) -> Self {
        let mut controller = sandbox.start(&["serve", "--jsonl", "--listen=127.0.0.1:0"]);
        let line = controller.wait_line(PATIENCE, |_| true);
        let line = line.unwrap_or_else(|| panic!("the controller did not start: {}", controller.stderr()));
        let serving: Value = serde_json::from_str(&line).unwrap();
        let client = Client::new(Endpoint::Socket(serving["socket"].as_str().unwrap().into())).unwrap();

        let schemas = Schemas::openapi();
        Self { controller, client, unused_kinds: schemas.operation_kinds(), schemas, steps: BTreeMap::new() }
    }

    /// Runs an operation to its end, and agrees to its questions. The first word of `step` is its kind.
    pub(super) async fn run(&mut self, step: &str, request: Value) {
        let kind = step.split(' ').next().unwrap();
        let route = format!("/api/v1/operations/{kind}");
        self.unused_kinds.remove(kind);
        self.schemas.assert_request(&route, &request);

        let started = self.client.post::<Value>(&route, &request).await;
        let started = started.unwrap_or_else(|error| panic!("`{step}` was refused: {error}"));
        self.schemas.assert_valid("#/components/schemas/Operation", &started);
        let path = format!("/api/v1/operations/{}", started["id"].as_str().unwrap());

        let followed = tokio::time::timeout(PATIENCE, self.follow(&path)).await;
        let mut observed = followed.unwrap_or_else(|_| panic!("`{step}` does not end"));
        let result = self.get("/api/v1/operations/{id}/result", &format!("{path}/result")).await;
        observed.result = result.as_object().unwrap().keys().cloned().collect();
        assert!(self.steps.insert(step.to_owned(), observed).is_none(), "two steps are called `{step}`");
    }

    /// `route` is the path as the OpenAPI document writes it.
    pub(super) async fn get(&mut self, route: &str, path: &str) -> Value {
        let answer = self.client.get(path).await.unwrap_or_else(|error| panic!("{path}: {error}"));
        self.schemas.assert_answer(route, &answer);
        answer
    }

    /// Ends the controller, and compares all steps with those of the release.
    pub(super) async fn finish(self) {
        let version = self.client.health().await.unwrap().version;
        self.controller.signal(Signal::SIGTERM);
        self.controller.wait().success();

        assert!(self.unused_kinds.is_empty(), "add steps for {:?}", self.unused_kinds);
        if release::is_recording() {
            record::write(&self.steps, &version);
        }
        record::assert_compatible(&self.steps);
    }

    async fn follow(&mut self, path: &str) -> Observed {
        let mut observed = Observed::default();
        let mut outcome = Vec::new();
        let mut last_event = 0;
        let mut last_question = Value::Null;

        let ended = loop {
            let query = format!("{path}/events?after={last_event}&wait_ms=20000");
            let page = self.get("/api/v1/operations/{id}/events", &query).await;
            let events = page["events"].as_array().unwrap();
            for event in events {
                observed.add(event);
            }
            last_event += events.len();

            let operation = &page["operation"];
            let question = &operation["question"];
            if !question.is_null() && *question != last_question {
                outcome.push(format!("asks {}", question["kind"].as_str().unwrap()));
                let answer = json!({ "question": question["number"], "yes": true });
                self.client.post::<Value>(&format!("{path}/answer"), &answer).await.unwrap();
                last_question = question.clone();
            }
            if events.is_empty() && !operation["ended_at"].is_null() {
                break operation.clone();
            }
        };

        // The cause is left out, since a later version may give a more specific one.
        outcome.push(format!("{} with exit code {}", ended["state"].as_str().unwrap(), ended["exit"]));
        outcome.extend(ended["error"]["code"].as_str().map(|code| format!("error {code}")));
        observed.outcome = outcome.join(", ");
        observed
    }
}
