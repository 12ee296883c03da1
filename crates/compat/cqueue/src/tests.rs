//! Tests requests as `CQueue`'s clients send them, and the responses.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use axum::Router;
use axum::body::Body;
use axum::http::{Method, Request, StatusCode};
use hyper::service::Service as _;
use hyper_util::service::TowerToHyperService;
use muster_queue_port::{Frontend, QueueError, TaskStatus};
use muster_server::{Access, OrderLog};
use muster_task::{Outcome, Output, TaskSpec, TaskState};
use parking_lot::Mutex;

use super::routes::{Options, router};

const ID: &str = "task_324c5ec3-56b0-4ff3-ab5c-66e5e47c30e9";

/// A task queue with a single task, whose state the test sets.
#[derive(Default)]
struct Fake(Mutex<BTreeMap<String, TaskStatus>>);

impl Fake {
    fn set(&self, state: TaskState, outcome: Option<Outcome>, stdout: &str) {
        let mut tasks = self.0.lock();
        let task = tasks.get_mut(ID).unwrap();
        (task.state, task.outcome, task.stdout) = (state, outcome, Output(stdout.into()));
        task.stderr = Output(b"a complaint\n".to_vec());
    }

    fn spec(&self) -> TaskSpec {
        (*self.0.lock()[ID].spec).clone()
    }
}

#[async_trait]
impl Frontend for Fake {
    async fn submit(&self, spec: TaskSpec) -> Result<String, QueueError> {
        if spec.command == ["full"] {
            return Err(QueueError::Unavailable("no room".into()));
        }
        let task = TaskStatus {
            spec: Arc::new(spec),
            state: TaskState::Waiting,
            outcome: None,
            stdout: Output::default(),
            stderr: Output::default(),
            reason: None,
        };
        self.0.lock().insert(ID.to_owned(), task);
        Ok(ID.to_owned())
    }

    async fn status(&self, id: &str) -> Result<TaskStatus, QueueError> {
        self.0.lock().get(id).cloned().ok_or_else(|| QueueError::NotFound { id: id.to_owned() })
    }

    async fn result(&self, id: &str) -> Result<TaskStatus, QueueError> {
        self.status(id).await
    }

    async fn cancel(&self, _: &str, _: &str) -> Result<(), QueueError> {
        unreachable!("CQueue has no such order")
    }

    async fn forget(&self, id: &str) -> Result<(), QueueError> {
        let forgotten = self.0.lock().remove(id);
        forgotten.map(drop).ok_or_else(|| QueueError::NotFound { id: id.to_owned() })
    }
}

fn service() -> (Arc<Fake>, Router) {
    let fake = Arc::new(Fake::default());
    let options = Options { access: Access::Anyone, found: false, retries: 0, log: OrderLog::new(|_, _| {}) };
    (Arc::clone(&fake), router(fake, options))
}

async fn ask(router: &Router, method: Method, path: &str, body: &str) -> (u16, String) {
    let request = Request::builder().method(method).uri(path).body(Body::from(body.to_owned())).unwrap();
    let response = TowerToHyperService::new(router.clone()).call(request).await.unwrap();
    let status = response.status().as_u16();
    let bytes = axum::body::to_bytes(response.into_body(), 1 << 20).await.unwrap();
    (status, String::from_utf8(bytes.to_vec()).unwrap())
}

