//! Rejects requests that a browser sends for pages of other sites (CSRF, DNS rebinding). All HTTP ports use this check,
//! before any route.

use axum::Json;
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, HOST, ORIGIN};
use axum::http::uri::Authority;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use serde_json::json;

const FETCH_SITE: &str = "sec-fetch-site";
const FETCH_MODE: &str = "sec-fetch-mode";
const FETCH_DEST: &str = "sec-fetch-dest";
/// Types that a page may send to any site without a preflight request. The third such type, forms, is what `curl -d` sends.
const SIMPLE_TYPES: [&str; 2] = ["text/plain", "multipart/form-data"];

/// Which web pages may send requests to a port. Programs other than browsers send no `Origin` and are not affected.
#[derive(Debug, Clone, Default)]
pub enum Pages {
    /// Pages served by this port.
    #[default]
    Own,
    /// Like `Own`, but `Host` must be one of these names, or one that no external site can have. Otherwise a site could
    /// point its own name at this port (DNS rebinding), and the browser would treat its page and this port as the same
    /// site.
    OwnUnder {
        names: Vec<String>,
        /// Whether programs other than browsers have to use such a name as well.
        programs_too: bool,
    },
    /// Like `Own`, plus pages that send a bearer token, which browsers never add by themselves.
    WithToken,
}

/// Why a request is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refused {
    /// Several `Host` headers.
    Request,
    /// From a page of another site, or with an unreadable header.
    Site,
    /// The name in `Host` is not one of this port.
    Name,
    /// A content type that a page of another site could send.
    Type,
}

impl Pages {
    /// `shows_certificate`: browsers send client certificates automatically, for pages of any site.
    pub(crate) fn check(
        &self,
        method: &Method,
        uri: &Uri,
        headers: &HeaderMap,
        shows_certificate: bool,
    ) -> Result<(), Refused> {
        let host = host(uri, headers)?;
        let origin = single(headers, ORIGIN.as_str())?;
        if let Self::OwnUnder { names, programs_too } = self
            && let Some(host) = &host
            && (*programs_too || origin.is_some())
            && !is_own(host.host(), names)
        {
            return Err(Refused::Name);
        }
        // Preflight requests change nothing; routes decide whether to answer them.
        let is_allowed = *method == Method::OPTIONS || matches!(self, Self::WithToken) && shows_bearer(headers);
        if is_allowed {
            return Ok(());
        }
        match origin {
            Some(origin) => {
                let origin = authority(origin).ok_or(Refused::Site)?;
                // A page on another port of this machine cannot know a token, but would get the use of a certificate.
                let both_here =
                    |host: &Authority| !shows_certificate && is_loopback(host.host()) && is_loopback(origin.host());
                if !host.is_some_and(|host| same(&host, &origin) || both_here(&host)) {
                    return Err(Refused::Site);
                }
            }
            None if !is_of_this_site(method, headers)? => return Err(Refused::Site),
            None if shows_certificate && !method.is_safe() && has_simple_type(headers)? => return Err(Refused::Type),
            None => {}
        }
        Ok(())
    }
}

/// The only value of a header. Several values, or one that is not plain text, count as coming from another site.
fn single<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<&'a str>, Refused> {
    let mut values = headers.get_all(name).iter();
    match (values.next(), values.next()) {
        (None, _) => Ok(None),
        (Some(value), None) => value.to_str().map(|value| Some(value.trim())).map_err(|_| Refused::Site),
        (Some(_), Some(_)) => Err(Refused::Site),
    }
}

/// The requested host; the one in the request line takes precedence (RFC 9112, 3.2.2). HTTP/1.0 requests have none.
fn host(uri: &Uri, headers: &HeaderMap) -> Result<Option<Authority>, Refused> {
    if headers.get_all(HOST).iter().count() > 1 {
        return Err(Refused::Request);
    }
    let Some(text) = single(headers, HOST.as_str())?.filter(|text| !text.is_empty()) else {
        return Ok(uri.authority().cloned());
    };
    let named = text.parse::<Authority>().ok().filter(|host| !host.as_str().contains('@')).ok_or(Refused::Site)?;
    Ok(Some(uri.authority().cloned().unwrap_or(named)))
}

