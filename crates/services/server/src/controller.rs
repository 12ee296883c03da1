//! Runs the controller: one API on all its sockets, and background services. Parts of the program add their routes and
//! services before it starts.

use std::future::{Future, ready};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Extension, Json, Router, middleware};
use muster_api::{Health, Permission};
use muster_stdx::{OnError, Supervisor};
use muster_types::Timestamp;
use parking_lot::Mutex;
use prometheus_client::registry::Registry;
use tokio_util::sync::CancellationToken;

use crate::auth::{AuthState, Caller, Guard, check};
use crate::errors::{Problem, errors_as_json, refuse_oversized};
use crate::listen::Listening;
use crate::openapi::Description;
use crate::operators::Operators;
use crate::sessions::Invitations;
use crate::sign_in::SignedIn;
use crate::web_page;

/// Time that services have to reach a point where they can resume later.
const SHUTDOWN: Duration = Duration::from_mins(1);
/// The content type that Prometheus requests.
const METRICS_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// How long a request for metrics waits for new values; after that, the previous ones are returned.
const REFRESH: Duration = Duration::from_secs(2);

type Running = Pin<Box<dyn Future<Output = Result<(), ServiceError>> + Send>>;
type Refresh = Box<dyn Fn() -> Pin<Box<dyn Future<Output = ()> + Send>> + Send + Sync>;

/// A service failed, and the controller stopped because of it.
#[derive(Debug, thiserror::Error)]
#[error("{name} failed: {reason}")]
pub struct ServiceError {
    pub name: &'static str,
    pub reason: String,
}

struct Service {
    name: &'static str,
    run: Box<dyn FnOnce(CancellationToken) -> Running + Send>,
}

/// Collects routes, metrics and services before the controller runs.
pub struct Controller {
    door: AuthState,
    api: Router,
    metrics: Registry,
    refreshes: Vec<Refresh>,
    services: Vec<Service>,
    health: Arc<dyn Fn() -> Result<String, String> + Send + Sync>,
}

impl Controller {
    pub fn new(operators: Operators) -> Self {
        let door = AuthState::new(Invitations::new(operators));
        let invitations = Arc::clone(&door.invitations);
        let metrics = Registry::with_prefix("muster");
        let (api, refreshes, services) = (Router::new(), Vec::new(), Vec::new());
        let mut controller =
            Self { door, api, metrics, refreshes, services, health: Arc::new(|| Ok("ok\n".to_owned())) };
        let started_at = Timestamp::now();
        // All authenticated callers may see their own name and role.
        controller.guard(None, Router::new().route("/api/v1/health", get(health)).with_state(started_at));
        controller.routes(Permission::Read, controller.door.browsers.routes());
        controller.service("operator sessions", |token| async move {
            invitations.watch(token).await;
            Ok::<(), std::convert::Infallible>(())
        });
        controller
    }

    /// Adds routes that require this permission. If methods of one path need different permissions, add them with separate
    /// calls.
    pub fn routes(&mut self, needed: Permission, routes: Router) {
        self.guard(Some(needed), routes);
    }

    /// Adds routes that need no authentication.
    pub fn public_routes(&mut self, routes: Router) {
        self.api = std::mem::take(&mut self.api).merge(routes);
    }

    /// Describes the routes that every controller has.
    pub fn describe(api: &mut Description) {
        api.add("GET /health", "alive", "Health check of the controller").note("The text is `ok`, or a warning if clusters cannot be observed or controlled. Without the database, the status is 503.").returns_as::<String>(200, "text/plain");
        api.add("GET /metrics", "metrics", "Metrics for Prometheus")
            .needs(Permission::Read)
            .returns_as::<String>(200, "application/openmetrics-text");
        api.add("GET /api/v1/health", "health", "Information about the controller, and the identity of the caller")
            .needs(None)
            .returns::<Health>(200);
        api.add("POST /api/v1/session", "signIn", "Exchanges an operator's token for one that a browser may store")
            .needs(Permission::Read)
            .note("It ends after 12 hours, with the controller, or when the operator is removed or gets another role.")
            .returns::<SignedIn>(200);
        api.add(
            "DELETE /api/v1/session",
            "signOut",
            "Ends the session whose token is sent, with its commands and streams",
        )
        .needs(Permission::Read)
        .note("Has no effect on the token of an operator.")
        .returns_nothing(204);
    }

    fn guard(&mut self, needed: Option<Permission>, routes: Router) {
        let guard = Guard { door: self.door.clone(), needed };
        let guarded = routes.route_layer(middleware::from_fn_with_state(guard, check));
        self.api = std::mem::take(&mut self.api).merge(guarded);
    }

    /// The registry for everything that `/metrics` shows; names get the prefix `muster_`.
    pub fn metrics(&mut self) -> &mut Registry {
        &mut self.metrics
    }

    /// Sets the text of `/health`, which everybody can read. An error has the status 503.
    pub fn report_health(&mut self, health: impl Fn() -> Result<String, String> + Send + Sync + 'static) {
        self.health = Arc::new(health);
    }

