//! Reads the `X-Forwarded-*` headers of a trusted reverse proxy, and rewrites paths.

use std::net::{IpAddr, SocketAddr};

use axum::http::header::{HOST, SEC_WEBSOCKET_PROTOCOL};
use axum::http::uri::{PathAndQuery, Uri};
use axum::http::{HeaderMap, HeaderValue};

/// Returns the values of a header that lists one entry per proxy, the nearest proxy's first.
fn entries<'h>(headers: &'h HeaderMap, name: &str) -> impl Iterator<Item = &'h str> {
    let lines = headers.get_all(name).iter().rev();
    lines.flat_map(|line| line.to_str().unwrap_or("?").rsplit(',')).map(str::trim)
}

/// Returns the client's address: the last one in `X-Forwarded-For` that is not a trusted proxy. A
/// client can forge everything to the left of that.
pub(crate) fn source(headers: &HeaderMap, is_trusted: impl Fn(IpAddr) -> bool) -> Option<IpAddr> {
    let mut source = None;
    for entry in entries(headers, "x-forwarded-for") {
        let with_port = || entry.parse().map(|it: SocketAddr| it.ip());
        let Ok(address) = entry.trim_matches(['[', ']']).parse().or_else(|_| with_port()) else {
            break;
        };
        source = Some(IpAddr::to_canonical(&address));
        if !is_trusted(address) {
            break;
        }
    }
    source
}

/// Returns whether the client used TLS, if the proxy says so.
pub(crate) fn is_tls(headers: &HeaderMap) -> Option<bool> {
    let scheme = entries(headers, "x-forwarded-proto").next()?;
    Some(scheme.eq_ignore_ascii_case("https") || scheme.eq_ignore_ascii_case("wss"))
}

/// Replaces `Host` with the name that the client used.
pub(crate) fn restore_host(headers: &mut HeaderMap) {
    let host = entries(headers, "x-forwarded-host").next().map(HeaderValue::from_str);
    if let Some(Ok(host)) = host {
        headers.insert(HOST, host);
    }
}

/// Returns the address as the routes expect it, or `None` if it needs no change.
pub(crate) fn rewrite(uri: &Uri, headers: &HeaderMap, base_path: &str) -> Option<Uri> {
    let mut path = uri.path();
    path = path.strip_prefix(base_path).filter(|rest| rest.starts_with('/')).unwrap_or(path);
    path = path.strip_suffix('/').filter(|rest| !rest.is_empty()).unwrap_or(path);
    // MQTT clients use any path, and mostly `/`.
    if entries(headers, SEC_WEBSOCKET_PROTOCOL.as_str()).any(|it| it == "mqtt" || it == "mqttv3.1")
    {
        path = "/mqtt";
    }
    // Browsers and proxies normalize `%2F` and `%2E%2E`, but leave `%252F` alone.
    let is_escaped_twice =
        uri.query().is_some_and(|it| it.split('&').any(|it| it == "escaped=twice"));
    if path == uri.path() && !is_escaped_twice {
        return None;
    }
    let mut whole = if is_escaped_twice { path.replace("%25", "%") } else { path.to_owned() };
    whole.extend(uri.query().into_iter().flat_map(|query| ["?", query]));
    let mut parts = uri.clone().into_parts();
    parts.path_and_query = Some(PathAndQuery::try_from(whole).ok()?);
    Uri::from_parts(parts).ok()
}