/// The authority of `https://host:port`. The origin `null` has none: pages send it to hide theirs.
fn authority(origin: &str) -> Option<Authority> {
    let (scheme, rest) = origin.split_once("://")?;
    let usual = if scheme.eq_ignore_ascii_case("https") { 443 } else { 80 };
    let found: Authority = rest.parse().ok()?;
    match found.port() {
        Some(_) => Some(found),
        None => format!("{}:{usual}", found.host()).parse().ok(),
    }
}

/// A `Host` without a port means the default port, which may be 80 or 443.
fn same(host: &Authority, origin: &Authority) -> bool {
    let is_same_port = match host.port_u16() {
        Some(port) => origin.port_u16() == Some(port),
        None => matches!(origin.port_u16(), Some(80 | 443)),
    };
    is_same_port && host.host().eq_ignore_ascii_case(origin.host())
}

fn ip(host: &str) -> Option<std::net::IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

/// Whether this is a loopback name or address, which no page of another machine can have.
pub(crate) fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || ip(host).is_some_and(|address| address.to_canonical().is_loopback())
}

/// Whether an `Origin` belongs to a page of this machine.
pub(crate) fn is_loopback_origin(origin: &str) -> bool {
    authority(origin).is_some_and(|origin| is_loopback(origin.host()))
}

/// IP addresses, names without a dot and names under `localhost` cannot belong to an external site.
fn is_own(host: &str, names: &[String]) -> bool {
    let host = host.trim_end_matches('.');
    let is_local = !host.contains('.') || host.to_ascii_lowercase().ends_with(".localhost");
    ip(host).is_some() || is_local || names.iter().any(|name| name.eq_ignore_ascii_case(host))
}

/// Uses the headers that browsers send if there is no `Origin`. Following a link to this port is allowed.
fn is_of_this_site(method: &Method, headers: &HeaderMap) -> Result<bool, Refused> {
    let site = single(headers, FETCH_SITE)?;
    if matches!(site, None | Some("same-origin" | "none")) {
        return Ok(true);
    }
    let is_visit = single(headers, FETCH_MODE)? == Some("navigate") && single(headers, FETCH_DEST)? == Some("document");
    Ok(is_visit && method.is_safe())
}

fn has_simple_type(headers: &HeaderMap) -> Result<bool, Refused> {
    let kind = single(headers, CONTENT_TYPE.as_str())?.map(str::to_ascii_lowercase);
    Ok(kind.is_some_and(|kind| SIMPLE_TYPES.iter().any(|simple| kind.starts_with(simple))))
}

fn shows_bearer(headers: &HeaderMap) -> bool {
    let shown = single(headers, AUTHORIZATION.as_str()).ok().flatten();
    shown.and_then(|shown| shown.get(..7)).is_some_and(|scheme| scheme.eq_ignore_ascii_case("bearer "))
}

impl IntoResponse for Refused {
    fn into_response(self) -> Response {
        let (status, code, message, hint) = match self {
            Self::Request => {
                (StatusCode::BAD_REQUEST, "bad_request", "the request has several `Host` headers", "send exactly one")
            }
            Self::Site => (
                StatusCode::FORBIDDEN,
                "other_site",
                "a browser sent this request for a page of another site, which is not allowed",
                "use a program that sends no `Origin`, or a page served from this address",
            ),
            Self::Name => (
                StatusCode::FORBIDDEN,
                "unknown_name",
                "the name in `Host` is not a name of this service: another site could have pointed it here (DNS rebinding)",
                "use the service's IP address, or start it with `muster serve --name NAME`",
            ),
            Self::Type => (
                StatusCode::UNSUPPORTED_MEDIA_TYPE,
                "content_type",
                "with a client certificate, this content type is rejected, because pages of other sites could send it",
                "send `Content-Type: application/json`",
            ),
        };
        // Each interface has its own key for the error text, and its clients look for it there.
        let words =
            json!({ "code": code, "message": message, "hint": hint, "error": message, "status_code": status.as_u16() });
        (status, Json(words)).into_response()
    }
}

#[cfg(test)]
mod tests {
    use axum::http::{HeaderName, HeaderValue};

    use super::*;

    type Pairs<'a> = &'a [(&'static str, &'a str)];

    fn headers(pairs: Pairs<'_>) -> HeaderMap {
        let value = |text: &str| HeaderValue::from_bytes(text.as_bytes()).unwrap();
        let mut headers = HeaderMap::new();
        for (name, text) in pairs {
            headers.append(HeaderName::from_static(name), value(text));
        }
        headers
    }

    fn ask(pages: &Pages, method: &Method, pairs: Pairs<'_>) -> Result<(), Refused> {
        pages.check(method, &Uri::from_static("/task"), &headers(pairs), false)
    }

