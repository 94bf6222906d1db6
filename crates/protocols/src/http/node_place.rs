//! Chooses where a cluster node serves an HTTP request.
//!
//! The node's home serves the routes that publish or deliver, and all changes under `/v1`. The
//! others use the state of a leader directly, so they are forwarded. Such a request goes to the
//! owner of the name in its path. The handlers rely on this, so names are decoded exactly as their
//! extractors do.

use super::caller::Common;
use axum::http::{Method, Uri};
use courant::cluster::Layout;
use percent_encoding::percent_decode_str;
use std::borrow::Cow;

/// The most segments of a path that are needed to find its name.
const SEGMENTS_MAX: usize = 7;

fn segments(uri: &Uri) -> Vec<&str> {
    uri.path().split('/').skip(1).take(SEGMENTS_MAX).collect()
}

/// Returns true if a home can serve a request. The URI must have been rewritten by
/// `forwarded::rewrite`. The handler of such a route must not use `Caller::session_in` directly.
pub(super) fn is_for_home(method: &Method, uri: &Uri) -> bool {
    match segments(uri)[..] {
        ["courant" | "amqp" | "mqtt" | "ws"]
        | ["v1", "ws"]
        | ["v1", "topics", _, .., "events"]
        | ["topics", _, "subscribers", _]
        | ["api", "exchanges", _, _, "publish"]
        | ["api", "queues", _, _, "get"] => true,
        ["api", "queues", _, _] => method == Method::PUT,
        ["api", ..] => false,
        _ => !method.is_safe(),
    }
}

/// Returns the shard of a forwarded request, or `None` if any shard can serve it.
pub(super) fn shard_of_request(uri: &Uri, layout: &Layout) -> Option<u16> {
    if layout.count == 1 {
        return Some(0);
    }
    if matches!(uri.path(), "/amqp" | "/courant") {
        return None;
    }
    // Shard 0 also reports a name that cannot be decoded.
    Some(owner(uri, layout).unwrap_or(0))
}

fn owner(uri: &Uri, layout: &Layout) -> Option<u16> {
    let (namespace, name) = match segments(uri)[..] {
        ["v1", "queues" | "topics" | "exchanges", name, ..] | ["topics", name, ..] => {
            let namespace = Common::of(uri).ok()?.namespace;
            (namespace.map_or(Cow::Borrowed("/"), Cow::Owned), name)
        }
        ["api", "exchanges", _, name, ..] if decode(name)? == "amq.default" => return None,
        ["api", "queues" | "exchanges", vhost, name, ..]
        | ["api", "bindings", vhost, "e", _, _, name] => (decode(vhost)?, name),
        _ => return None,
    };
    Some(layout.owner(&namespace, &decode(name)?))
}

fn decode(segment: &str) -> Option<Cow<'_, str>> {
    percent_decode_str(segment).decode_utf8().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use courant::cluster::shard_of;

    const SHARDS: u16 = 16;

    fn home(uri: &str) -> Option<u16> {
        shard_of_request(&uri.parse().unwrap(), &Layout::new(SHARDS))
    }

    #[test]
    fn a_request_goes_to_the_owner_of_the_name_in_its_path() {
        for number in 0..8 {
            for (uri, namespace, name) in [
                ("/v1/queues/qN", "/", "qN"),
                ("/v1/queues/qN%2Fdead/claim?count=1", "/", "qN"),
                ("/v1/queues/a+b%20N/messages?namespace=c+d%2F", "c d/", "a+b N"),
                ("/v1/topics/%C3%A9N/subscribers/s/events", "/", "éN"),
                ("/v1/exchanges/x%2525N", "/", "x%25N"),
                ("/topics/tN/messages/batch?namespace=shop", "shop", "tN"),
                ("/api/queues/%2F/qN/get?namespace=ignored", "/", "qN"),
                ("/api/exchanges/shop/xN/publish", "shop", "xN"),
                ("/api/bindings/%2f/e/source/q/qN", "/", "qN"),
                ("/api/bindings/%2f/e/source/e/xN/key", "/", "xN"),
            ] {
                let [uri, name] = [uri, name].map(|it| it.replace('N', &number.to_string()));
                assert_eq!(home(&uri), Some(shard_of(namespace, &name, SHARDS)), "{uri}");
            }
        }
    }

    #[test]
    fn other_requests_go_to_shard_0_except_for_tunnels() {
        let others = "/ /mqtt /v1/ws /v1/queues /v1/schedules/s /v1/queues/%FF /api/queues/shop \
                      /api/exchanges/shop/amq.default/publish /v1/topics/a.*/events";
        for uri in others.split(' ') {
            assert_eq!(home(uri), Some(0), "{uri}");
        }
        assert_eq!((home("/amqp"), home("/courant")), (None, None));
    }
}
