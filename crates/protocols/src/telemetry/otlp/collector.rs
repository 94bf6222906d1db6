//! The collector's address, and the code that sends one request to it.

use crate::clock;
use crate::net::server_verifier::trusting;
use axum::body::Bytes;
use axum::http::header::{CONTENT_ENCODING, CONTENT_TYPE, RETRY_AFTER, USER_AGENT};
use axum::http::response::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, Uri};
use flate2::{Compression, write::GzEncoder};
use http_body_util::{BodyExt as _, Full};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use prost::Message;
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, RootCertStore};
use std::error::Error;
use std::io::Write as _;
use std::time::{Duration, UNIX_EPOCH};

const ANSWER_WITHIN: Duration = Duration::from_secs(10);
const ANSWER_BYTES_MAX: usize = 64 << 10;
/// How much of a response is logged.
const EXCERPT_CHARS_MAX: usize = 300;
/// Masking a shorter header value would garble the text of an error.
const SECRET_BYTES_MIN: usize = 4;

/// Why a collector cannot be spoken to. There may be more reasons in later releases.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CollectorError {
    /// Its URL.
    #[error(
        "the endpoint must be a URL such as http://localhost:4318, without a user name, a query \
         or a trailing /v1/… path"
    )]
    Endpoint,
    /// One of the headers; it is not shown, since it may be a secret.
    #[error("a header contains a character that HTTP does not allow")]
    Header,
    /// It wants TLS, and this machine trusts nobody.
    #[error("{0}. Install ca-certificates, or set SSL_CERT_FILE to the collector's CA certificate")]
    Authorities(std::io::Error),
}

/// A receiver of OTLP over HTTP.
#[derive(Debug, Clone)]
pub struct Collector {
    /// Without a slash at its end.
    pub(super) endpoint: String,
    headers: HeaderMap,
    client: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
}

/// Why a request was not taken.
pub(super) struct Failure {
    pub(super) why: String,
    /// How long to wait at least, if it may be sent again.
    pub(super) retry_after: Option<Duration>,
}

impl Failure {
    /// One of the network, with its causes.
    fn passing(error: &dyn Error) -> Self {
        let causes = std::iter::successors(Some(error), |&error| error.source());
        let why = causes.map(ToString::to_string).collect::<Vec<_>>().join(": ");
        Self { why, retry_after: Some(Duration::ZERO) }
    }
}

/// Returns the system's CAs, or those in `SSL_CERT_FILE`.
fn system_cas() -> std::io::Result<Vec<CertificateDer<'static>>> {
    let found = rustls_native_certs::load_native_certs();
    if found.certs.is_empty() {
        let cause =
            found.errors.first().map_or("found no trusted CAs".to_owned(), ToString::to_string);
        return Err(std::io::Error::new(std::io::ErrorKind::NotFound, cause));
    }
    Ok(found.certs)
}

impl Collector {
    /// Checks the URL, to which `/v1/traces` and `/v1/metrics` are added, and the headers for each
    /// request. For `https` it reads whom this machine trusts. Nothing is sent yet.
    pub fn new(endpoint: &str, more: &[(String, String)]) -> Result<Self, CollectorError> {
        let endpoint = endpoint.trim().trim_end_matches('/').to_owned();
        let uri: Uri = endpoint.parse().map_err(|_| CollectorError::Endpoint)?;
        let has_signal = endpoint.ends_with("/v1/traces") || endpoint.ends_with("/v1/metrics");
        if has_signal || endpoint.contains(['@', '?', '#']) {
            return Err(CollectorError::Endpoint);
        }
        let provider = std::sync::Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let tls =
            ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions();
        let tls = tls.map_err(|error| CollectorError::Authorities(std::io::Error::other(error)))?;
        let tls = match uri.scheme_str() {
            Some("http") => tls.with_root_certificates(RootCertStore::empty()),
            Some("https") => trusting(tls, system_cas().map_err(CollectorError::Authorities)?),
            _ => return Err(CollectorError::Endpoint),
        };
        let own = [
            (CONTENT_TYPE, "application/x-protobuf"),
            (CONTENT_ENCODING, "gzip"),
            (USER_AGENT, concat!("courant/", env!("CARGO_PKG_VERSION"))),
        ];
        let own = own.map(|(name, value)| (name, HeaderValue::from_static(value)));
        let mut headers = HeaderMap::from_iter(own);
        for (name, value) in more {
            let name = HeaderName::try_from(name).map_err(|_| CollectorError::Header)?;
            let mut value = HeaderValue::try_from(value).map_err(|_| CollectorError::Header)?;
            value.set_sensitive(true);
            headers.try_insert(name, value).map_err(|_| CollectorError::Header)?;
        }
        let connector = HttpsConnectorBuilder::new().with_tls_config(tls.with_no_client_auth());
        let connector = connector.https_or_http().enable_http1().build();
        let client = Client::builder(TokioExecutor::new()).build(connector);
        Ok(Self { endpoint, headers, client })
    }

