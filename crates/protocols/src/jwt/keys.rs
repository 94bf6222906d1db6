//! Fetches the keys of one issuer, keeps them current, and saves them for a restart.

use super::JwtOptions;
use crate::net::trust::Trust;
use crate::{clock, task};
use axum::body::Bytes;
use http_body_util::{BodyExt as _, Empty, Limited};
use hyper_rustls::HttpsConnectorBuilder;
use hyper_util::client::legacy::Client;
use hyper_util::rt::TokioExecutor;
use jsonwebtoken::{DecodingKey, Header};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::time::Instant;
use url::Url;

/// The interval between fetches.
const REFRESH: Duration = Duration::from_mins(10);
/// The interval after a failed fetch, and the shortest one between fetches for unknown keys.
const RETRY: Duration = Duration::from_secs(10);
const FETCH_TIME_MAX: Duration = Duration::from_secs(5);
const FETCH_BYTES_MAX: usize = 1 << 20;
/// How long keys stay valid while they cannot be fetched.
const AGE_MS_MAX: u64 = 24 * 3_600_000;

type Failure = Box<dyn Error + Send + Sync>;

/// A key. Dropping it closes the connections whose tokens it has verified.
pub(super) struct Key {
    jwk: Value,
    pub(super) decoding: DecodingKey,
}

/// The result of a fetch, in the form in which it is saved.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Fetched {
    /// The issuer and the place of its keys, so that other settings do not use this file.
    source: String,
    at_ms: u64,
    keys: Vec<Value>,
    token_endpoint: String,
}

pub(super) struct Issuer {
    pub(super) options: JwtOptions,
    trust: Trust,
    saved: Option<PathBuf>,
    current: Mutex<(Fetched, Vec<Arc<Key>>)>,
    /// Held during a fetch. It has the time from which an unknown key may cause another one, and
    /// whether the last one has succeeded.
    fetching: tokio::sync::Mutex<(Instant, bool)>,
    started: OnceLock<()>,
}

/// Parses a URL that is safe to fetch keys from.
fn secure_url(text: &str) -> Result<Url, String> {
    let is_local = |url: &Url| {
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
        host == "localhost" || host.parse().is_ok_and(|it: std::net::IpAddr| it.is_loopback())
    };
    let url = Url::parse(text)
        .ok()
        .filter(|it| it.scheme() == "https" || it.scheme() == "http" && is_local(it));
    url.ok_or_else(|| format!("{text:?} must be an https URL, or an http URL of this host"))
}

fn read(path: &Path) -> Result<Fetched, Failure> {
    let text = std::fs::read_to_string(path)?;
    Ok(serde_json::from_str(text.trim_start_matches('\u{feff}'))?)
}

impl Issuer {
    pub(super) fn new(options: JwtOptions, saved: Option<PathBuf>) -> Result<Self, String> {
        match (&options.jwks_file, &options.jwks_url) {
            (Some(_), Some(_)) => return Err("set either jwks_file or jwks_url, not both".into()),
            (Some(file), _) => {
                drop(read(file.as_ref()).map_err(|it| format!("cannot read {file}: {it}"))?);
            }
            (None, url) => drop(secure_url(url.as_ref().unwrap_or(&options.issuer))?),
        }
        if options.roles_claim.as_ref().is_some_and(|it| !it.starts_with('/')) {
            return Err("roles_claim must be a JSON pointer, such as /realm_access/roles".into());
        }
        let trust = Trust::load(options.ca_file.as_ref().map(Path::new), "jwt.ca_file");
        let (trust, fetching) = (trust.map_err(|it| it.to_string())?, (clock::now(), false).into());
        let saved = saved.filter(|_| options.jwks_file.is_none());
        let (current, started) = Default::default();
        Ok(Self { options, trust, saved, current, fetching, started })
    }

    /// Starts to keep the keys current. If that has been done before, it fetches them once.
    pub(super) fn start(self: &Arc<Self>) {
        let is_first = self.started.set(()).is_ok();
        let saved = self.saved.as_deref().filter(|_| is_first).and_then(|it| read(it).ok());
        saved.filter(|it| it.source == self.source()).into_iter().for_each(|it| self.install(it));
        task::spawn(Self::refresh(Arc::downgrade(self), is_first));
    }

    async fn refresh(this: Weak<Self>, repeats: bool) -> Option<()> {
        loop {
            let issuer = this.upgrade()?;
            let mut turn = issuer.fetching.lock().await;
            turn.1 = issuer.update().await;
            // A new node of a cluster has no directory until it has joined.
            let is_saved = issuer.saved.as_deref().is_none_or(Path::exists);
            let pause = if turn.1 && is_saved { REFRESH } else { RETRY };
            drop(turn);
            drop(issuer);
            tokio::time::sleep(repeats.then_some(pause)?).await;
        }
    }

