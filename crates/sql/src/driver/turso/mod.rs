//! The driver for Turso and libSQL, which sends JSON to `/v2/pipeline`.
//!
//! Each call is one request with one batch of steps, so the server never holds a transaction while
//! it waits for this client.

mod pipeline;
mod split;
#[cfg(test)]
mod tests;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, USER_AGENT};
use hyper::{Method, StatusCode, Uri};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;

use self::pipeline::{Plan, Response};
use super::{Driver, KEEPALIVE, Request, tls, with_causes};
use crate::error::{Error, ErrorKind};
use crate::statement::Outcome;
use crate::url::{Server, TlsMode};

/// The largest response, in bytes.
const RESPONSE_BYTES_MAX: usize = 512 << 20;

/// How many characters of an HTTP error's body are shown.
const EXCERPT_MAX: usize = 200;

pub(super) struct Turso {
    client: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    uri: Uri,
    token: Option<String>,
    /// Whether the server keeps a stream open until it receives `close`. `tursodb` does not, and it
    /// rejects that request.
    has_streams: bool,
}

impl Turso {
    pub(super) async fn connect(server: &Server) -> Result<Self, Error> {
        let host = server.hosts.first().ok_or_else(|| Error::new(ErrorKind::Url, "no host"))?;
        let (scheme, usual_port) =
            if server.tls.mode == TlsMode::Disable { ("http", ":80") } else { ("https", ":443") };
        let host = host.to_string();
        let host = host.strip_suffix(usual_port).unwrap_or(&host);
        let slash = if server.database.is_empty() { "" } else { "/" };
        let uri = format!("{scheme}://{host}{slash}{}/v2/pipeline", server.database).parse();
        let uri: Uri = uri.map_err(|_| Error::new(ErrorKind::Url, "the path is not valid"))?;
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_keepalive(Some(KEEPALIVE));
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls::config(&server.tls)?)
            .https_or_http()
            .enable_http1()
            .wrap_connector(tcp);
        let client = Client::builder(TokioExecutor::new()).build(connector);
        let mut this = Self { client, uri, token: server.current_secret()?, has_streams: false };
        this.call(Request::One("SELECT 1", &[])).await?;
        Ok(this)
    }

    async fn run(&mut self, request: Request<'_>) -> Result<Vec<Outcome>, Error> {
        let mut plan = Plan::default();
        match request {
            Request::One(sql, params) => plan.statement(sql, params)?,
            Request::Script(sql) => {
                for statement in split::statements(sql) {
                    plan.control(statement);
                }
            }
            Request::Batch(statements) => plan.transaction(statements)?,
            Request::Begin | Request::Rollback => {
                let message = "Turso supports transactions only as a single batch";
                return Err(Error::new(ErrorKind::Unsupported, message));
            }
        }
        let body = self.post(plan.body(self.has_streams)).await?;
        let response = Response::parse(&body)?;
        if let Some(baton) = &response.baton {
            self.has_streams = true;
            // The stream expires anyway if this fails.
            let _ = self.post(pipeline::close(baton)).await;
        }
        plan.outcomes(response)
    }

    async fn post(&self, body: String) -> Result<Bytes, Error> {
        let mut request = hyper::Request::new(Full::new(Bytes::from(body)));
        *request.method_mut() = Method::POST;
        *request.uri_mut() = self.uri.clone();
        let headers = request.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        let agent = concat!("courant/", env!("CARGO_PKG_VERSION"));
        headers.insert(USER_AGENT, HeaderValue::from_static(agent));
        if let Some(token) = &self.token {
            let mut value = HeaderValue::try_from(format!("Bearer {token}"))
                .map_err(|_| Error::new(ErrorKind::Url, "authToken is not valid"))?;
            value.set_sensitive(true);
            headers.insert(AUTHORIZATION, value);
        }
        let response = self.client.request(request).await.map_err(|error| unreachable(&error))?;
        let status = response.status();
        let body = read(response.into_body()).await?;
        if status.is_success() {
            return Ok(body);
        }
        let text = self.scrub(&String::from_utf8_lossy(&body));
        let words = text.split_whitespace().flat_map(|word| word.chars().chain([' ']));
        let excerpt: String = words.filter(|c| !c.is_control()).take(EXCERPT_MAX).collect();
        let message = format!("the server responded with {status}: {excerpt}");
        Err(Error::new(kind_of_status(status), message.trim_end_matches([':', ' '])))
    }

    /// A server or a proxy may repeat the token in an error.
    fn scrub(&self, text: &str) -> String {
        self.token.as_ref().map_or_else(|| text.to_owned(), |token| text.replace(token, "***"))
    }
}

impl Driver for Turso {
    fn call<'a>(&'a mut self, request: Request<'a>) -> BoxFuture<'a, Result<Vec<Outcome>, Error>> {
        Box::pin(async move {
            let result = self.run(request).await;
            result.map_err(|error| Error::new(error.kind(), self.scrub(&error.to_string())))
        })
    }

    fn close(self: Box<Self>) -> BoxFuture<'static, ()> {
        Box::pin(std::future::ready(()))
    }
}

fn read(body: hyper::body::Incoming) -> BoxFuture<'static, Result<Bytes, Error>> {
    let collected = Limited::new(body, RESPONSE_BYTES_MAX).collect();
    Box::pin(futures_util::FutureExt::map(collected, |result| match result {
        Ok(body) => Ok(body.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => {
            let message = format!("the response is larger than {RESPONSE_BYTES_MAX} bytes");
            Err(Error::new(ErrorKind::TooLarge, message))
        }
        Err(error) => Err(Error::new(ErrorKind::Connection, with_causes(&*error))),
    }))
}

fn unreachable(error: &hyper_util::client::legacy::Error) -> Error {
    if let (true, Some(cause)) = (error.is_connect(), tls::cause(error)) {
        return tls::handshake_failed(cause);
    }
    let cause = std::error::Error::source(error).unwrap_or(error);
    Error::new(ErrorKind::Connection, with_causes(cause))
}

fn kind_of_status(status: StatusCode) -> ErrorKind {
    match status.as_u16() {
        401 => ErrorKind::Authentication,
        403 => ErrorKind::Permission,
        404 | 410 => ErrorKind::MissingDatabase,
        413 => ErrorKind::TooLarge,
        // A proxy may have failed after the database committed.
        408 | 429 | 500.. => ErrorKind::Connection,
        _ => ErrorKind::Other,
    }
}
