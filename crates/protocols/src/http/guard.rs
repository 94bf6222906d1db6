//! Host and origin checks, which reject the cross-site requests of browsers.
//!
//! A web page can make a browser send requests to any address, so the `Origin` must be the broker's
//! own or an allowed one. A site can also point its own host name at the broker (DNS rebinding),
//! which the `Host` header reveals. The host check matters while local clients have full access
//! without a login, or when allowed hosts are configured.

use super::problem::Problem;
use axum::http::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_METHOD, HOST,
    ORIGIN, VARY,
};
use axum::http::{HeaderMap, HeaderValue, Method, Request, StatusCode};
use axum::response::{IntoResponse, Response};
use courant::Refusal;
use std::net::IpAddr;

/// The allowed host names and origins.
#[derive(Debug, Default)]
pub(crate) struct Allowed {
    pub(crate) hosts: Vec<String>,
    pub(crate) origins: Vec<String>,
}

/// The origin that the CORS headers of a response allow, if it needs any.
#[derive(Debug)]
pub(crate) struct Origin(Option<HeaderValue>);

impl Allowed {
    /// Checks the host and origin of a request. `is_open` means that it needs no credentials.
    pub(crate) fn check<B>(&self, request: &Request<B>, is_open: bool) -> Result<Origin, Problem> {
        let said = request.headers().get(HOST).and_then(|host| host.to_str().ok());
        let host = said.or_else(|| Some(request.uri().authority()?.as_str())).unwrap_or_default();
        let name = name_of(host);
        let is_listed = self.hosts.iter().any(|one| one == "*" || one.eq_ignore_ascii_case(name));
        let has_rule = is_open || !self.hosts.is_empty();
        // Browsers always send a host name.
        if has_rule && !is_listed && !host.is_empty() && !is_own(name) {
            return Err(Problem::about(Refusal::HostNotAllowed, name));
        }
        let Some(origin) = request.headers().get(ORIGIN) else { return Ok(Origin(None)) };
        let text = origin.to_str().unwrap_or_default();
        let (_, place) = text.split_once("://").unwrap_or_default();
        // A proxy may have replaced `Host`. Pages cannot set `Sec-Fetch-Site`, but without users it
        // could come from a rebound name that the proxy has hidden.
        let is_same_site = !is_open
            && request.headers().get("sec-fetch-site").is_some_and(|it| it == "same-origin");
        if is_same_site || !host.is_empty() && place.eq_ignore_ascii_case(host) {
            return Ok(Origin(None));
        }
        if self.origins.iter().any(|one| one == "*" || one.eq_ignore_ascii_case(text)) {
            return Ok(Origin(Some(origin.clone())));
        }
        Err(Problem::about(Refusal::OriginNotAllowed, text))
    }
}

impl Origin {
    /// Adds the CORS headers that let the page read the response.
    pub(crate) fn allow(self, headers: &mut HeaderMap) {
        let Some(origin) = self.0 else { return };
        headers.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        headers.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static("*"));
        headers.append(VARY, HeaderValue::from_static("Origin"));
    }
}

/// Responds to a CORS preflight request.
pub(crate) fn preflight<B>(request: &Request<B>) -> Option<Response> {
    let is_asked = request.method() == Method::OPTIONS
        && request.headers().contains_key(ACCESS_CONTROL_REQUEST_METHOD);
    let headers = [
        (ACCESS_CONTROL_ALLOW_METHODS, "GET, HEAD, POST, PUT, PATCH, DELETE"),
        (ACCESS_CONTROL_ALLOW_HEADERS, "*, Authorization"),
        (ACCESS_CONTROL_MAX_AGE, "600"),
    ];
    is_asked.then(|| (StatusCode::NO_CONTENT, headers).into_response())
}

/// Returns the host in `name:port` or `[::1]:7531`.
fn name_of(host: &str) -> &str {
    match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next().unwrap_or_default(),
        None => host.rsplit_once(':').map_or(host, |(name, _)| name),
    }
}

/// Returns true for names that no other site can have.
fn is_own(name: &str) -> bool {
    let name = name.trim_end_matches('.');
    let last = name.rsplit('.').next().unwrap_or_default();
    name.parse::<IpAddr>().is_ok() || last.eq_ignore_ascii_case("localhost")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(allowed: &Allowed, host: &str, origin: Option<&str>, is_open: bool) -> Option<u16> {
        let request = Request::builder().uri("/").header(HOST, host);
        let request = match origin {
            Some(origin) => request.header(ORIGIN, origin),
            None => request,
        };
        allowed.check(&request.body(()).unwrap(), is_open).err().map(|problem| problem.number)
    }

    #[test]
    fn foreign_hosts_and_origins_are_rejected() {
        let nobody = Allowed::default();
        for host in ["127.0.0.1:7531", "localhost:7531", "[::1]:7531", "a.localhost", "10.0.0.1"] {
            assert_eq!(check(&nobody, host, None, true), None, "{host}");
        }
        assert_eq!(check(&nobody, "evil.example:7531", None, true), Some(306));
        assert_eq!(check(&nobody, "broker.example", None, false), None);
        let here = "localhost:7531";
        assert_eq!(check(&nobody, here, Some("http://localhost:7531"), true), None);
        for origin in ["http://evil.example", "null", "http://localhost:8000", "localhost:7531"] {
            assert_eq!(check(&nobody, here, Some(origin), true), Some(307), "{origin}");
        }
        let origins = vec!["https://app.example".to_owned()];
        let some = Allowed { hosts: vec!["broker.example".to_owned()], origins };
        assert_eq!(check(&some, "Broker.example:80", Some("https://app.example"), true), None);
        assert_eq!(check(&some, "other.example", None, false), Some(306));
    }
}
