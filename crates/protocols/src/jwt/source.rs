//! Reads an issuer's keys from a file, or fetches them and its discovery document over HTTP.

use super::{JwtOptions, jwk};
use crate::net::trust::Trust;
use axum::body::Bytes;
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper::header::{ACCEPT, AUTHORIZATION, HeaderValue, LOCATION, USER_AGENT};
use hyper::{Request, Response};
use hyper_rustls::HttpsConnectorBuilder;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioExecutor;
use serde_json::Value;
use std::error::Error;
use std::io::Read as _;
use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;
use url::Url;

const REQUEST_TIME_MAX: Duration = Duration::from_secs(5);
/// The most bytes of a response or a file.
const BYTES_MAX: usize = 1 << 20;
const AGENT: &str = concat!("courant/", env!("CARGO_PKG_VERSION"));

/// The proxy that `HTTPS_PROXY`, `ALL_PROXY` and `NO_PROXY` select.
static ENVIRONMENT: LazyLock<Matcher> = LazyLock::new(Matcher::from_env);

/// The place of an issuer's keys, and the means to reach it.
pub(super) struct Source {
    pub(super) options: JwtOptions,
    trust: Trust,
    proxy: Option<Intercept>,
}

impl Source {
    /// Checks the settings, and the files that they name.
    pub(super) fn new(options: JwtOptions) -> Result<Self, String> {
        match (&options.jwks_file, &options.jwks_url) {
            (Some(_), Some(_)) => return Err("set either jwks_file or jwks_url, not both".into()),
            (Some(file), _) => drop(read_keys(file)?),
            (None, url) => drop(secure_url(url.as_ref().unwrap_or(&options.issuer))?),
        }
        options.jwks_token_file.as_deref().map(read_token).transpose()?;
        let proxy = options.proxy_url.as_deref().map(|url| {
            let any = hyper::Uri::from_static("https://localhost");
            let proxy = Matcher::builder().https(url).build_lossy().intercept(&any).filter(is_http);
            // The URL can contain a password.
            proxy.ok_or("proxy_url must have the form http://[USER:PASSWORD@]HOST:PORT")
        });
        let proxy = proxy.transpose()?;
        let trust = Trust::load(options.ca_file.as_ref().map(Path::new), "jwt.ca_file");
        Ok(Self { options, trust: trust.map_err(|it| it.to_string())?, proxy })
    }

    /// Names the issuer and the place of its keys.
    pub(super) fn name(&self) -> String {
        format!("{} {}", self.options.issuer, self.place().unwrap_or_default())
    }

    /// Returns the configured URL or file of the keys.
    pub(super) fn place(&self) -> Option<&str> {
        self.options.jwks_url.as_deref().or(self.options.jwks_file.as_deref())
    }

    /// Returns the keys, and the discovery document if it was needed to find them.
    pub(super) async fn keys(&self) -> Result<(Vec<Value>, Option<Value>), String> {
        if let Some(file) = &self.options.jwks_file {
            return Ok((read_keys(file)?, None));
        }
        let about = if self.place().is_none() { Some(self.discover().await?) } else { None };
        let url = self.place().or_else(|| about.as_ref()?["jwks_uri"].as_str());
        let url = url.ok_or("the discovery document has no jwks_uri. Set jwks_url")?;
        let keys = jwk::entries(&self.get(url).await?);
        let keys = keys.map_err(|cause| format!("cannot use {url}: {cause}"))?;
        Ok((keys, about))
    }

    pub(super) async fn discover(&self) -> Result<Value, String> {
        let base = self.options.issuer.trim_end_matches('/');
        self.get(&format!("{base}/.well-known/openid-configuration")).await
    }

    async fn get(&self, url: &str) -> Result<Value, String> {
        let url = secure_url(url)?;
        // A discovery document can point to a third party, which must not receive the token.
        let configured = Url::parse(self.place().unwrap_or(&self.options.issuer));
        let is_configured = configured.is_ok_and(|it| it.origin() == url.origin());
        let mut request =
            Request::get(url.as_str()).header(USER_AGENT, AGENT).header(ACCEPT, "*/*");
        if let Some(file) = self.options.jwks_token_file.as_deref().filter(|_| is_configured) {
            request = request.header(AUTHORIZATION, read_token(file)?);
        }
        let request = request.body(Empty::new()).map_err(|it| format!("{url}: {it}"))?;
        let response = self.route(request).await.map_err(|it| format!("cannot get {url} {it}"))?;
        let status = response.status();
        let fix = match (status.as_u16(), response.headers().get(LOCATION)) {
            (200..=299, _) => {
                let value = text(response.body()).and_then(json);
                return value.map_err(|cause| format!("cannot use {url}: {cause}"));
            }
            (300..=399, Some(to)) => &format!(
                "It redirects to {}. Set jwks_url to the final URL of the keys",
                to.to_str().unwrap_or_default()
            ),
            (401 | 403, _) if is_configured => "If it needs a bearer token, check jwks_token_file",
            (401 | 403, _) => "To send a bearer token there, set jwks_url and jwks_token_file",
            _ => "Check the provider, and issuer or jwks_url",
        };
        Err(format!("{url} returned {status}. {fix}"))
    }