    #[test]
    fn pages_of_other_sites_are_refused_on_every_kind_of_port() {
        let open = Pages::OwnUnder { names: Vec::new(), programs_too: false };
        for pages in [Pages::Own, open, Pages::OwnUnder { names: Vec::new(), programs_too: true }, Pages::WithToken] {
            let post = |pairs: Pairs<'_>| ask(&pages, &Method::POST, pairs);
            assert_eq!(post(&[]), Ok(()), "HTTP/1.0");
            assert_eq!(post(&[("host", "127.0.0.1:8080")]), Ok(()));
            assert_eq!(post(&[("host", "[::1]:8080"), ("origin", "http://[::1]:8080")]), Ok(()));
            assert_eq!(post(&[("host", "head:8080"), ("origin", "http://head:8080")]), Ok(()));
            assert_eq!(post(&[("host", "127.0.0.1:8080"), ("origin", "http://localhost:3000")]), Ok(()));
            let here = ("host", "127.0.0.1:8080");
            for origin in [
                "https://evil.example",
                "null",
                "",
                "http://böse.example",
                "http://10.0.0.1:8080",
                "http://127.0.0.1.evil.example",
            ] {
                assert_eq!(post(&[here, ("origin", origin)]), Err(Refused::Site), "{origin}");
            }
            let two = [here, ("origin", "http://localhost"), ("origin", "https://evil.example")];
            assert_eq!(post(&two), Err(Refused::Site));
            assert_eq!(post(&[here, ("host", "evil.example")]), Err(Refused::Request));
            assert_eq!(post(&[("host", "böse.example")]), Err(Refused::Site));
            assert_eq!(post(&[here, ("sec-fetch-site", "cross-site")]), Err(Refused::Site));
            assert_eq!(post(&[here, ("sec-fetch-site", "same-origin")]), Ok(()));
            assert_eq!(post(&[here, ("origin", "http://127.0.0.1:9"), ("sec-fetch-site", "same-site")]), Ok(()));
            let visit = [
                here,
                ("sec-fetch-site", "cross-site"),
                ("sec-fetch-mode", "navigate"),
                ("sec-fetch-dest", "document"),
            ];
            assert_eq!((ask(&pages, &Method::GET, &visit), post(&visit)), (Ok(()), Err(Refused::Site)));
        }
    }

    #[test]
    fn a_site_whose_name_leads_here_is_another_site() {
        let rebound = [("host", "evil.example:8080"), ("origin", "http://evil.example:8080")];
        let names = || vec!["queue.lab.example".to_owned()];
        let open = Pages::OwnUnder { names: names(), programs_too: false };
        let strict = Pages::OwnUnder { names: names(), programs_too: true };
        let ask = |pages: &Pages, pairs: Pairs<'_>| ask(pages, &Method::GET, pairs);
        assert_eq!((ask(&open, &rebound), ask(&strict, &rebound)), (Err(Refused::Name), Err(Refused::Name)));
        // A program that uses a name of the local network.
        assert_eq!((ask(&open, &rebound[..1]), ask(&strict, &rebound[..1])), (Ok(()), Err(Refused::Name)));
        let known = [("host", "queue.lab.example:8080"), ("origin", "http://queue.lab.example:8080")];
        assert_eq!((ask(&open, &known), ask(&strict, &known)), (Ok(()), Ok(())));
    }

    #[test]
    fn what_a_browser_shows_by_itself_is_not_enough() {
        let other = [("host", "lab.example"), ("origin", "https://board.example"), ("authorization", "Bearer x")];
        assert_eq!(ask(&Pages::WithToken, &Method::POST, &other), Ok(()));
        assert_eq!(ask(&Pages::Own, &Method::POST, &other), Err(Refused::Site));
        let remembered = [other[0], other[1], ("authorization", "Basic eDp4")];
        assert_eq!(ask(&Pages::WithToken, &Method::POST, &remembered), Err(Refused::Site));
        let typed = |kind| headers(&[("host", "lab.example"), ("content-type", kind)]);
        let check = |kind| Pages::Own.check(&Method::POST, &Uri::from_static("/"), &typed(kind), true);
        assert_eq!(check("text/plain;charset=UTF-8"), Err(Refused::Type));
        assert_eq!((check("application/json"), check("application/x-www-form-urlencoded")), (Ok(()), Ok(())));
    }
}
