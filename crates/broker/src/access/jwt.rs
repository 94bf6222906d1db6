//! Users who log in with a JWT.

use super::failures::{FailedLogin, FailureKind};
use super::table::Role;
use crate::clock::wall_ms;
use crate::delivery::partition::Boxed;
use courant_engine::{Grant, Refusal};
use courant_wire::admin as model;
use std::any::Any;
use std::sync::{Arc, Weak};

/// Verifies JSON Web Tokens (JWTs).
pub trait TokenVerifier: Send + Sync {
    /// Returns the claims of a valid token.
    fn verify<'a>(&'a self, token: &'a str) -> Boxed<'a, Result<Claims, Refusal>>;

    /// Returns true if a token can have this role.
    fn grants(&self, role: &str) -> bool;

    /// Like [`Self::verify`], with the reason for the broker's log and metrics.
    fn verify_with_reason<'a>(&'a self, token: &'a str) -> Boxed<'a, Result<Claims, FailedLogin>> {
        Box::pin(async move { Ok(self.verify(token).await?) })
    }

    /// Interprets a token that the previous verifier has accepted. The payload is its middle part.
    fn reread(&self, _payload: &str, _before: &Claims) -> Reread {
        Reread::Unchanged
    }

    /// Describes the keys of each issuer.
    fn key_status(&self) -> Vec<KeyStatus> {
        Vec::new()
    }
}

/// The effect of a new verifier on a token that is in use.
#[derive(Debug)]
#[non_exhaustive]
pub enum Reread {
    /// The token keeps its claims.
    Unchanged,
    /// The token has these claims from now on.
    Replaced(Claims),
    /// The token is no longer valid.
    Denied,
}

/// The state of an issuer's signing keys.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct KeyStatus {
    /// The issuer's name.
    pub issuer: String,
    /// The number of usable keys.
    pub keys: u64,
    /// The time since the last successful fetch, or else since the first attempt.
    pub age_ms: u64,
    /// The time for which the keys stay valid without another fetch.
    pub left_ms: u64,
    /// The number of failed fetches.
    pub failures: u64,
    /// The cause, if the last fetch has failed.
    pub error: Option<String>,
}

/// The failed logins and the signing keys of a broker or a cluster node.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct LoginStatus {
    /// The number of failed logins of each type.
    pub failures: Vec<(FailureKind, u64)>,
    /// The keys of each issuer.
    pub issuers: Vec<KeyStatus>,
}

/// The contents of a valid JWT.
#[derive(Debug)]
pub struct Claims {
    /// The user's name.
    pub user: String,
    /// The names of the user's roles.
    pub roles: Vec<String>,
    /// Further permissions.
    pub scopes: Vec<model::Role>,
    /// When the token expires, in milliseconds since 1970.
    pub expires_ms: u64,
    /// The key that has signed the token. When it is dropped, the token stops being valid.
    pub key: Weak<dyn Any + Send + Sync>,
}

/// A verified token, with the grants of its scopes.
pub(super) struct Jwt {
    pub(super) claims: Claims,
    pub(super) grants: Vec<Grant>,
    /// The token without its header and signature, which a reload interprets again.
    payload: Arc<str>,
}

impl Jwt {
    pub(super) fn new(mut claims: Claims, payload: Arc<str>) -> Arc<Self> {
        let mut grants = Vec::new();
        for mut scope in std::mem::take(&mut claims.scopes) {
            let namespaces = scope.namespace.take_if(|it| it.contains(Grant::ANY_TEXT));
            let Ok(role) = Role::new(scope) else { continue };
            grants.extend(role.grants.iter().map(|grant| match &namespaces {
                Some(pattern) => grant.in_namespaces(pattern),
                None => grant.clone(),
            }));
        }
        Arc::new(Self { claims, grants, payload })
    }

    /// Returns the token as a new verifier reads it, unless that denies it.
    pub(super) fn reread(self: &Arc<Self>, verifier: &dyn TokenVerifier) -> Option<Arc<Self>> {
        match verifier.reread(&self.payload, &self.claims) {
            Reread::Unchanged => Some(Arc::clone(self)),
            Reread::Replaced(claims) => Some(Self::new(claims, Arc::clone(&self.payload))),
            Reread::Denied => None,
        }
    }

    pub(super) fn is_valid(&self) -> bool {
        self.claims.key.strong_count() > 0 && self.claims.expires_ms > wall_ms()
    }
}

/// Returns the JWT in a token or a password, if it has that form.
pub(super) fn jwt_in(secret: &str) -> Option<&str> {
    // HTTP's basic authentication moves the rest of a user name with colons into the password. A
    // token from a file can have a byte order mark and a line break.
    let token = secret.rsplit(':').next()?.trim_start_matches('\u{feff}').trim();
    // In Base64, this is the start of a JSON object whose first key begins with a letter.
    (token.starts_with("eyJ") && token.contains('.')).then_some(token)
}