    /// Sends a request through the proxy that applies. Plaintext requests never leave this host.
    async fn route(&self, request: Request<Empty<Bytes>>) -> Result<Response<Bytes>, String> {
        let proxy = self.proxy.clone().or_else(|| ENVIRONMENT.intercept(request.uri()));
        let proxy = proxy.filter(|it| is_http(it) && request.uri().scheme_str() == Some("https"));
        match self.send(request.clone(), proxy.as_ref()).await {
            // The variables may be meant for other programs, and omit an internal provider.
            Err(first) if proxy.is_some() && self.proxy.is_none() => {
                tracing::warn!(
                    cause = first,
                    "cannot reach an identity provider, so trying without the proxy. If it needs \
                     none, add its host to NO_PROXY"
                );
                self.send(request, None).await.map_err(|second| format!("{first} or {second}"))
            }
            sent => sent,
        }
    }

    async fn send(
        &self,
        request: Request<Empty<Bytes>>,
        proxy: Option<&Intercept>,
    ) -> Result<Response<Bytes>, String> {
        let cause = match tokio::time::timeout(REQUEST_TIME_MAX, self.call(request, proxy)).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(error)) => {
                let causes = std::iter::successors(Some::<&dyn Error>(&*error), |&it| it.source());
                causes.map(ToString::to_string).collect::<Vec<_>>().join(": ")
            }
            Err(_) => format!("no response in {} seconds", REQUEST_TIME_MAX.as_secs()),
        };
        Err(match proxy {
            Some(proxy) => format!("through the proxy {} ({cause})", proxy.uri()),
            None => format!("directly ({cause})"),
        })
    }

    async fn call(
        &self,
        request: Request<Empty<Bytes>>,
        proxy: Option<&Intercept>,
    ) -> Result<Response<Bytes>, Box<dyn Error + Send + Sync>> {
        let config = self.trust.config().await?;
        let tls = || {
            let builder = HttpsConnectorBuilder::new().with_tls_config((**config).clone());
            builder.https_or_http().enable_http1()
        };
        let client = Client::builder(TokioExecutor::new());
        let response = if let Some(proxy) = proxy {
            let agent = [(USER_AGENT, HeaderValue::from_static(AGENT))].into_iter().collect();
            let mut tunnel = Tunnel::new(proxy.uri().clone(), tls().build()).with_headers(agent);
            if let Some(credentials) = proxy.basic_auth() {
                tunnel = tunnel.with_auth(credentials.clone());
            }
            client.build(tls().wrap_connector(tunnel)).request(request)
        } else {
            client.build(tls().build()).request(request)
        };
        let (head, body) = response.await?.into_parts();
        Ok(Response::from_parts(head, Limited::new(body, BYTES_MAX).collect().await?.to_bytes()))
    }
}

fn is_http(proxy: &Intercept) -> bool {
    matches!(proxy.uri().scheme_str(), Some("http" | "https"))
}

/// Parses a URL that is safe to fetch keys from.
pub(super) fn secure_url(text: &str) -> Result<Url, String> {
    let is_local = |url: &Url| {
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        host == "localhost" || host.parse().is_ok_and(|it: std::net::IpAddr| it.is_loopback())
    };
    let url = Url::parse(text)
        .ok()
        .filter(|it| it.scheme() == "https" || it.scheme() == "http" && is_local(it));
    url.ok_or_else(|| format!("{text:?} must be an https URL, or an http URL of this host"))
}

fn text(bytes: &[u8]) -> Result<&str, String> {
    if bytes.contains(&0) {
        return Err("the text is UTF-16; save it as UTF-8".into());
    }
    let text = std::str::from_utf8(bytes).map_err(|_| "the text is not UTF-8")?;
    Ok(text.trim_start_matches('\u{feff}').trim_end())
}

fn json(text: &str) -> Result<Value, String> {
    if text.starts_with("-----BEGIN") {
        return Err("it is PEM. Use the provider's JSON Web Key Set".into());
    }
    serde_json::from_str(text).map_err(|error| format!("it is not valid JSON ({error})"))
}

/// Parses the file that the configuration key `key` names.
fn read<T>(key: &str, file: &str, parse: fn(&str) -> Result<T, String>) -> Result<T, String> {
    let mut bytes = Vec::new();
    let limited = std::fs::File::open(file).map(|it| it.take(BYTES_MAX as u64 + 1));
    let parsed = match limited.and_then(|mut it| it.read_to_end(&mut bytes)) {
        Ok(..=BYTES_MAX) => text(&bytes).and_then(parse),
        Ok(_) => Err("it is larger than 1 MiB".into()),
        Err(error) => Err(error.to_string()),
    };
    parsed.map_err(|cause| format!("cannot use {file} as {key}: {cause}"))
}

fn read_keys(file: &str) -> Result<Vec<Value>, String> {
    read("jwks_file", file, |text| {
        let keys = jwk::entries(&json(text)?)?;
        jwk::check(&keys).map(|()| keys)
    })
}

/// Returns the `Authorization` header. Kubernetes replaces the file before its token expires.
fn read_token(file: &str) -> Result<HeaderValue, String> {
    read("jwks_token_file", file, |text| {
        let token = text.trim_start().trim_start_matches("Bearer ");
        let is_token = !token.is_empty() && token.bytes().all(|it| it.is_ascii_graphic());
        let header = HeaderValue::try_from(format!("Bearer {token}")).ok().filter(|_| is_token);
        header.ok_or_else(|| "it must contain one token, and nothing else".to_owned())
    })
}
