//! Authenticates clients, and applies changes of users to their sessions.
//!
//! A password is checked in three steps. If `backoff.rs` rejects it, it is not examined. If it has
//! been verified before, it is accepted. Otherwise it is hashed. Unknown users are hashed and
//! throttled like known ones, so a client cannot tell them apart. Tokens are too long to guess and
//! are never throttled.

use super::backoff::Backoff;
use super::credential::{Credentials, Digest, PasswordCheck};
use super::directory::{CERTIFICATE, Directory};
use super::failures::{FailedLogin, FailureKind, Failures};
use super::hashing::Hashing;
use super::jwt::{Jwt, LoginStatus, TokenVerifier, jwt_in};
use super::stored::Update;
use super::{Access, ListenerKind, Revoked, Source};
use crate::clock::{Stopwatch, wall_ms};
use crate::platform::tasks;
use courant_engine::{Principal, Refusal};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use std::collections::{BTreeSet, HashMap, HashSet};
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::SetOnce;

/// How long a login waits for the first copy of the stored users.
const COPY_WAIT_MAX: Duration = Duration::from_secs(5);
/// The interval between checks for expired tokens.
const EXPIRY_INTERVAL: Duration = Duration::from_millis(500);
/// The most JWTs that can be valid at a time.
const JWTS_MAX: usize = 1_000_000;

/// The names of the users that a change is about, or `None` for all users.
pub(crate) type Affected = Option<HashSet<String>>;

/// The sessions of one broker.
pub(crate) trait Sessions: Send + Sync {
    /// Gives the sessions of these users their current permissions, or closes them.
    fn revoke(&self, affected: &Affected, revoked: &mut Revoked);
}

/// Holds the current users and authenticates clients against them. All brokers of a cluster node
/// share one.
#[derive(Default, derive_more::Debug)]
#[debug("Authenticator")]
pub(crate) struct Authenticator {
    directory: RwLock<Directory>,
    /// Set once the stored users have been loaded.
    has_copy: SetOnce<()>,
    /// Set once the configured users are known.
    has_configuration: SetOnce<()>,
    backoff: Mutex<Backoff>,
    hashing: Hashing,
    pub(crate) failures: Mutex<Failures>,
    /// The brokers that use these users. The lock also serializes changes.
    brokers: Mutex<Vec<Weak<dyn Sessions>>>,
    /// The time at which a token expires, and its digest, for the tokens that have been used.
    expiries: Mutex<BTreeSet<(u64, [u8; 32])>>,
}

