//! The collector: where it is, and one request to it.

use axum::body::Bytes;
use axum::http::header::{CONTENT_ENCODING, CONTENT_TYPE, RETRY_AFTER, USER_AGENT};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, Uri};
use flate2::{Compression, write::GzEncoder};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper_rustls::{ConfigBuilderExt as _, HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::{Client, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use rustls::{ClientConfig, RootCertStore};
use std::error::Error;
use std::io::Write as _;
use std::time::Duration;

const ANSWER_WITHIN: Duration = Duration::from_secs(10);
const ANSWER_BYTES_MAX: usize = 64 << 10;

/// Why a collector cannot be spoken to. There may be more reasons in later releases.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CollectorError {
    /// Its URL.
    #[error(
        "the endpoint must be a URL such as http://localhost:4318, without a user, a query, or \
         /v1/… at its end"
    )]
    Endpoint,
    /// One of the headers; it is not shown, since it may be a secret.
    #[error("a header has a character that HTTP does not allow")]
    Header,
    /// It wants TLS, and this machine trusts nobody.
    #[error("{0}: install ca-certificates, or name the collector's authority in SSL_CERT_FILE")]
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
        let tls = ClientConfig::builder();
        let tls = match uri.scheme_str() {
            Some("http") => tls.with_root_certificates(RootCertStore::empty()),
            Some("https") => tls.with_native_roots().map_err(CollectorError::Authorities)?,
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

    /// Sends what [`pack`] made to `/v1/SIGNAL`, and returns the answer's body.
    pub(super) async fn post(&self, signal: &str, body: Bytes) -> Result<Bytes, Failure> {
        let answer = tokio::time::timeout(ANSWER_WITHIN, self.exchange(signal, body)).await;
        answer.map_err(|error| Failure::passing(&error))?
    }

    async fn exchange(&self, signal: &str, body: Bytes) -> Result<Bytes, Failure> {
        let request = Request::post(format!("{}/v1/{signal}", self.endpoint)).body(Full::new(body));
        let mut request = request.map_err(|error| Failure::passing(&error))?;
        request.headers_mut().clone_from(&self.headers);
        let answer = self.client.request(request).await.map_err(|it| Failure::passing(&it))?;
        let (head, body) = answer.into_parts();
        let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await.unwrap_or_default();
        if head.status.is_success() {
            return Ok(body.to_bytes());
        }
        let seconds = head.headers.get(RETRY_AFTER).and_then(|it| it.to_str().ok()?.parse().ok());
        let is_passing = matches!(head.status.as_u16(), 429 | 502..=504);
        let retry_after = is_passing.then(|| Duration::from_secs(seconds.unwrap_or(0)));
        Err(Failure { why: format!("it answers {}", head.status), retry_after })
    }
}

/// The body of a request.
pub(super) fn pack(request: &impl prost::Message) -> Bytes {
    let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
    // Writing to memory does not fail.
    let _ = packed.write_all(&request.encode_to_vec());
    packed.finish().unwrap_or_default().into()
}
