//! Users who log in with a JWT.

use super::table::Role;
use crate::clock::wall_ms;
use crate::sharding::partition::Boxed;
use courant_engine::{Grant, Refusal};
use courant_wire::admin as model;
use std::any::Any;
use std::sync::Weak;

/// Verifies JSON Web Tokens (JWTs).
pub trait TokenVerifier: Send + Sync {
    /// Returns the claims of a valid token, and logs why an invalid one is denied.
    fn verify<'a>(&'a self, token: &'a str) -> Boxed<'a, Result<Claims, Refusal>>;

    /// Returns true if a token can have this role.
    fn grants(&self, role: &str) -> bool;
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
}

impl Jwt {
    pub(super) fn new(mut claims: Claims) -> Self {
        let roles = claims.scopes.drain(..).filter_map(|it| Role::new(it).ok());
        Self { grants: roles.flat_map(|it| it.grants.to_vec()).collect(), claims }
    }

    pub(super) fn is_valid(&self) -> bool {
        self.claims.key.strong_count() > 0 && self.claims.expires_ms > wall_ms()
    }
}

/// Returns true if a token or a password has the form of a JWT.
pub(super) fn is_jwt(secret: &str) -> bool {
    // In Base64, this is the start of a JSON object whose first key begins with a letter.
    secret.starts_with("eyJ") && secret.contains('.')
}
