//! Chooses the shard that serves an HTTP request in a cluster.
//!
//! A request whose path names a queue, topic or exchange goes to the owner of that name. The
//! handlers rely on this, so names are decoded exactly as their extractors decode them.

use super::caller::Common;
use axum::http::Uri;
use courant::cluster::Layout;
use percent_encoding::percent_decode_str;
use std::borrow::Cow;

/// The most segments of a path that are needed to find its name.
const SEGMENTS_MAX: usize = 7;

/// Returns the home of a request, or `None` if any shard can serve it. The URI must have been
/// rewritten by `forwarded::rewrite`.
pub(super) fn of(uri: &Uri, layout: &Layout) -> Option<u16> {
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
    let segments: Vec<&str> = uri.path().split('/').skip(1).take(SEGMENTS_MAX).collect();
    let (namespace, name) = match segments[..] {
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
        of(&uri.parse().unwrap(), &Layout::new(SHARDS))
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
