//! Authenticates requests, and rejects those for which the caller lacks the permission.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, SEC_WEBSOCKET_PROTOCOL, WWW_AUTHENTICATE};
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use muster_api::{Permission, Role};

use crate::connection_limits::ConnectionLimits;
use crate::errors::Problem;
use crate::listen::Origin;
use crate::operators::Operator;
use crate::request_body;
use crate::sessions::{Invitations, Session};
use crate::sign_in::Browsers;

/// Open requests of all read-only callers together, such as screens that follow events: half of the port's limit.
const READERS_MAX: usize = 512;
/// Open requests of one read-only caller.
const READER_EACH_MAX: usize = 256;
/// These paths return a program's output byte by byte; an error message in the body would be mistaken for output.
const OUTPUT_PATHS: [&str; 2] = ["/output/stdout", "/output/stderr"];

/// An authenticated caller. Handlers receive it as `Extension<Caller>`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    pub name: String,
    pub role: Role,
    /// The user, if the caller is a process on this machine.
    pub uid: Option<u32>,
}

impl Caller {
    /// Whether the caller could change the state files directly.
    pub fn is_owner(&self) -> bool {
        self.role == Role::Admin && self.uid.is_some()
    }

    /// The reason for refusing a request that needs this permission, and a hint; `None` if it is allowed.
    pub fn refusal(&self, needed: Permission) -> Option<(String, String)> {
        if self.role.may(needed) {
            return None;
        }
        let message = format!("{} has the role {}, which lacks the permission `{needed}`", self.name, self.role);
        let enough: Vec<&str> = Role::ALL.iter().filter(|role| role.may(needed)).map(|role| role.as_str()).collect();
        let roles = enough.join(" or ");
        let hint = match self.uid {
            Some(_) => {
                format!("on this machine, only root and the user that runs the controller have the role {roles}")
            }
            None => format!(
                "an admin of the controller can grant the role {roles}: `muster operator set {} --role {}`",
                self.name, enough[0]
            ),
        };
        Some((message, hint))
    }
}

/// State shared by all routes: the known operators, and the open requests of read-only callers.
#[derive(Clone)]
pub(crate) struct AuthState {
    pub(crate) invitations: Arc<Invitations>,
    pub(crate) browsers: Browsers,
    places: ConnectionLimits,
}

impl AuthState {
    pub(crate) fn new(invitations: Invitations) -> Self {
        Self {
            invitations: Arc::new(invitations),
            browsers: Browsers::default(),
            places: ConnectionLimits::new(READERS_MAX, READER_EACH_MAX),
        }
    }
}

/// Allows only callers with the permission; if there is none, all authenticated callers.
#[derive(Clone)]
pub(crate) struct Guard {
    pub(crate) door: AuthState,
    pub(crate) needed: Option<Permission>,
}

pub(crate) async fn check(State(guard): State<Guard>, mut request: Request, next: Next) -> Result<Response, Problem> {
    let (caller, session) = identify(&request, &guard.door)?;
    if let Some(needed) = guard.needed
        && let Some((message, hint)) = caller.refusal(needed)
    {
        let refused = Problem::new(StatusCode::FORBIDDEN, "role", message, hint).into_response();
        return Ok(forbidden(needed, refused, request.uri().path()));
    }
    // Workers are not limited: hundreds of them may share a token.
    let is_reader = !caller.role.may(Permission::Work);
    let place = is_reader.then(|| guard.door.places.take(&caller.name)).transpose().map_err(|_| {
        let message = format!("{} has too many open requests", caller.name);
        Problem::new(StatusCode::TOO_MANY_REQUESTS, "busy", message, "wait until some of them have finished")
    })?;
    request.extensions_mut().insert(caller);
    request.extensions_mut().insert(session.clone());
    let answer = tokio::select! {
        answer = next.run(request) => answer,
        // Has the same effect as a client that disconnects: work in progress stays as it is.
        () = session.clone().ended() => return Err(unauthorized("the operator was removed, has another role, or has signed out")),
    };
    let ended = async move {
        let _place = place;
        session.ended().await;
    };
    Ok(answer.map(|body: Body| request_body::until(body, ended)))
}

