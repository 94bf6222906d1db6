//! Verifies the JSON Web Tokens (JWTs) of identity providers, for all protocols.
//!
//! `keys.rs` fetches an issuer's keys, and `claims.rs` turns claims into a user and roles. The
//! broker gives these their permissions, and closes their connections when a token expires.

mod claims;
mod keys;

use crate::clock;
use courant::Refusal;
use courant::access::{Claims, TokenVerifier};
use courant::cluster::Boxed;
use courant_wire::limits::JWT_BYTES_MAX;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{AlgorithmFamily, Validation};
use keys::Issuer;
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::time::Instant;

/// The most issuers.
const ISSUERS_MAX: usize = 8;
/// The shortest time between two log lines with the same reason.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// The issuers that this process uses. The dashboard's files need them, and have no broker.
static CURRENT: Mutex<Weak<Issuers>> = Mutex::new(Weak::new());

/// The settings of one issuer, as `docs/reference/config.md` describes them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[expect(missing_docs, reason = "the reference describes each field")]
pub struct JwtOptions {
    pub issuer: String,
    pub audience: String,
    pub jwks_url: Option<String>,
    pub jwks_file: Option<String>,
    pub ca_file: Option<String>,
    pub user_claim: Option<String>,
    pub user_prefix: String,
    pub roles_claim: Option<String>,
    pub roles: BTreeMap<String, Vec<String>>,
    pub rabbitmq_scopes: bool,
    pub dashboard_client_id: Option<String>,
    pub dashboard_scopes: Option<String>,
}

/// All issuers whose tokens are accepted.
#[derive(Default, derive_more::Debug)]
#[debug("Issuers")]
pub struct Issuers {
    all: Vec<Arc<Issuer>>,
    /// When each reason for a denial may be logged again.
    logged: Mutex<HashMap<&'static str, Instant>>,
}

impl Issuers {
    /// Checks the settings, and reads their files. Issuers that have not changed keep their keys,
    /// and so their connections. Fetched keys are saved in `directory`.
    pub fn new(options: &[JwtOptions], directory: Option<&Path>) -> Result<Self, String> {
        if options.len() > ISSUERS_MAX {
            return Err(format!("there can be at most {ISSUERS_MAX} entries"));
        }
        let current = CURRENT.lock().upgrade().unwrap_or_default();
        let issuer = |(index, one): (usize, &JwtOptions)| {
            let overlaps = |it: &JwtOptions| it.user_prefix.starts_with(&one.user_prefix);
            if options.iter().filter(|it| overlaps(it)).count() > 1 {
                let rule = "each needs a user_prefix that no other one begins with";
                return Err(format!("with several issuers, {rule}"));
            }
            let known = current.all.iter().find(|it| it.options == *one).cloned();
            let saved = directory.map(|it| it.join(format!("jwt-keys-{index}.json")));
            known.map_or_else(|| Issuer::new(one.clone(), saved).map(Arc::new), Ok)
        };
        Ok(Self {
            all: options.iter().enumerate().map(issuer).collect::<Result<_, _>>()?,
            ..Self::default()
        })
    }

    /// Starts to fetch the keys in the background. Returns `None` if there are no issuers.
    pub fn start(self) -> Option<Arc<dyn TokenVerifier>> {
        let this = Arc::new(self);
        *CURRENT.lock() = Arc::downgrade(&this);
        this.all.iter().for_each(Issuer::start);
        (!this.all.is_empty()).then_some(this)
    }

    /// Returns a token's claims, or else the error for the client and the reason for the log.
    async fn check(&self, token: &str) -> Result<Claims, (Refusal, &'static str)> {
        let denied = |reason| (Refusal::BadCredentials, reason);
        if token.len() > JWT_BYTES_MAX {
            return Err(denied("it is longer than 16 KiB"));
        }
        let unsupported = "it is malformed, or is not signed with RSA, ES256, ES384 or EdDSA";
        let header = jsonwebtoken::decode_header(token).ok();
        let header = header
            .filter(|it| it.alg.family() != AlgorithmFamily::Hmac)
            .ok_or(denied(unsupported))?;
        let unverified: Value = jsonwebtoken::dangerous::insecure_decode_claims(token)
            .map_err(|_| denied(unsupported))?;
        let issuer = self.all.iter().find(|it| unverified["iss"] == it.options.issuer);
        let issuer =
            issuer.ok_or(denied("its iss claim is not the issuer of any [[jwt]] entry"))?;
        let mut validation = Validation::new(header.alg);
        validation.validate_nbf = true;
        validation.set_required_spec_claims(&["iss", "aud", "exp"]);
        validation.set_audience(&[&issuer.options.audience]);
        let unavailable = (Refusal::LoginUnavailable, "the keys of its issuer cannot be fetched");
        let mut reason = "its issuer has no key that matches its signature";
        for key in issuer.keys(&header).await.ok_or(unavailable)? {
            reason = match jsonwebtoken::decode::<Value>(token, &key.decoding, &validation) {
                Ok(it) => return claims::read(&issuer.options, &it.claims, &key).map_err(denied),
                Err(error) => match error.kind() {
                    ErrorKind::ExpiredSignature => claims::EXPIRED,
                    ErrorKind::ImmatureSignature => "its nbf claim is in the future",
                    ErrorKind::InvalidAudience => "its aud claim is not the configured audience",
                    ErrorKind::MissingRequiredClaim(_) => "it lacks the claim aud or exp",
                    _ => reason,
                },
            };
        }
        Err(denied(reason))
    }
}

impl TokenVerifier for Issuers {
    fn verify<'a>(&'a self, token: &'a str) -> Boxed<'a, Result<Claims, Refusal>> {
        Box::pin(async move {
            self.check(token).await.map_err(|(refusal, reason)| {
                let mut logged = self.logged.lock();
                if logged.get(reason).is_none_or(|next| *next <= clock::now()) {
                    logged.insert(reason, clock::ahead(LOG_INTERVAL));
                    tracing::warn!(reason, "denied a JWT");
                }
                refusal
            })
        })
    }

    fn grants(&self, role: &str) -> bool {
        self.all.iter().flat_map(|it| it.options.roles.values().flatten()).any(|it| it == role)
    }
}

/// Returns the providers that the dashboard can log in with, and the origins that it must reach.
pub(crate) fn dashboard_providers() -> (Vec<Value>, String) {
    let current = CURRENT.lock().upgrade().unwrap_or_default();
    let all = current.all.iter().filter(|it| it.options.dashboard_client_id.is_some());
    let describe = |it: &Arc<Issuer>| {
        let JwtOptions { issuer, dashboard_client_id: id, dashboard_scopes, .. } = &it.options;
        let scopes = dashboard_scopes.as_deref().unwrap_or("openid");
        json!({"issuer": issuer, "client_id": id, "scopes": scopes})
    };
    (all.clone().map(describe).collect(), all.map(|it| it.origins()).collect())
}