#[tokio::test]
async fn a_task_has_cqueue_s_life() {
    let (fake, router) = service();
    let get = async |path: &str| ask(&router, Method::GET, &format!("/task/{ID}{path}"), "").await;
    let unknown = (404, r#"{"status":"Task not found"}"#.to_owned());
    assert_eq!(get("").await, unknown);
    assert_eq!(get("/result").await, (404, r#"{"error":"Task not found"}"#.to_owned()));

    let task = r#"{"image":"ubuntu", "cmd":["echo", "hello Docker"]}"#;
    assert_eq!(ask(&router, Method::POST, "/task", task).await, (200, format!(r#"{{"id":"{ID}"}}"#)));
    assert_eq!(get("").await, (200, r#"{"status":"PENDING"}"#.to_owned()));
    let (status, body) = get("/result").await;
    assert!(status == 412 && body.starts_with(r#"{"error":"Task not completed yet""#), "{body}");
    for (outcome, word) in [(Outcome::Returned, "PENDING"), (Outcome::Exited { code: 1 }, "RETRY")] {
        fake.set(TaskState::Waiting, Some(outcome), "");
        assert_eq!(get("").await, (200, format!(r#"{{"status":"{word}"}}"#)));
    }

    fake.set(TaskState::Succeeded, Some(Outcome::Exited { code: 0 }), "hello Docker\n");
    assert_eq!(get("").await, (200, r#"{"status":"SUCCESS"}"#.to_owned()));
    assert_eq!(get("/result").await, (200, "hello Docker\na complaint".to_owned()));
    for other in ["/", "/log", "/result/more"] {
        assert_eq!(get(other).await, (400, r#"{"error":"Unknown keyword"}"#.to_owned()), "{other}");
    }

    fake.set(TaskState::Failed, Some(Outcome::Exited { code: 3 }), "so far");
    let (status, body) = get("/result").await;
    assert!(
        status == 404 && body.contains(r#""error":"Task failed""#) && body.contains('3') && body.contains("so far"),
        "{body}"
    );

    let purge = async || ask(&router, Method::DELETE, &format!("/task/{ID}"), "").await;
    assert_eq!(purge().await, (200, r#"{"status":"Task purged"}"#.to_owned()));
    assert_eq!(purge().await, unknown);
}

#[tokio::test]
async fn each_kind_of_task_is_understood() {
    let (fake, router) = service();
    let submit = async |body: &str| ask(&router, Method::POST, "/task", body).await;
    submit(r#"{"image":"a", "container_name":"n", "env":["A=1=2"], "cmd":["x"], "more": 1}"#).await;
    let spec = fake.spec();
    let container = spec.container.unwrap();
    assert_eq!((container.image.as_str(), container.name.as_deref(), spec.env_only), ("a", Some("n"), false));
    assert_eq!(spec.env["A"].expose(), "1=2");

    submit(r#"{"type":"local", "env":["A=1"], "cmd":["x"]}"#).await;
    assert!(fake.spec().container.is_none() && fake.spec().env_only);

    submit(r#"{"type":"Batch", "start":"1", "stop":10, "cmd":["echo", "run {{.}}.cfg"]}"#).await;
    let batch = fake.spec().batch.unwrap();
    assert_eq!((batch.first, batch.last), (1, 10));
    fake.set(TaskState::Succeeded, None, "1: run 1.cfg\n");
    let (_, text) = ask(&router, Method::GET, &format!("/task/{ID}/result"), "").await;
    assert_eq!(text, "\nBatch mode:\nStart: 1\nStop: 10\n\n1: run 1.cfg");

    for (body, word) in [
        ("", "EOF"),
        ("{}", "`cmd` is missing"),
        (r#"{"cmd":["x"]}"#, "`image` is missing"),
        (r#"{"cmd":["x"],"image":"a","env":["A"]}"#, "NAME=value"),
        (r#"{"cmd":["x {{.}}"],"type":"batch","start":"one"}"#, "whole number"),
        (r#"{"cmd":["x"],"type":"batch","start":"1","stop":"2"}"#, "{{.}}"),
    ] {
        let (status, text) = submit(body).await;
        assert!(status == 400 && text.contains(word), "{body}: {text}");
    }
    for beyond in ["priority", "items", "after"] {
        let (status, text) = submit(&format!(r#"{{"type":"local","cmd":["x"],"{beyond}":5}}"#)).await;
        assert!(status == 501 && text.contains(r#""code":"unsupported""#) && text.contains(beyond), "{text}");
    }
    let (status, text) = submit(r#"{"type":"local","cmd":["full"]}"#).await;
    assert!(status == 412 && text.contains(r#""status":"Could not register new task""#), "{text}");
    let (_, metrics) = ask(&router, Method::GET, "/metrics", "").await;
    assert!(metrics.contains("accepted_total 3\n") && metrics.contains("refused_total 1\n"), "{metrics}");
}

#[tokio::test]
async fn the_form_answers_programs_and_browsers() {
    let (fake, router) = service();
    let (_, page) = ask(&router, Method::GET, "/", "").await;
    assert!(page.contains("<form"));
    let body = "image=ubuntu&cmd=echo+%22a+b%22&type=normal&start=&stop=";
    let (status, text) = ask(&router, Method::POST, "/", body).await;
    assert_eq!((status, text), (200, format!(r#"{{"response":"{{\"id\":\"{ID}\"}}"}}"#)));
    assert_eq!(fake.spec().command, ["echo", "a b"]);
    let request =
        Request::post("/").header("accept", "text/html,*/*").body(Body::from("cmd=%3Cb%3E&type=normal")).unwrap();
    let response = TowerToHyperService::new(router.clone()).call(request).await.unwrap();
    assert_eq!(response.status(), StatusCode::BAD_REQUEST);
    let page = axum::body::to_bytes(response.into_body(), 1 << 20).await.unwrap();
    assert!(String::from_utf8_lossy(&page).contains("class=\"error\">`image` is missing"));
}
