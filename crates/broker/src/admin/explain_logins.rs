//! The findings of `explain` about signing keys and failed logins.
//!
//! They do not fail a health check, because restarting the broker would not help.

use crate::access::failures::Series;
use crate::access::{FailureKind, KeyStatus};
use crate::admin::explain::{Finding, duration, plural};
use crate::session::local::ShardSession;
use courant_engine::Operation;

impl ShardSession {
    /// Returns nothing unless the user may inspect all namespaces, since users belong to none.
    pub(super) fn explain_logins(&self) -> Vec<Finding> {
        if !self.principal().is_ok_and(|it| it.may_everywhere(Operation::Inspect)) {
            return Vec::new();
        }
        let authenticator = self.shard.authenticator();
        let keys = authenticator.status().issuers;
        let series = authenticator.failures.lock().problems();
        let sentences = keys.iter().filter_map(of_keys).chain(series.iter().map(of_series));
        sentences.map(|it| Finding::new(format!("Logins: {it}"), "")).collect()
    }
}

fn of_keys(status: &KeyStatus) -> Option<String> {
    let (issuer, cause) = (&status.issuer, status.error.as_ref()?);
    let effect = if status.keys == 0 {
        "its JWTs are denied".to_owned()
    } else {
        format!("its JWTs will be denied in {}", duration(status.left_ms))
    };
    Some(format!("the keys of {issuer} cannot be fetched, so {effect}. Cause: {cause}."))
}

fn of_series(Series { count, last, since_last, .. }: &Series) -> String {
    let (count, age) = (plural(*count, "login", "logins"), duration(since_last.passed_ms()));
    let what = if last.is_jwt { "a JWT" } else { "a login" };
    let user = last.user.as_ref().map_or_default(|it| format!(" of user {it:?}"));
    let fix = match last.kind {
        FailureKind::DisabledUser => "Stop the client, or enable the user",
        FailureKind::ExpiredToken => "Give the client a new token",
        FailureKind::InvalidJwt => "Compare the token with the [[jwt]] entry",
        _ => "The broker's log has the addresses of the clients",
    };
    let (kind, reason) = (last.kind.as_str(), &last.reason);
    format!("{count} failed ({kind}). The last was {what}{user}, {age} ago: {reason}. {fix}.")
}
