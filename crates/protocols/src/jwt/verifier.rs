//! Checks tokens against the issuers of one configuration.

use super::claims::{self, Ignored};
use super::jwk::Key;
use super::keys::KeySet;
use super::{JwtOptions, scopes};
use crate::clock;
use courant::Refusal;
use courant::access::{Claims, FailedLogin, FailureKind, KeyStatus, Reread, TokenVerifier};
use courant::cluster::Boxed;
use courant_wire::limits::JWT_BYTES_MAX;
use jsonwebtoken::dangerous::insecure_decode_claims;
use jsonwebtoken::{AlgorithmFamily, Header, Validation};
use parking_lot::Mutex;
use serde_json::Value;
use std::any::Any;
use std::collections::HashSet;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// How far the provider's clock may be ahead.
const LEEWAY_MS: u64 = 60_000;
/// The most ignored values that are logged until the next reload.
const IGNORED_MAX: usize = 1000;

pub(super) struct Issuer {
    pub(super) options: JwtOptions,
    pub(super) keys: Arc<KeySet>,
}

#[derive(Default)]
pub(super) struct Verifier {
    pub(super) issuers: Vec<Issuer>,
    /// The directory of the saved keys.
    pub(super) directory: Option<PathBuf>,
    /// The previous verifier had the same settings.
    pub(super) is_unchanged: bool,
    /// The ignored values that have been logged.
    pub(super) logged: Mutex<HashSet<String>>,
}

fn invalid(reason: impl Into<String>) -> FailedLogin {
    FailedLogin::new(FailureKind::InvalidJwt, reason)
}

/// Returns a time claim in milliseconds since 1970.
fn time_ms(claim: &Value) -> Option<u64> {
    Duration::try_from_secs_f64(claim.as_f64()?).ok()?.as_millis().try_into().ok()
}

/// Returns the key that has signed a token.
async fn signer(keys: &KeySet, token: &str, header: &Header) -> Result<Arc<Key>, FailedLogin> {
    let mut validation = Validation::new(header.alg);
    // `Verifier::read` checks the claims, because it must also do so after a reload.
    (validation.validate_exp, validation.validate_aud) = (false, false);
    validation.required_spec_claims.clear();
    let find = || {
        let mut known = keys.known(header.kid.as_deref()).into_iter();
        known.find(|key| jsonwebtoken::decode::<Value>(token, &key.decoding, &validation).is_ok())
    };
    if let Some(key) = find() {
        return Ok(key);
    }
    let is_current = keys.fetch_again().await;
    find().ok_or_else(|| {
        if is_current || !keys.known(header.kid.as_deref()).is_empty() {
            return invalid("its issuer has no key that matches its signature");
        }
        FailedLogin::new(FailureKind::Unavailable, "the keys of its issuer cannot be fetched")
    })
}

impl Verifier {
    fn issuer(&self, claims: &Value) -> Result<&Issuer, FailedLogin> {
        let name = claims["iss"].as_str().unwrap_or_default();
        let exact = self.issuers.iter().find(|it| it.options.issuer == name);
        // Google omits the scheme in some tokens.
        let is_short =
            |it: &&Issuer| it.options.issuer.split_once("://").is_some_and(|it| it.1 == name);
        let issuer = exact.or_else(|| self.issuers.iter().find(is_short));
        issuer.ok_or_else(|| invalid("its iss claim is not the issuer of any [[jwt]] entry"))
    }

    /// Interprets the claims of a token that `key` has signed.
    fn read(
        &self,
        options: &JwtOptions,
        claims: &Value,
        key: Weak<dyn Any + Send + Sync>,
    ) -> Result<Claims, FailedLogin> {
        let user = claims::user(options, claims).map_err(invalid)?;
        let denied = |reason: &str| invalid(reason).of(&user);
        claims::check_audience(options, claims).map_err(|it| denied(&it))?;
        let expires_ms = time_ms(&claims["exp"]).ok_or_else(|| denied("it lacks the claim exp"))?;
        let now_ms = clock::wall_ms();
        if expires_ms <= now_ms {
            return Err(FailedLogin::new(FailureKind::ExpiredToken, "it has expired").of(&user));
        }
        let start = &claims["nbf"];
        if !start.is_null() && time_ms(start).is_none_or(|it| it > now_ms + LEEWAY_MS) {
            return Err(denied("its nbf claim is in the future, or is not a time"));
        }
        let (mut ignored, mut scopes) = (Ignored::new(), Vec::new());
        let mut roles = claims::roles(options, claims, &mut ignored);
        if options.rabbitmq_scopes {
            scopes = scopes::read(options, claims, &mut roles, &mut ignored);
        }
        roles.sort();
        roles.dedup();
        for (value, reason) in ignored {
            let mut logged = self.logged.lock();
            if logged.len() < IGNORED_MAX && logged.insert(value.clone()) {
                tracing::warn!(user, value, reason, "ignored a scope or group of a JWT");
            }
        }
        Ok(Claims { user, roles, scopes, expires_ms, key })
    }
}

impl TokenVerifier for Verifier {
    fn verify<'a>(&'a self, token: &'a str) -> Boxed<'a, Result<Claims, Refusal>> {
        Box::pin(async move { self.verify_with_reason(token).await.map_err(Refusal::from) })
    }

    fn verify_with_reason<'a>(&'a self, token: &'a str) -> Boxed<'a, Result<Claims, FailedLogin>> {
        Box::pin(async move {
            if token.len() > JWT_BYTES_MAX {
                return Err(invalid("it is longer than 16 KiB"));
            }
            let header = jsonwebtoken::decode_header(token).ok();
            let header = header.filter(|it| it.alg.family() != AlgorithmFamily::Hmac);
            let unsupported = "it is malformed, or is not signed with RSA, ES256, ES384 or EdDSA";
            let parts = header.zip(insecure_decode_claims::<Value>(token).ok());
            let (header, claims) = parts.ok_or_else(|| invalid(unsupported))?;
            let Issuer { options, keys } = self.issuer(&claims)?;
            let key = signer(keys, token, &header).await?;
            self.read(options, &claims, Arc::downgrade(&key) as Weak<Key>)
        })
    }

    fn reread(&self, payload: &str, before: &Claims) -> Reread {
        if self.is_unchanged {
            return Reread::Unchanged;
        }
        let read = || {
            let claims: Value = insecure_decode_claims(format!(".{payload}.")).ok()?;
            let Issuer { options, keys } = self.issuer(&claims).ok()?;
            let is_signer = |it: &Arc<Key>| std::ptr::addr_eq(Arc::as_ptr(it), before.key.as_ptr());
            keys.known(None).into_iter().find(is_signer)?;
            self.read(options, &claims, before.key.clone()).ok()
        };
        read().map_or(Reread::Denied, Reread::Replaced)
    }

    fn grants(&self, role: &str) -> bool {
        self.issuers.iter().flat_map(|it| it.options.roles.values().flatten()).any(|it| it == role)
    }

    fn key_status(&self) -> Vec<KeyStatus> {
        self.issuers.iter().map(|it| it.keys.status(&it.options.issuer)).collect()
    }
}
