//! Keeps the keys of one issuer current, and saves them for a restart.
//!
//! A [`KeySet`] outlasts reloads for as long as its issuer is configured, and a [`Key`] for as long
//! as it is published. Connections depend on nothing else.

use super::jwk::{self, Key};
use super::source::Source;
use crate::clock;
use courant::access::KeyStatus;
use courant::tasks;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// The interval between fetches.
const REFRESH: Duration = Duration::from_mins(10);
/// The interval after a failed fetch, and the shortest one between fetches for unknown keys.
const RETRY: Duration = Duration::from_secs(10);
/// The interval after a failed discovery that only the dashboard needs.
const DISCOVERY_RETRY: Duration = Duration::from_mins(1);
/// How long a login waits for a fetch.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// How long keys stay valid while they cannot be fetched.
const AGE_MS_MAX: u64 = 24 * 3_600_000;

/// The result of a fetch, in the form in which it is saved.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Fetched {
    /// The issuer and the place of its keys, so that other settings do not use them.
    pub(super) source: String,
    pub(super) at_ms: u64,
    keys: Vec<Value>,
    token_endpoint: String,
    #[serde(skip)]
    revocation_endpoint: String,
}

impl Fetched {
    pub(super) fn read(path: &Path) -> Option<Self> {
        serde_json::from_slice(&std::fs::read(path).ok()?).ok()
    }

    fn set_endpoints(&mut self, about: &Value) {
        let url = |name: &str| about[name].as_str().unwrap_or_default().to_owned();
        self.token_endpoint = url("token_endpoint");
        self.revocation_endpoint = url("revocation_endpoint");
    }
}

#[derive(Default)]
struct State {
    fetched: Fetched,
    /// The valid keys, each with its `kid`.
    keys: Vec<(Option<String>, Arc<Key>)>,
    /// The cause, if the last fetch has failed.
    error: Option<String>,
    failures: u64,
    /// The time from which an unknown key may cause another fetch.
    next_fetch: Option<Instant>,
}

impl State {
    /// Derives the keys from the last fetch, unless that is too old or had another source.
    fn install(&mut self, source: &Source) {
        let Fetched { at_ms, keys, source: name, .. } = &self.fetched;
        let is_valid =
            *name == source.name() && clock::wall_ms().saturating_sub(*at_ms) < AGE_MS_MAX;
        let mut known: HashMap<_, _> =
            self.keys.drain(..).map(|(_, key)| (key.numbers.clone(), key)).collect();
        self.keys.extend(keys.iter().filter(|_| is_valid).filter_map(|jwk| {
            let key = Key::new(jwk).ok()?;
            let key = known.entry(key.numbers.clone()).or_insert_with(|| Arc::new(key));
            Some((jwk["kid"].as_str().map(str::to_owned), Arc::clone(key)))
        }));
    }
}

pub(super) struct KeySet {
    pub(super) saved: Option<PathBuf>,
    /// The current source, and the number of fetches that were requested.
    requests: watch::Sender<(Arc<Source>, u64)>,
    /// The number of requests that a finished fetch has served.
    served: watch::Sender<u64>,
    state: Mutex<State>,
}

impl KeySet {
    /// Starts with the saved keys, and fetches the current ones in the background.
    pub(super) fn start(source: &Arc<Source>, saved: Option<PathBuf>) -> Arc<Self> {
        let fetched = saved.as_deref().and_then(Fetched::read);
        let fetched = fetched.filter(|it| it.source == source.name());
        let fetched =
            fetched.unwrap_or_else(|| Fetched { at_ms: clock::wall_ms(), ..Fetched::default() });
        let mut state = State { fetched, ..State::default() };
        state.install(source);
        let (requests, receiver) = watch::channel((Arc::clone(source), 1));
        let served = watch::Sender::new(0);
        let this = Arc::new(Self { saved, requests, served, state: state.into() });
        tasks::spawn(Self::refresh(Arc::downgrade(&this), receiver));
        this
    }

    /// Fetches the keys with reloaded settings.
    pub(super) fn reload(&self, source: &Arc<Source>) {
        self.requests.send_modify(|it| *it = (Arc::clone(source), it.1 + 1));
    }

