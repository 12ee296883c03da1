//! Tests the routes of tasks.

use axum::body::{Body, to_bytes};
use axum::http::{Request, StatusCode};
use axum::{Extension, Router};
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use muster_api::Role;
use muster_queue_sql::{Settings, TaskQueue};
use muster_task as t;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::routes;
use crate::{Caller, OrderLog};

struct Bench {
    router: Router,
    _folder: TempDir,
}

impl Bench {
    fn new() -> Self {
        Self::of(Role::Operate)
    }

    fn of(role: Role) -> Self {
        let folder = tempfile::tempdir().unwrap();
        let queue = TaskQueue::open(folder.path(), Settings::default()).unwrap();
        let router = routes(&queue, OrderLog::new(|_, _| {}))
            .into_iter()
            .fold(Router::new(), |all, (_, routes)| all.merge(routes));
        let router = router.layer(Extension(Caller { name: "w".to_owned(), role, uid: None }));
        Self { router, _folder: folder }
    }

    async fn send(&self, request: Request<Body>) -> (StatusCode, String) {
        let response = TowerToHyperService::new(
            self.router.clone().layer(axum::middleware::from_fn(crate::errors::errors_as_json)),
        )
        .call(request)
        .await
        .unwrap();
        let status = response.status();
        let body = to_bytes(response.into_body(), 1 << 20).await.unwrap();
        (status, String::from_utf8(body.to_vec()).unwrap())
    }

    async fn ask(&self, method: &str, path: &str, body: &Value) -> (StatusCode, String) {
        let request = Request::builder().method(method).uri(path).header("content-type", "application/json");
        self.send(request.body(Body::from(body.to_string())).unwrap()).await
    }
}

#[tokio::test]
async fn a_worker_without_the_current_protocol_is_refused() {
    let bench = Bench::new();
    let (status, text) = bench.ask("POST", "/api/v1/workers", &json!({ "name": "old", "total": {} })).await;
    assert!(status == StatusCode::UNPROCESSABLE_ENTITY && text.contains("upgrade Muster"), "{text}");
    let (status, _) = bench.ask("POST", "/api/v1/workers", &json!(t::Attach::default())).await;
    assert_eq!(status, StatusCode::CREATED);
}

#[tokio::test]
async fn tasks_come_as_lines_and_once_for_a_key() {
    let bench = Bench::new();
    let submit = |body: &'static str| {
        let request = Request::post("/api/v1/tasks").header("content-type", "application/x-ndjson");
        bench.send(request.header("idempotency-key", "k").body(Body::from(body)).unwrap())
    };
    let (status, text) = submit("{\"command\":[\"a\"]}\n{\"comand\":[]}\n").await;
    assert!(status == StatusCode::BAD_REQUEST && text.contains("line 2") && text.contains("comand"), "{text}");
    for _ in 0..2 {
        let accepted = submit("{\"command\":[\"a\"]}\n\n{\"command\":[\"b\"]}\n").await;
        assert_eq!(accepted, (StatusCode::CREATED, r#"{"ids":"1-2"}"#.to_owned()));
    }
    let (status, text) = submit("{\"command\":[\"c\"]}").await;
    assert!(status == StatusCode::UNPROCESSABLE_ENTITY && text.contains("the key `k` was already used"), "{text}");
    let (status, text) = bench.ask("GET", "/api/v1/tasks/7", &Value::Null).await;
    assert!(status == StatusCode::NOT_FOUND && text.contains("task_not_found"), "{text}");
    let (_, text) = bench.ask("POST", "/api/v1/tasks/cancel", &json!({ "ids": "2-9" })).await;
    assert_eq!(text, r#"{"ids":"2"}"#);
    let (status, text) = bench.ask("GET", "/api/v1/tasks?state=bogus", &Value::Null).await;
    assert!(status == StatusCode::BAD_REQUEST && text.starts_with(r#"{"code":"bad_request""#), "{text}");
    let (_, text) = bench.ask("GET", "/api/v1/tasks?state=waiting", &Value::Null).await;
    let page: t::TaskPage = serde_json::from_str(&text).unwrap();
    assert_eq!(page.tasks.iter().map(|task| task.id.0).collect::<Vec<_>>(), [1]);
}

#[tokio::test]
async fn readers_see_no_values_no_arguments_and_no_output() {
    let bench = Bench::of(Role::Read);
    let secret = json!({ "command": ["curl", "-u", "me:hunter2"], "env": { "KEY": "hunter2" },
 "items": ["hunter2"], "files": [{ "path": "script", "content": "hunter2" }] });
    bench.ask("POST", "/api/v1/tasks", &secret).await;
    let schedule = json!({ "cron": "@daily", "task": secret });
    bench.ask("POST", "/api/v1/schedules/s", &schedule).await;
    for path in ["tasks", "tasks/1", "schedules"] {
        let (status, text) = bench.ask("GET", &format!("/api/v1/{path}"), &Value::Null).await;
        assert!(status == StatusCode::OK && text.contains("KEY") && text.contains("curl"), "{path}: {text}");
        assert!(!text.contains("hunter2"), "{path}: {text}");
    }
    let (_, text) = bench.ask("GET", "/api/v1/tasks/1/items", &Value::Null).await;
    assert!(text.contains("waiting") && !text.contains("hunter2"), "{text}");
    for path in ["tasks/1/logs", "tasks/1/output/stdout"] {
        let (status, text) = bench.ask("GET", &format!("/api/v1/{path}"), &Value::Null).await;
        assert!(status == StatusCode::FORBIDDEN && text.contains("requires the role operate"), "{path}: {text}");
    }
}

#[tokio::test]
async fn the_logs_of_a_million_items_that_never_began_end_at_once() {
    let bench = Bench::new();
    let items = json!({ "first": 1, "last": 1_000_000 });
    let task = json!({ "command": ["true"], "items": items, "labels": { "no": "such" } });
    bench.ask("POST", "/api/v1/tasks", &task).await;
    bench.ask("POST", "/api/v1/tasks/cancel", &json!({ "ids": "1" })).await;
    for follow in ["", "?follow=true"] {
        let (_, text) = bench.ask("GET", &format!("/api/v1/tasks/1/logs{follow}"), &Value::Null).await;
        assert_eq!(text, "{\"type\":\"end\",\"task\":1}\n");
    }
}
