//! Reads the headers of requests: the generation of the caller, and the protocol to which a connection is upgraded.

use axum::extract::Request;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use hyper::upgrade::OnUpgrade;
use muster_api::GENERATION_HEADER;
use muster_types::Generation;

use crate::routes::reply::Refusal;

/// The generation that the caller refers to; a command without a lease may send none.
pub(crate) fn generation(headers: &HeaderMap) -> Result<Option<Generation>, Refusal> {
    let Some(value) = headers.get(GENERATION_HEADER) else { return Ok(None) };
    let number = value.to_str().ok().and_then(|text| text.parse().ok());
    let bad = || Refusal::new(StatusCode::BAD_REQUEST, "bad_request", format!("{GENERATION_HEADER} is not a number"));
    number.map(Generation).map(Some).ok_or_else(bad)
}

/// The connection of the request, once `switched` was sent as the response.
pub(crate) fn upgrade(request: &mut Request, protocol: &str) -> Result<OnUpgrade, Refusal> {
    let wanted = request.headers().get(header::UPGRADE).is_some_and(|wanted| wanted == protocol);
    request.extensions_mut().remove::<OnUpgrade>().filter(|_| wanted).ok_or_else(|| {
        let message = format!("this route requires an upgrade to {protocol}");
        Refusal::new(StatusCode::UPGRADE_REQUIRED, "upgrade_required", message)
    })
}

pub(crate) fn switched(protocol: &'static str) -> Response {
    let headers = [(header::CONNECTION, "upgrade"), (header::UPGRADE, protocol)];
    (StatusCode::SWITCHING_PROTOCOLS, headers).into_response()
}
