//! The local port of `muster open`: passes the requests of one browser to a controller, with the user's own access.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, COOKIE, ORIGIN, SEC_WEBSOCKET_PROTOCOL};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::{Json, Router};
use hyper_util::rt::TokioIo;
use muster_api::COMMAND_BYTES_MAX;
use muster_pki::{PkiError, new_token, token_hash, token_matches};
use muster_stdx::{OnError, Supervisor, chain};
use muster_transport::ControllerClient;
use muster_types::Redacted;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use crate::auth::bearer;
use crate::{Listening, Origin, Pages, Problem, request_body, web_page};

/// Answered here instead of by the controller.
const SESSION_PATH: &str = "/api/v1/session";

pub struct Gateway {
    client: ControllerClient,
    expected: Mutex<Expected>,
    /// Whether the kernel reports the user accounts of clients.
    knows_accounts: bool,
    supervisor: Supervisor,
    ended: CancellationToken,
}

/// The SHA-256 of what the browser has to send.
enum Expected {
    /// The code in the link, which is only good for signing in once.
    Code(String),
    Token(String),
}

impl Gateway {
    /// Returns the gateway, and the code with which a browser signs in.
    pub fn new(client: ControllerClient) -> Result<(Self, Redacted<String>), PkiError> {
        let code = new_token()?;
        let expected = Mutex::new(Expected::Code(token_hash(code.expose())));
        Ok((
            Self {
                client,
                expected,
                knows_accounts: true,
                supervisor: Supervisor::new(),
                ended: CancellationToken::new(),
            },
            code,
        ))
    }

    /// Serves until the browser signs out.
    pub async fn serve(mut self, listening: Listening) {
        self.knows_accounts = listening.knows_accounts();
        let (ended, _closes_web_sockets) = (self.ended.clone(), self.supervisor.token().drop_guard());
        let pages = Pages::OwnUnder { names: Vec::new(), programs_too: true };
        listening.for_pages(pages).serve(Router::new().fallback(answer).with_state(Arc::new(self)), ended).await;
    }

    /// Other users can read the link in the arguments of the browser, so it must be useless to them.
    fn check_account(&self, request: &Request) -> Result<(), Problem> {
        let own = [Some(0), Some(nix::unistd::geteuid().as_raw())];
        match request.extensions().get() {
            Some(Origin::Plain { uid, .. }) if own.contains(uid) || !self.knows_accounts => Ok(()),
            _ => {
                let hint = "run `muster open` as the user that runs the browser, or forward the port with `ssh -L`";
                Err(Problem::new(StatusCode::FORBIDDEN, "other_user", "this port belongs to another user", hint))
            }
        }
    }

    fn sign_in(&self, code: &str) -> Result<Response, Problem> {
        let mut expected = self.expected.lock();
        if !matches!(&*expected, Expected::Code(hash) if token_matches(code, hash)) {
            return Err(needs_link("this link is wrong or was used before"));
        }
        let token = new_token().map_err(|error| Problem::internal(&error))?;
        *expected = Expected::Token(token_hash(token.expose()));
        Ok(Json(serde_json::json!({ "token": token.expose() })).into_response())
    }

    async fn forward(&self, mut request: Request) -> Result<Response, Problem> {
        let browser = hyper::upgrade::on(&mut request);
        let (mut head, body) = request.into_parts();
        for name in [AUTHORIZATION, COOKIE, ORIGIN, SEC_WEBSOCKET_PROTOCOL] {
            head.headers.remove(name);
        }
        let body = axum::body::to_bytes(body, COMMAND_BYTES_MAX).await;
        let body = body.map_err(|error| Problem::new(StatusCode::BAD_REQUEST, "bad_request", chain(&error), ""))?;
        let forwarded = Box::pin(self.client.forward(Request::from_parts(head, body))).await;
        let mut response = forwarded
            .map_err(|error| Problem::new(StatusCode::BAD_GATEWAY, "unreachable", chain(&error), error.hint()))?;
        if response.status() == StatusCode::SWITCHING_PROTOCOLS {
            let controller = hyper::upgrade::on(&mut response);
            self.supervisor.spawn("web socket", OnError::Log, async move {
                let (browser, controller) = tokio::try_join!(browser, controller).map_err(std::io::Error::other)?;
                tokio::io::copy_bidirectional(&mut TokioIo::new(browser), &mut TokioIo::new(controller)).await.map(drop)
            });
        }
        Ok(response.map(|body| request_body::until(Body::new(body), self.ended.clone().cancelled_owned())))
    }
}

async fn answer(State(gateway): State<Arc<Gateway>>, request: Request) -> Result<Response, Problem> {
    gateway.check_account(&request)?;
    let shown = bearer(request.headers()).unwrap_or_default();
    let is_session = request.uri().path() == SESSION_PATH;
    if is_session && request.method() == Method::POST {
        return gateway.sign_in(shown);
    }
    let is_signed_in = matches!(&*gateway.expected.lock(), Expected::Token(hash) if token_matches(shown, hash));
    if !is_signed_in && web_page::file_name(&request).is_none() {
        return Err(needs_link("this browser is not signed in"));
    }
    if is_session && request.method() == Method::DELETE {
        gateway.ended.cancel();
        return Ok(StatusCode::NO_CONTENT.into_response());
    }
    let forwarded = gateway.ended.run_until_cancelled(gateway.forward(request)).await;
    forwarded.unwrap_or_else(|| Err(needs_link("`muster open` has ended")))
}

fn needs_link(message: &str) -> Problem {
    Problem::new(StatusCode::UNAUTHORIZED, "needs_link", message, "run `muster open` again")
}