impl Authenticator {
    /// Returns the current users. Do not take a shard's lock while this is held.
    pub(crate) fn directory(&self) -> RwLockReadGuard<'_, Directory> {
        self.directory.read()
    }

    /// Applies all later changes to the sessions of a broker.
    pub(crate) fn watch(&self, broker: Weak<dyn Sessions>) {
        let mut brokers = self.brokers.lock();
        brokers.retain(|it| it.strong_count() > 0);
        brokers.push(broker);
    }

    /// Replaces the configured users and roles, and forgets all failed logins.
    pub(crate) fn configure(&self, access: Access) -> Revoked {
        let revoked = self.change(|directory| {
            (directory.config, *self.backoff.lock()) = (access, Backoff::default());
            None
        });
        let _ = self.has_configuration.set(());
        revoked
    }

    /// Returns true once the configured users have been set.
    pub(crate) fn has_configuration(&self) -> bool {
        self.has_configuration.initialized()
    }

    /// Replaces the verifier of JWTs, and with it the configured users if they are given. Sessions
    /// never see one change without the other. Without a verifier, tokens end with their keys.
    pub(crate) fn set_logins(
        &self,
        access: Option<Access>,
        verifier: Option<Arc<dyn TokenVerifier>>,
    ) -> Revoked {
        let reader = verifier.clone();
        let reread = |jwt: &Arc<Jwt>| match &reader {
            Some(verifier) => jwt.reread(&**verifier),
            None => Some(Arc::clone(jwt)),
        };
        // There can be many tokens, so logins continue while most of them are read.
        let known = self.directory().jwts.clone();
        let mut read: HashMap<_, _> = known.iter().map(|(id, jwt)| (*id, reread(jwt))).collect();
        let has_access = access.is_some();
        let revoked = self.change(|directory| {
            if let Some(access) = access {
                (directory.config, *self.backoff.lock()) = (access, Backoff::default());
            }
            directory.verifier = verifier;
            directory.jwts.retain(|id, jwt| {
                let is_same = known.get(id).is_some_and(|it| Arc::ptr_eq(it, jwt));
                let new = if is_same { read.remove(id).flatten() } else { reread(jwt) };
                new.map(|new| *jwt = new).is_some()
            });
            None
        });
        if has_access {
            let _ = self.has_configuration.set(());
        }
        revoked
    }

    pub(crate) fn status(&self) -> LoginStatus {
        let issuers = self.verifier().map_or_default(|it| it.key_status());
        LoginStatus { failures: self.failures.lock().totals(), issuers }
    }

    /// Updates the stored users and roles, unless the copy is already newer.
    pub(crate) fn update(&self, update: Update) {
        if self.directory().version < Some(update.version) {
            let parsed = update.parse();
            self.change(|directory| parsed.apply(directory));
            let _ = self.has_copy.set(());
        }
    }

    /// Requires logins until the stored users have been loaded.
    pub(crate) fn expect_stored_users(&self) {
        self.directory.write().expects_stored = true;
    }

    /// Waits until the stored users have been loaded.
    pub(crate) async fn loaded(&self) {
        self.has_copy.wait().await;
    }

    /// Runs `work` while no change of users is in progress.
    pub(crate) fn between_changes<T>(&self, work: impl FnOnce() -> T) -> T {
        let _turn = self.brokers.lock();
        work()
    }

    /// Changes the users first, so that no new login gets the old permissions, and then the
    /// sessions.
    fn change(&self, edit: impl FnOnce(&mut Directory) -> Affected) -> Revoked {
        let (brokers, mut revoked) = (self.brokers.lock(), Revoked::default());
        let affected = edit(&mut self.directory.write());
        brokers.iter().filter_map(Weak::upgrade).for_each(|it| it.revoke(&affected, &mut revoked));
        revoked
    }

    /// Returns the client's principal, or the reason why the login fails. The backoff measures time
    /// with `now_ms`.
    pub(crate) async fn login(
        self: &Arc<Self>,
        credentials: &Credentials<'_>,
        (listener, address): (ListenerKind, IpAddr),
        now_ms: impl Fn() -> u64,
    ) -> Result<Arc<Principal>, Refusal> {
        let jwt = match *credentials {
            Credentials::Token(it) | Credentials::Password { password: it, .. } => jwt_in(it),
            Credentials::None | Credentials::Certificate(_) => None,
        };
        let jwt = jwt.filter(|_| self.verifier().is_some());
        let needs_copy = !self.has_copy.initialized() && !self.is_configured(credentials);
        let lacks_copy =
            needs_copy && tokio::time::timeout(COPY_WAIT_MAX, self.has_copy.wait()).await.is_err();
        let result = match jwt {
            _ if lacks_copy => Err(Refusal::LoginUnavailable.into()),
            Some(token) => self.jwt(token).await,
            None => match self.local(credentials, (listener, address), now_ms).await {
                // Browsers and many HTTP clients first try without credentials.
                Err(Refusal::CredentialsRequired) => return Err(Refusal::CredentialsRequired),
                result => result.map_err(|it| self.directory().diagnose(credentials, it)),
            },
        };
        result.map_err(|mut failed| {
            failed.is_jwt = jwt.is_some();
            let is_new = self.failures.lock().add(&failed);
            let (user, reason) = (failed.user.as_deref(), &*failed.reason);
            if is_new && failed.is_jwt {
                tracing::warn!(reason, user, source = %address, "denied a JWT");
            } else if is_new {
                tracing::info!(reason, user, source = %address, "denied a login");
            }
            failed.into()
        })
    }

    /// Logs in a configured or stored user.
    async fn local(
        self: &Arc<Self>,
        credentials: &Credentials<'_>,
        (listener, address): (ListenerKind, IpAddr),
        now_ms: impl Fn() -> u64,
    ) -> Result<Arc<Principal>, Refusal> {
        let open = self.directory().open_principal();
        // These clients send a default user name and password if they were given none.
        let is_ignored =
            open.is_some() && matches!(listener, ListenerKind::Amqp | ListenerKind::Mqtt);
        match *credentials {
            _ if is_ignored || matches!(credentials, Credentials::None) => {
                let local = open.filter(|_| address.to_canonical().is_loopback());
                local.ok_or(Refusal::CredentialsRequired)
            }
            // An unset variable in a script yields the hash of an empty secret.
            Credentials::Token("") | Credentials::Password { password: "", .. } => {
                Err(Refusal::BadCredentials)
            }
            Credentials::Token(token) => self.token(None, token).ok_or(Refusal::BadCredentials),
            Credentials::Certificate(user) => {
                self.directory().admit(user, CERTIFICATE).ok_or(Refusal::BadCredentials)
            }
            Credentials::Password { user, password } if open.is_none() => {
                match self.token(Some(user), password) {
                    Some(principal) => Ok(principal),
                    None => self.password(user, password, (listener, address.into()), now_ms).await,
                }
            }
            _ => Err(Refusal::BadCredentials),
        }
    }

    /// Returns true if the result of a login does not depend on the stored users.
    fn is_configured(&self, credentials: &Credentials<'_>) -> bool {
        let config = &self.directory().config;
        match *credentials {
            Credentials::None => !config.is_empty(),
            Credentials::Token(it) => config.table.token(&Digest::of(it.as_bytes()).0).is_some(),
            Credentials::Password { user, .. } | Credentials::Certificate(user) => {
                config.table.users.contains_key(user)
            }
        }
    }

    /// Logs in with a token, which must belong to `user` if that is given.
    fn token(self: &Arc<Self>, user: Option<&str>, token: &str) -> Option<Arc<Principal>> {
        let (directory, digest) = (self.directory(), Digest::of(token.as_bytes()).0);
        let (owner, token) = directory.token(&digest)?;
        let principal = directory.admit(user.unwrap_or(owner), digest)?;
        token.expires.inspect(|at_ms| self.schedule_expiry(*at_ms, digest));
        Some(principal)
    }

    fn verifier(&self) -> Option<Arc<dyn TokenVerifier>> {
        self.directory().verifier.clone()
    }

    async fn jwt(self: &Arc<Self>, token: &str) -> Result<Arc<Principal>, FailedLogin> {
        let digest = Digest::of(token.as_bytes()).0;
        while !self.directory().jwts.get(&digest).is_some_and(|it| it.is_valid()) {
            let verifier = self.verifier().ok_or(Refusal::BadCredentials)?;
            let claims = verifier.verify_with_reason(token).await?;
            let jwt = Jwt::new(claims, token.split('.').nth(1).unwrap_or_default().into());
            let mut directory = self.directory.write();
            if !directory.verifier.as_ref().is_some_and(|it| Arc::ptr_eq(it, &verifier)) {
                // A reload has changed the rules meanwhile.
                continue;
            }
            if directory.jwts.len() >= JWTS_MAX {
                return Err(Refusal::LoginUnavailable.into());
            }
            self.schedule_expiry(jwt.claims.expires_ms, digest);
            if !directory.jwt_keys.iter().any(|it| it.ptr_eq(&jwt.claims.key)) {
                directory.jwt_keys.push(jwt.claims.key.clone());
            }
            directory.jwts.insert(digest, jwt);
            break;
        }
        let directory = self.directory();
        directory.admit_jwt(digest).ok_or_else(|| {
            let user = directory.jwts.get(&digest).map(|it| &it.claims.user);
            let reason = "it names a local user. Set user_prefix";
            match user.filter(|it| directory.user(it).is_some()) {
                Some(user) => FailedLogin::new(FailureKind::InvalidJwt, reason).of(user),
                None => Refusal::BadCredentials.into(),
            }
        })
    }

    fn schedule_expiry(self: &Arc<Self>, at_ms: u64, digest: [u8; 32]) {
        let mut expiries = self.expiries.lock();
        if expiries.is_empty() {
            tasks::spawn(Self::end_expired(Arc::downgrade(self)));
        }
        expiries.insert((at_ms, digest));
    }

    /// Closes the sessions whose tokens expire. Returns when there are no more such tokens.
    async fn end_expired(this: Weak<Self>) -> Option<()> {
        loop {
            tokio::time::sleep(EXPIRY_INTERVAL).await;
            let this = this.upgrade()?;
            let mut expiries = this.expiries.lock();
            let later = expiries.split_off(&(wall_ms(), [0; 32]));
            let (expired, is_last) =
                (std::mem::replace(&mut *expiries, later), expiries.is_empty());
            drop(expiries);
            let has_lost_key = this.directory().jwt_keys.iter().any(|it| it.strong_count() == 0);
            if has_lost_key || !expired.is_empty() {
                this.change(|it| {
                    Some(it.forget_tokens(expired.into_iter().map(|it| it.1), has_lost_key))
                });
            }
            if is_last {
                return None;
            }
        }
    }

    async fn password(
        &self,
        user: &str,
        password: &str,
        (listener, source): (ListenerKind, Source),
        now_ms: impl Fn() -> u64,
    ) -> Result<Arc<Principal>, Refusal> {
        let found = self.directory().password(user);
        // A new password starts without the lockouts and the rejected guesses of the old one.
        let account = (user, found.as_ref().map(PasswordCheck::id));
        let decided = || match self.backoff.lock().refusal(source, (account, password), now_ms()) {
            Some(refusal) => Some(Err(refusal)),
            None => found.as_ref().is_some_and(|it| it.is_known(password)).then_some(Ok(true)),
        };
        let check = found.clone().unwrap_or_else(|| self.directory().config.nobody.clone());
        let is_right = match decided() {
            Some(result) => result?,
            None if check.is_cheap() => check.verify(password),
            None => {
                let shown = password.to_owned();
                self.hashing.run((listener, source), decided, move || check.verify(&shown)).await?
            }
        };
        let Some(id) = account.1.filter(|_| is_right) else {
            self.backoff.lock().failed(source, (account, password), now_ms());
            return Err(Refusal::BadCredentials);
        };
        self.backoff.lock().succeeded(source, account, now_ms());
        self.directory().admit(user, id).ok_or(Refusal::BadCredentials)
    }
}

/// The authenticator of a cluster node, and the clock of its backoff.
pub(crate) type Shared = (Arc<Authenticator>, Stopwatch);