    /// Sends a body from [`pack`] to `/v1/SIGNAL`, and decodes the response.
    pub(super) async fn post<R: Message + Default>(
        &self,
        signal: &str,
        body: Bytes,
    ) -> Result<R, Failure> {
        let response = tokio::time::timeout(ANSWER_WITHIN, self.exchange(signal, body)).await;
        let (head, body) = response.map_err(|error| Failure::passing(&error))??;
        let status = head.status;
        let content_type = head.headers.get(CONTENT_TYPE).and_then(|it| it.to_str().ok());
        let is_protobuf = content_type.is_none_or(|it| it.contains("protobuf")) || body.is_empty();
        if status.is_success() {
            return R::decode(body.clone()).ok().filter(|_| is_protobuf).ok_or_else(|| {
                let text = self.excerpt(&String::from_utf8_lossy(&body));
                let why = format!("it returned {status} without a valid OTLP response: {text}");
                Failure { why, retry_after: None }
            });
        }
        let decoded = Status::decode(body.clone()).ok().map(|status| status.message);
        let text = decoded.filter(|message| !message.is_empty());
        let text = self.excerpt(&text.unwrap_or_else(|| String::from_utf8_lossy(&body).into()));
        let separator = if text.is_empty() { "" } else { ": " };
        let is_retryable = matches!(status.as_u16(), 429 | 502..=504);
        let retry_after = is_retryable.then(|| retry_after(&head.headers).unwrap_or_default());
        Err(Failure { why: format!("it returned {status}{separator}{text}"), retry_after })
    }

    /// Returns the head of the response, and the start of its body.
    async fn exchange(&self, signal: &str, body: Bytes) -> Result<(Parts, Bytes), Failure> {
        let request = Request::post(format!("{}/v1/{signal}", self.endpoint)).body(Full::new(body));
        let mut request = request.map_err(|error| Failure::passing(&error))?;
        request.headers_mut().clone_from(&self.headers);
        let response = self.client.request(request).await.map_err(|it| Failure::passing(&it))?;
        let (head, mut body) = response.into_parts();
        let mut bytes = Vec::new();
        while bytes.len() < ANSWER_BYTES_MAX {
            match body.frame().await {
                Some(Ok(frame)) => bytes.extend_from_slice(&frame.into_data().unwrap_or_default()),
                Some(Err(error)) if head.status.is_success() => {
                    return Err(Failure::passing(&error));
                }
                // The status of an error response is useful even without its body.
                Some(Err(_)) | None => break,
            }
        }
        Ok((head, bytes.into()))
    }

    /// Prepares the collector's text for the log: short, printable, and without the values of the
    /// configured headers, which some collectors repeat in their errors.
    pub(super) fn excerpt(&self, text: &str) -> String {
        let mut text = text.trim().to_owned();
        let secrets = self.headers.values().filter(|value| value.is_sensitive());
        // The last word of `Bearer TOKEN` is the secret.
        let secrets = secrets.filter_map(|value| value.to_str().ok()?.split(' ').next_back());
        for secret in secrets.filter(|secret| secret.len() >= SECRET_BYTES_MIN) {
            text = text.replace(secret, "(hidden)");
        }
        let mut excerpt = String::new();
        for (index, c) in text.chars().enumerate() {
            match c {
                _ if index == EXCERPT_CHARS_MAX => return excerpt + "…",
                '"' | '\'' | '\\' => excerpt.push(c),
                _ => excerpt.extend(c.escape_debug()),
            }
        }
        excerpt
    }
}

/// The field of `google.rpc.Status` that explains an error response.
#[derive(Clone, PartialEq, Message)]
struct Status {
    #[prost(string, tag = "2")]
    message: String,
}

/// Parses `Retry-After`, which is a number of seconds or an HTTP date.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let value = headers.get(RETRY_AFTER)?.to_str().ok()?.trim();
    if let Ok(seconds) = value.parse() {
        return Some(Duration::from_secs(seconds));
    }
    let date = httpdate::parse_http_date(value).ok()?.duration_since(UNIX_EPOCH).ok()?;
    date.checked_sub(Duration::from_millis(clock::wall_ms()))
}

/// The body of a request.
pub(super) fn pack(request: &impl Message) -> Bytes {
    let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
    // Writing to memory does not fail.
    let _ = packed.write_all(&request.encode_to_vec());
    packed.finish().unwrap_or_default().into()
}
