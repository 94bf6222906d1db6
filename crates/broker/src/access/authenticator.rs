//! Authenticates clients.
//!
//! A password is checked in three steps. If `backoff.rs` rejects it, it is not examined. If it has
//! been verified before, it is accepted. Otherwise it is hashed, with a limit on concurrent hashes.
//! Unknown users are hashed and throttled like known ones, so a client cannot tell them apart.
//! Tokens are too long to guess and are never throttled.

use super::Access;
use super::credential::{Credentials, Digest, PasswordCheck};
use super::source::Source;
use crate::clock::Stopwatch;
use crate::platform::threads;
use courant_engine::{Principal, Refusal};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock};
use tokio::sync::Semaphore;

/// The most passwords that are hashed concurrently. Each takes a core and 19 MiB.
const HASHED_MAX: usize = 2;

/// Holds the current users and authenticates clients against them.
#[derive(Debug)]
pub(crate) struct Authenticator {
    access: RwLock<Arc<Access>>,
    hashing: Arc<Semaphore>,
    /// A per-process key, so that the cached password digests are useless elsewhere.
    key: [u8; 32],
    /// Serializes changes.
    changing: Mutex<()>,
    /// The authenticator that all shards of a cluster node share, and its clock.
    node: OnceLock<(Arc<Authenticator>, Stopwatch)>,
}

impl Authenticator {
    /// Creates an authenticator without users.
    pub(crate) fn new() -> Result<Self, getrandom::Error> {
        let mut key = [0; 32];
        getrandom::fill(&mut key)?;
        Ok(Self {
            access: RwLock::default(),
            hashing: Arc::new(Semaphore::new(HASHED_MAX)),
            key,
            changing: Mutex::new(()),
            node: OnceLock::new(),
        })
    }

    /// Lets `node` decide all logins, with its backoff and its limit on concurrent hashes. It must
    /// have the same users.
    pub(crate) fn delegate_to(&self, node: Arc<Self>, started: Stopwatch) {
        let _ = self.node.set((node, started));
    }

    /// Returns the current users.
    pub(crate) fn access(&self) -> Arc<Access> {
        Arc::clone(&self.access.read().unwrap_or_else(PoisonError::into_inner))
    }

    /// Replaces the users.
    pub(crate) fn replace(&self, access: Arc<Access>) {
        *self.access.write().unwrap_or_else(PoisonError::into_inner) = access;
    }

    /// Returns the lock that must be held while the users are changed.
    pub(super) fn change(&self) -> MutexGuard<'_, ()> {
        self.changing.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the client's principal, or the reason why the login fails. `now_ms` is called
    /// lazily.
    pub(crate) async fn login(
        &self,
        credentials: &Credentials<'_>,
        source: IpAddr,
        now_ms: impl Fn() -> u64,
    ) -> Result<Arc<Principal>, Refusal> {
        let node = self.node.get();
        let this = node.map_or(self, |(it, _)| &**it);
        let now_ms = move || node.map_or_else(&now_ms, |(_, started)| started.passed_ms());
        let access = this.access();
        match *credentials {
            Credentials::None if access.is_empty() && source.to_canonical().is_loopback() => {
                Ok(Arc::clone(&access.unrestricted))
            }
            Credentials::None => Err(Refusal::CredentialsRequired),
            _ if access.is_empty() => Err(Refusal::BadCredentials),
            Credentials::Token(token) => {
                let shown = Digest::of(token.as_bytes());
                // Compare with every token, so that the time does not depend on the match.
                let mut found = None;
                for (digest, principal) in &access.tokens {
                    if *digest == shown {
                        found = Some(Arc::clone(principal));
                    }
                }
                found.ok_or(Refusal::BadCredentials)
            }
            Credentials::Certificate(user) => {
                let found = access.users.get(user).and_then(|user| user.certified.clone());
                found.ok_or(Refusal::BadCredentials)
            }
            Credentials::Password { user, password } => {
                let shown = (user, password);
                let principal = this.password(&access, shown, source.into(), &now_ms).await;
                if principal.is_ok() {
                    access.backoff().succeeded(source.into(), user, now_ms());
                }
                principal
            }
        }
    }

    async fn password(
        &self,
        access: &Access,
        (user, password): (&str, &str),
        source: Source,
        now_ms: impl Fn() -> u64,
    ) -> Result<Arc<Principal>, Refusal> {
        let found = access.users.get(user).and_then(|user| user.password.as_ref());
        let without_hashing = || {
            if let Some(refusal) = access.backoff().refusal(source, (user, password), now_ms()) {
                return Some(Err(refusal));
            }
            let (_, principal) = found.filter(|(check, _)| check.is_known(&self.key, password))?;
            Some(Ok(Arc::clone(principal)))
        };
        if let Some(decided) = without_hashing() {
            return decided;
        }
        // The semaphore is never closed.
        let permit = Arc::clone(&self.hashing).acquire_owned().await;
        let permit = permit.map_err(|_| Refusal::Closing)?;
        // During the wait, other logins may have verified this password or caused a lockout.
        if let Some(decided) = without_hashing() {
            return decided;
        }
        let check: PasswordCheck = found.map_or(&access.nobody, |(check, _)| check).clone();
        let (key, shown) = (self.key, password.to_owned());
        let is_right = threads::blocking(move || {
            let _permit = permit;
            check.verify(&key, &shown)
        });
        let is_right = is_right.await;
        let Some((_, principal)) = found.filter(|_| is_right) else {
            access.backoff().failed(source, (user, password), now_ms());
            return Err(Refusal::BadCredentials);
        };
        Ok(Arc::clone(principal))
    }
}