/// Also names the missing permission in a header, as in RFC 6750, section 3.1.
fn forbidden(needed: Permission, mut refused: Response, path: &str) -> Response {
    if OUTPUT_PATHS.iter().any(|end| path.ends_with(end)) {
        refused = refused.status().into_response();
    }
    let challenge = format!("Bearer error=\"insufficient_scope\", scope=\"{needed}\"");
    refused.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::try_from(challenge).expect("it is plain text"));
    refused
}

fn unauthorized(message: &str) -> Problem {
    let hint =
        "send a token: `Authorization: Bearer TOKEN`; an admin creates one with `muster operator add NAME --role ROLE`";
    Problem::new(StatusCode::UNAUTHORIZED, "unauthorized", message, hint)
}

fn identify(request: &Request, door: &AuthState) -> Result<(Caller, Session), Problem> {
    let invitations = &door.invitations;
    let mut browser = None;
    let found = match request.extensions().get::<Origin>() {
        Some(Origin::Process { uid }) => return Ok((process(*uid), Session::default())),
        Some(Origin::Account { name }) => return of_account(name, bearer(request.headers()), invitations),
        // Limited to work, so that a compromised node can do no more than that.
        Some(Origin::Node { name }) => {
            return Ok((Caller { name: name.clone(), role: Role::Work, uid: None }, Session::default()));
        }
        // A token sent without encryption could be read by anyone.
        Some(Origin::Plain { .. }) | None => return Err(unauthorized("this API requires TLS")),
        Some(Origin::Tls { certificate: Some(shown), .. }) => {
            invitations.find(|operator| operator.has_certificate(shown))
        }
        Some(Origin::Tls { certificate: None, .. }) => match bearer(request.headers()) {
            Some(token) => {
                browser = door.browsers.find(token);
                match &browser {
                    Some(browser) => invitations.find(|operator| *operator == browser.operator),
                    None => invitations.find(|operator| operator.has_token(token)),
                }
            }
            None => return Err(unauthorized("the request has no token")),
        },
    };
    let found = found.map_err(|error| Problem::internal(&error))?;
    let (operator, mut session): (Operator, _) =
        found.ok_or_else(|| unauthorized("the token or certificate is unknown"))?;
    session.browser = browser;
    Ok((Caller { name: operator.name, role: operator.role, uid: None }, session))
}

/// People who share an account say who they are. An account without an operator gets nothing, even that of root.
fn of_account(account: &str, named: Option<&str>, invitations: &Invitations) -> Result<(Caller, Session), Problem> {
    let is_meant = |it: &Operator| it.account() == Some(account) && named.is_none_or(|name| name == it.name);
    let found = invitations.find(is_meant).map_err(|error| Problem::internal(&error))?;
    let names = invitations.of_account(account);
    let (message, hint) = match (found, named) {
        (Some(_), None) if names.len() > 1 => (
            format!("the operators {} share the account {account}", names.join(", ")),
            "say who you are: `muster context add NAME --server ssh://HOST --operator OPERATOR`, or MUSTER_OPERATOR"
                .to_owned(),
        ),
        (Some((operator, session)), _) => {
            return Ok((Caller { name: operator.name, role: operator.role, uid: None }, session));
        }
        (None, _) => {
            let name = named.unwrap_or(account);
            (
                format!("the controller has no operator {name} with the account {account}"),
                format!("an administrator adds one with `muster operator add {name} --account {account} --role ROLE`"),
            )
        }
    };
    Err(Problem::new(StatusCode::FORBIDDEN, "no_operator", message, hint))
}

/// The socket's permissions decide who can connect. Its owner and root are admins, since they can change the state's files
/// anyway; members of the socket's group are operators.
fn process(uid: u32) -> Caller {
    let own = nix::unistd::geteuid().as_raw();
    let role = if uid == own || uid == 0 { Role::Admin } else { Role::Operate };
    Caller { name: format!("user {uid}"), role, uid: Some(uid) }
}

/// Browsers cannot add headers to the request for a WebSocket, so they offer the token as the protocol `bearer.TOKEN`.
pub(crate) fn bearer(headers: &HeaderMap) -> Option<&str> {
    let protocols = headers.get(SEC_WEBSOCKET_PROTOCOL).and_then(|value| value.to_str().ok()).unwrap_or_default();
    if let Some(token) = protocols.split(',').find_map(|protocol| protocol.trim().strip_prefix("bearer.")) {
        return Some(token);
    }
    let (scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then_some(token.trim())
}
