//! Verifies the JSON Web Tokens (JWTs) of identity providers, for all protocols.
//!
//! `source.rs` fetches an issuer's keys, `jwk.rs` parses them, and `keys.rs` keeps them current.
//! `verifier.rs` checks a token, which `claims.rs` and `scopes.rs` turn into a user and roles. The
//! broker gives these their permissions, and closes their connections when a token expires.

mod claims;
mod jwk;
mod keys;
mod options;
mod scopes;
mod source;
mod verifier;

use courant::access::TokenVerifier;
use keys::{Fetched, KeySet};
use parking_lot::Mutex;
use serde_json::{Value, json};
use source::{Source, secure_url};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use verifier::{Issuer, Verifier};

pub use options::JwtOptions;

/// The most issuers.
const ISSUERS_MAX: usize = 8;

/// The issuers that this process uses. The dashboard's files need them, and have no broker.
static CURRENT: Mutex<Option<Arc<Verifier>>> = Mutex::new(None);

/// The validated settings of all issuers whose tokens are accepted.
#[derive(Default, derive_more::Debug)]
#[debug("Issuers")]
pub struct Issuers {
    sources: Vec<Arc<Source>>,
    directory: Option<PathBuf>,
}

impl Issuers {
    /// Checks the settings, and reads their files. Fetched keys will be saved in `directory`.
    pub fn new(options: &[JwtOptions], directory: Option<&Path>) -> Result<Self, String> {
        if options.len() > ISSUERS_MAX {
            return Err(format!("there can be at most {ISSUERS_MAX} entries"));
        }
        let source = |one: &JwtOptions| {
            let overlaps = |it: &JwtOptions| it.user_prefix.starts_with(&one.user_prefix);
            if options.iter().filter(|it| overlaps(it)).count() > 1 {
                let rule = "each needs a user_prefix that no other one begins with";
                return Err(format!("with several issuers, {rule}"));
            }
            let source = one.check().and_then(|()| Source::new(one.clone()));
            source.map(Arc::new).map_err(|cause| format!("issuer {}: {cause}", one.issuer))
        };
        let sources = options.iter().map(source).collect::<Result<_, _>>()?;
        Ok(Self { sources, directory: directory.map(Path::to_owned) })
    }

    /// Starts to fetch the keys in the background. Issuers that were in use keep their keys, and so
    /// their connections. Returns `None` if there are no issuers.
    pub fn start(self) -> Option<Arc<dyn TokenVerifier>> {
        let before = CURRENT.lock().clone();
        // A reload does not move the data directory.
        let directory = before.as_ref().map_or(self.directory, |it| it.directory.clone());
        let before = before.unwrap_or_default();
        // A reload can replace all issuers, and the old ones still use their files.
        let mut free: Vec<_> = (0..2 * ISSUERS_MAX)
            // The WAL tolerates this prefix in a new data directory.
            .filter_map(|it| Some(directory.as_ref()?.join(format!("jwt-keys-{it}.json"))))
            .filter(|path| before.issuers.iter().all(|it| it.keys.saved.as_ref() != Some(path)))
            .collect();
        let mut issuers = Vec::new();
        for source in &self.sources {
            let known = before.issuers.iter().find(|it| it.options.issuer == source.options.issuer);
            let keys = known.map(|it| Arc::clone(&it.keys)).inspect(|it| it.reload(source));
            let start = || KeySet::start(source, take_file(&mut free, source, &self.sources));
            issuers
                .push(Issuer { options: source.options.clone(), keys: keys.unwrap_or_else(start) });
        }
        let is_unchanged =
            before.issuers.iter().map(|it| &it.options).eq(issuers.iter().map(|it| &it.options));
        let this = Arc::new(Verifier { issuers, directory, is_unchanged, ..Verifier::default() });
        *CURRENT.lock() = Some(Arc::clone(&this));
        (!this.issuers.is_empty()).then_some(this)
    }
}

/// Chooses the file with the newest keys of a source, or else one that no other source needs.
fn take_file(free: &mut Vec<PathBuf>, own: &Source, all: &[Arc<Source>]) -> Option<PathBuf> {
    let best = (0..free.len()).rev().max_by_key(|at| {
        let Fetched { source, at_ms, .. } = Fetched::read(&free[*at]).unwrap_or_default();
        ((source == own.name()).then_some(at_ms), all.iter().all(|it| it.name() != source))
    });
    best.map(|at| free.remove(at))
}

/// Returns the providers that the dashboard can log in with, and the origins that it must reach,
/// each after a space.
pub(crate) fn dashboard_providers() -> (Vec<Value>, String) {
    let current = CURRENT.lock().clone().unwrap_or_default();
    let (mut providers, mut origins) = (Vec::new(), BTreeSet::new());
    for Issuer { options, keys } in &current.issuers {
        let Some(id) = &options.dashboard_client_id else { continue };
        providers.push(json!({
            "issuer": options.issuer,
            "client_id": id,
            "scopes": options.scopes_of_dashboard(),
            "token": options.dashboard_token.as_deref().unwrap_or("access"),
            "parameters": options.dashboard_parameters,
        }));
        let endpoints = keys.endpoints();
        let urls = endpoints.iter().chain(&options.dashboard_origins).chain([&options.issuer]);
        let urls = urls.filter_map(|it| secure_url(it).ok());
        origins.extend(urls.map(|it| format!(" {}", it.origin().ascii_serialization())));
    }
    (providers, origins.into_iter().filter(|it| !it.contains([';', ',', '\''])).collect())
}
