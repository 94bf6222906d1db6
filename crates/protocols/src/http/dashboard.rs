//! Serves the files of the dashboard and the API reference, which are embedded in the binary. They
//! need no login, but the data that they display comes from `/v1`, which does.

use crate::jwt::dashboard_providers;
use axum::Router;
use axum::http::header::{
    ACCEPT_ENCODING, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG,
    HeaderName, IF_NONE_MATCH, REFERRER_POLICY, VARY, X_CONTENT_TYPE_OPTIONS,
};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use flate2::write::GzEncoder;
use flate2::{Compression, Crc};
use std::io::Write as _;
use std::sync::{Arc, OnceLock};

/// The origins of identity providers are appended to it.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
                      img-src 'self' data:; base-uri 'none'; form-action 'none'; \
                      frame-ancestors 'none'; connect-src 'self'";
/// The path of the list of identity providers.
const PROVIDERS: &str = "/providers.json";

/// The response headers of every file.
const HEADERS: [(HeaderName, &str); 4] = [
    (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (REFERRER_POLICY, "no-referrer"),
    // The files change when the broker is upgraded.
    (CACHE_CONTROL, "no-cache"),
    (VARY, "Accept-Encoding"),
];

/// A path, a content type and the file's contents.
type Embedded = (&'static str, &'static str, &'static [u8]);

const FILES: [Embedded; 7] = [
    ("/", "text/html; charset=utf-8", include_bytes!("../../dashboard/index.html")),
    ("/app.js", "text/javascript; charset=utf-8", include_bytes!("../../dashboard/app.js")),
    ("/app.css", "text/css; charset=utf-8", include_bytes!("../../dashboard/app.css")),
    ("/docs", "text/html; charset=utf-8", include_bytes!("../../dashboard/docs.html")),
    ("/docs.js", "text/javascript; charset=utf-8", include_bytes!("../../dashboard/docs.js")),
    ("/docs.css", "text/css; charset=utf-8", include_bytes!("../../dashboard/docs.css")),
    ("/icon.svg", "image/svg+xml", include_bytes!("../../dashboard/icon.svg")),
];

/// Returns true if the path is that of a file.
pub(crate) fn has_file(path: &str) -> bool {
    path == PROVIDERS || FILES.iter().any(|file| file.0 == path)
}

pub(crate) fn routes() -> Router {
    let providers = get(async || (HEADERS, axum::Json(dashboard_providers().0)));
    FILES.into_iter().fold(Router::new().route(PROVIDERS, providers), |router, file| {
        // Files are compressed on first use, because many brokers never serve them.
        let packed = Arc::new(OnceLock::new());
        let serve = async move |headers: HeaderMap| {
            let policy = [(CONTENT_SECURITY_POLICY, POLICY.to_owned() + &dashboard_providers().1)];
            (policy, answer(&headers, file, packed.get_or_init(|| Packed::new(file.2))))
        };
        router.route(file.0, get(serve))
    })
}

/// A compressed file and its entity tag.
struct Packed {
    etag: String,
    gzip: Vec<u8>,
}

impl Packed {
    fn new(bytes: &[u8]) -> Self {
        let mut sum = Crc::new();
        sum.update(bytes);
        let mut packer = GzEncoder::new(Vec::new(), Compression::best());
        // Writing to memory cannot fail. If it did, the file would be sent uncompressed.
        let gzip = packer.write_all(bytes).and_then(|()| packer.finish()).unwrap_or_default();
        Self { etag: format!("W/\"{:08x}-{}\"", sum.sum(), bytes.len()), gzip }
    }
}

fn answer(headers: &HeaderMap, (_, kind, bytes): Embedded, packed: &Packed) -> Response {
    let Packed { etag, gzip } = packed;
    let said = |name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let etag = [(ETAG, etag.clone())];
    if said(IF_NONE_MATCH).split(',').any(|one| one.trim() == etag[0].1) {
        return (StatusCode::NOT_MODIFIED, HEADERS, etag).into_response();
    }
    let kind = [(CONTENT_TYPE, kind)];
    if !gzip.is_empty() && takes_gzip(said(ACCEPT_ENCODING)) {
        let encoding = [(CONTENT_ENCODING, "gzip")];
        return (HEADERS, kind, encoding, etag, gzip.clone()).into_response();
    }
    (HEADERS, kind, etag, bytes).into_response()
}

/// Returns true if an `Accept-Encoding` header allows gzip.
fn takes_gzip(accepted: &str) -> bool {
    accepted.split(',').any(|one| {
        let (coding, weight) = one.split_once(';').unwrap_or((one, ""));
        let weight = weight.trim().strip_prefix("q=").map(str::parse::<f32>);
        coding.trim().eq_ignore_ascii_case("gzip") && weight != Some(Ok(0.0))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gzip_is_used_only_if_the_client_accepts_it() {
        for takes in ["gzip", "br, GZIP;q=0.5", "deflate,gzip ; q=1"] {
            assert!(takes_gzip(takes), "{takes}");
        }
        for does_not in ["", "br", "gzip;q=0", "br;q=1, gzip;q=0.000"] {
            assert!(!takes_gzip(does_not), "{does_not}");
        }
    }
}