    /// Adds a function that runs before metrics are returned, for values that are only computed on request.
    pub fn refresh<F>(&mut self, refresh: impl Fn() -> F + Send + Sync + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.refreshes.push(Box::new(move || Box::pin(refresh())));
    }

    /// Adds a service that runs as long as the controller. When its token is cancelled, it should stop soon, at a point
    /// from which it can resume at the next start. If it fails earlier, the whole controller stops.
    pub fn service<F, E>(&mut self, name: &'static str, run: impl FnOnce(CancellationToken) -> F + Send + 'static)
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: std::error::Error,
    {
        let run = move |token| -> Running {
            let running = run(token);
            Box::pin(
                async move { running.await.map_err(|error| ServiceError { name, reason: muster_stdx::chain(&error) }) },
            )
        };
        self.services.push(Service { name, run: Box::new(run) });
    }

    /// Adds another server with its own routes and access rules, such as one for another program's protocol.
    pub fn front(&mut self, name: &'static str, listening: Listening, router: Router) {
        self.service(name, |token| async move {
            listening.serve(router, token).await;
            Ok::<(), std::convert::Infallible>(())
        });
    }

    /// Serves the API on these sockets and runs all services until the token is cancelled.
    pub async fn run(mut self, sockets: Vec<Listening>, token: CancellationToken) -> Result<(), ServiceError> {
        let metrics = Arc::new((std::mem::take(&mut self.metrics), std::mem::take(&mut self.refreshes)));
        self.routes(Permission::Read, Router::new().route("/metrics", get(show_metrics)).with_state(metrics));
        let router = self
            .api
            .route(
                "/health",
                get(move || ready((self.health)().map_err(|text| (StatusCode::SERVICE_UNAVAILABLE, text)))),
            )
            .fallback(page_or_not_found)
            .layer(middleware::from_fn(errors_as_json))
            .layer(middleware::from_fn(refuse_oversized))
            .layer(middleware::from_fn(web_page::for_browsers));
        let services = sockets.into_iter().map(|listening| {
            let router = router.clone();
            let run = |token| -> Running {
                Box::pin(async move {
                    listening.serve(router, token).await;
                    Ok(())
                })
            };
            Service { name: "the API", run: Box::new(run) }
        });
        let failed = Arc::new(Mutex::new(None));
        let supervisor = Supervisor::new();
        let mut ends = Vec::new();
        for service in self.services.into_iter().chain(services) {
            let (token, failed, ended) = (token.clone(), Arc::clone(&failed), CancellationToken::new());
            ends.push((service.name, ended.clone()));
            let running = (service.run)(token.clone());
            supervisor.spawn(service.name, OnError::Log, async move {
                // Signals the end however the task ends.
                let _ended = ended.drop_guard();
                if let Err(error) = running.await {
                    token.cancel();
                    failed.lock().get_or_insert(error);
                }
                Ok::<(), std::convert::Infallible>(())
            });
        }
        notify_systemd("READY=1");
        token.cancelled().await;
        notify_systemd("STOPPING=1");
        let deadline = tokio::time::Instant::now() + SHUTDOWN;
        for (name, ended) in ends {
            if tokio::time::timeout_at(deadline, ended.cancelled()).await.is_err() {
                tracing::warn!("{name} did not stop in time and was aborted");
            }
        }
        supervisor.shutdown(Duration::ZERO).await;
        let failed = failed.lock().take();
        failed.map_or(Ok(()), Err)
    }
}

/// If the notification fails, systemd applies its own time limits.
fn notify_systemd(state: &str) {
    if let Err(error) = muster_stdx::notify(state) {
        tracing::warn!(%error, "cannot notify systemd: {state}");
    }
}

async fn health(State(started_at): State<Timestamp>, Extension(caller): Extension<Caller>) -> Json<Health> {
    Json(Health {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        pid: std::process::id(),
        started_at,
        is_owner: caller.is_owner(),
        caller: caller.name,
        role: caller.role,
    })
}

async fn show_metrics(State(metrics): State<Arc<(Registry, Vec<Refresh>)>>) -> Result<impl IntoResponse, Problem> {
    let (registry, refreshes) = &*metrics;
    let refreshed = futures_util::future::join_all(refreshes.iter().map(|refresh| refresh()));
    if tokio::time::timeout(REFRESH, refreshed).await.is_err() {
        tracing::warn!("some metrics are out of date");
    }
    let mut text = String::new();
    prometheus_client::encoding::text::encode(&mut text, registry).map_err(|error| Problem::internal(&error))?;
    Ok(([(CONTENT_TYPE, METRICS_TYPE)], text))
}

async fn page_or_not_found(request: axum::extract::Request) -> Result<Response, Problem> {
    web_page::file(&request).ok_or_else(|| {
        let message = format!("there is no path {}", request.uri().path());
        Problem::new(StatusCode::NOT_FOUND, "not_found", message, "`muster file schema openapi` describes the API")
    })
}