    async fn refresh(
        this: Weak<Self>,
        mut requests: watch::Receiver<(Arc<Source>, u64)>,
    ) -> Option<()> {
        loop {
            let (source, request) = requests.borrow_and_update().clone();
            let fetched = source.keys().await;
            let mut pause = this.upgrade()?.update(&source, fetched);
            this.upgrade()?.served.send_replace(request);
            let options = &source.options;
            if options.dashboard_client_id.is_some()
                && options.dashboard_origins.is_empty()
                && source.place().is_some()
            {
                let about = tokio::select! {
                    about = source.discover() => about,
                    Ok(()) = requests.changed() => continue,
                };
                match about {
                    Ok(about) => this.upgrade()?.state.lock().fetched.set_endpoints(&about),
                    Err(cause) => {
                        tracing::warn!(
                            cause,
                            "cannot discover the token endpoint for the dashboard. If the broker \
                             has no access to the issuer, set dashboard_origins"
                        );
                        pause = pause.min(DISCOVERY_RETRY);
                    }
                }
            }
            tokio::time::timeout(pause, requests.changed()).await.unwrap_or(Ok(())).ok()?;
        }
    }

    /// Applies the result of a fetch. Returns the time until the next one.
    fn update(
        &self,
        source: &Source,
        fetched: Result<(Vec<Value>, Option<Value>), String>,
    ) -> Duration {
        let mut state = self.state.lock();
        let is_fetched = fetched.is_ok();
        let usable = fetched.and_then(|(keys, about)| {
            let last = &mut state.fetched;
            (last.source, last.at_ms, last.keys) = (source.name(), clock::wall_ms(), keys);
            about.inspect(|it| last.set_endpoints(it));
            jwk::check(&last.keys)
        });
        state.install(source);
        state.failures += u64::from(usable.is_err());
        state.error = usable.clone().err();
        // This holds the lock, so that no client logs in with a key before it is saved.
        let path = self.saved.as_ref().filter(|_| is_fetched && source.options.jwks_file.is_none());
        let is_saved = path.is_none_or(|it| save(it, &state.fetched).is_ok());
        drop(state);
        if let Err(cause) = &usable {
            tracing::warn!(issuer = source.options.issuer, cause, "cannot fetch the keys for JWTs");
        }
        // A new node of a cluster has no directory until it has joined.
        if usable.is_ok() && is_saved { REFRESH } else { RETRY }
    }

    /// Returns the keys that may have signed a token whose header has this `kid`.
    pub(super) fn known(&self, id: Option<&str>) -> Vec<Arc<Key>> {
        let state = self.state.lock();
        let fitting =
            state.keys.iter().filter(|it| it.0.as_deref().zip(id).is_none_or(|(a, b)| a == b));
        fitting.map(|it| Arc::clone(&it.1)).collect()
    }

    /// Fetches the keys for a token that none has signed, unless that is under way or another such
    /// token has just done so. Returns false if they cannot be fetched.
    pub(super) async fn fetch_again(&self) -> bool {
        let requested = self.requests.borrow().1;
        if *self.served.borrow() >= requested {
            let mut state = self.state.lock();
            if state.next_fetch.is_none_or(|it| it <= clock::now()) {
                state.next_fetch = Some(clock::ahead(RETRY));
                self.requests.send_modify(|it| it.1 += 1);
            }
        }
        let (request, mut served) = (self.requests.borrow().1, self.served.subscribe());
        let is_served =
            tokio::time::timeout(WAIT_MAX, served.wait_for(|it| *it >= request)).await.is_ok();
        is_served && self.state.lock().error.is_none()
    }

    /// Returns the URLs, other than the issuer's, that the dashboard sends requests to.
    pub(super) fn endpoints(&self) -> [String; 2] {
        let fetched = &self.state.lock().fetched;
        [fetched.token_endpoint.clone(), fetched.revocation_endpoint.clone()]
    }

    pub(super) fn status(&self, issuer: &str) -> KeyStatus {
        let (state, mut status) = (self.state.lock(), KeyStatus::default());
        (status.issuer, status.keys) = (issuer.to_owned(), state.keys.len() as u64);
        status.age_ms = clock::wall_ms().saturating_sub(state.fetched.at_ms);
        status.left_ms = AGE_MS_MAX.saturating_sub(status.age_ms);
        (status.failures, status.error) = (state.failures, state.error.clone());
        status
    }
}

/// Replaces the file, which stays intact if the disk is full or the process is killed.
fn save(path: &Path, fetched: &Fetched) -> std::io::Result<()> {
    let temporary = path.with_extension("new");
    std::fs::write(&temporary, serde_json::to_vec(fetched)?)?;
    std::fs::rename(temporary, path)
}