    fn source(&self) -> String {
        format!("{} {}", self.options.issuer, self.options.jwks_url.as_deref().unwrap_or_default())
    }

    /// Returns the keys that may have signed a token, or `None` if the keys cannot be fetched.
    pub(super) async fn keys(&self, header: &Header) -> Option<Vec<Arc<Key>>> {
        let is_named = |key: &&Arc<Key>| header.kid.as_ref().is_none_or(|id| key.jwk["kid"] == *id);
        let known =
            || -> Vec<_> { self.current.lock().1.iter().filter(is_named).cloned().collect() };
        if known().is_empty() {
            let (next, is_current) = &mut *self.fetching.lock().await;
            if known().is_empty() && *next <= clock::now() {
                *next = clock::ahead(RETRY);
                *is_current = self.update().await;
            }
            is_current.then_some(())?;
        }
        Some(known())
    }

    /// Fetches the keys. Returns false if that has failed.
    async fn update(&self) -> bool {
        let fetched = tokio::time::timeout(FETCH_TIME_MAX, self.fetch()).await;
        let fetched = fetched.map_err(Failure::from).flatten().inspect_err(|error| {
            let causes = std::iter::successors(Some::<&dyn Error>(&**error), |&it| it.source());
            let cause = causes.map(ToString::to_string).collect::<Vec<_>>().join(": ");
            tracing::warn!(issuer = self.options.issuer, cause, "cannot fetch the keys for JWTs");
        });
        if let (Ok(fetched), Some(path)) = (&fetched, &self.saved) {
            // Without the file, only a restart during an outage is affected.
            let _ = std::fs::write(path, serde_json::to_string(fetched).unwrap_or_default());
        }
        let is_fetched = fetched.is_ok();
        self.install(fetched.unwrap_or_else(|_| std::mem::take(&mut self.current.lock().0)));
        is_fetched
    }

    /// Replaces the keys, and drops all of them if they are too old.
    fn install(&self, fetched: Fetched) {
        let mut current = self.current.lock();
        let is_fresh = clock::wall_ms().saturating_sub(fetched.at_ms) < AGE_MS_MAX;
        let keys =
            fetched.keys.iter().filter(|jwk| is_fresh && jwk["use"] != "enc").filter_map(|jwk| {
                let decoding = DecodingKey::from_jwk(&Deserialize::deserialize(jwk).ok()?).ok()?;
                let known = current.1.iter().find(|key| key.jwk == *jwk).cloned();
                known.or_else(|| Some(Arc::new(Key { jwk: jwk.clone(), decoding })))
            });
        let keys = keys.collect();
        *current = (fetched, keys);
    }

    async fn fetch(&self) -> Result<Fetched, Failure> {
        let JwtOptions { issuer, jwks_url, jwks_file, .. } = &self.options;
        let mut about = Value::Null;
        let Fetched { keys, .. } = if let Some(file) = jwks_file {
            read(file.as_ref())?
        } else {
            if jwks_url.is_none() {
                let base = issuer.trim_end_matches('/');
                about = self.get(&format!("{base}/.well-known/openid-configuration")).await?;
            }
            let url = jwks_url.as_deref().or(about["jwks_uri"].as_str());
            serde_json::from_value(self.get(url.ok_or("discovery returned no jwks_uri")?).await?)?
        };
        if keys.is_empty() {
            return Err("the key set has no keys".into());
        }
        let token_endpoint = about["token_endpoint"].as_str().unwrap_or_default().to_owned();
        Ok(Fetched { source: self.source(), at_ms: clock::wall_ms(), keys, token_endpoint })
    }

    async fn get(&self, url: &str) -> Result<Value, Failure> {
        let tls =
            HttpsConnectorBuilder::new().with_tls_config((**self.trust.config().await?).clone());
        let connector = tls.https_or_http().enable_http1().build();
        let client = Client::builder(TokioExecutor::new()).build::<_, Empty<Bytes>>(connector);
        let response = client.get(secure_url(url)?.as_str().parse()?).await?;
        if !response.status().is_success() {
            return Err(format!("{url:?} returned {}", response.status()).into());
        }
        let body = Limited::new(response.into_body(), FETCH_BYTES_MAX).collect().await?;
        Ok(serde_json::from_slice(&body.to_bytes())?)
    }

    /// Returns the origins that a browser contacts for a login, each after a space.
    pub(super) fn origins(&self) -> String {
        let urls = [self.options.issuer.clone(), self.current.lock().0.token_endpoint.clone()];
        let origins =
            urls.iter().filter_map(|it| Some(secure_url(it).ok()?.origin().ascii_serialization()));
        origins
            .filter(|it| !it.contains([';', ',', '\'']))
            .flat_map(|it| [" ".to_owned(), it])
            .collect()
    }
}
