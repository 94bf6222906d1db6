//! Counts and logs failed logins, with the reasons that clients are not told.

use crate::clock::Stopwatch;
use courant_engine::Refusal;
use std::collections::{BTreeMap, HashSet};

/// A series of failures ends after this time without one.
const QUIET_MS: u64 = 5 * 60_000;
/// The length from which a series is a problem, if typing errors or strangers can cause it.
const SERIES_MIN: u64 = 10;
/// In each period, at most [`LINES_MAX`] different failures are logged.
const PERIOD_MS: u64 = 1000;
const LINES_MAX: usize = 20;

courant_engine::named_enum! {
    /// The type of a failed login. Its name is a metric's label.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
    #[non_exhaustive]
    pub enum FailureKind;
    /// The user is unknown, or the password, token or certificate is wrong.
    BadCredentials => "bad-credentials",
    /// The user is disabled.
    DisabledUser => "disabled-user",
    /// The token or JWT has expired.
    ExpiredToken => "expired-token",
    /// The JWT is denied for another reason.
    InvalidJwt => "invalid-jwt",
    /// The client has sent too many wrong passwords.
    LockedOut => "locked-out",
    /// The credentials cannot be checked now.
    Unavailable => "unavailable",
}

/// A failed login, as an operator sees it.
#[derive(Debug, Clone)]
pub struct FailedLogin {
    refusal: Refusal,
    pub(crate) kind: FailureKind,
    pub(crate) reason: String,
    pub(crate) user: Option<String>,
    pub(crate) is_jwt: bool,
}

impl FailedLogin {
    /// Describes a failure. The reason is a clause, and must not contain a secret.
    pub fn new(kind: FailureKind, reason: impl Into<String>) -> Self {
        let refusal = match kind {
            FailureKind::LockedOut => Refusal::LockedOut,
            FailureKind::Unavailable => Refusal::LoginUnavailable,
            _ => Refusal::BadCredentials,
        };
        Self { refusal, kind, reason: reason.into(), user: None, is_jwt: false }
    }

    /// Adds the user, who must exist or be named by a token with a valid signature.
    #[must_use]
    pub fn of(self, user: &str) -> Self {
        Self { user: Some(user.to_owned()), ..self }
    }
}

impl From<Refusal> for FailedLogin {
    fn from(refusal: Refusal) -> Self {
        let (kind, reason) = match refusal {
            Refusal::LockedOut => (FailureKind::LockedOut, "too many passwords were wrong"),
            Refusal::LoginUnavailable => {
                (FailureKind::Unavailable, "the broker is overloaded, or has not loaded its users")
            }
            _ => (FailureKind::BadCredentials, "the credentials are wrong"),
        };
        Self { refusal, ..Self::new(kind, reason) }
    }
}

impl From<FailedLogin> for Refusal {
    fn from(failed: FailedLogin) -> Self {
        failed.refusal
    }
}

/// Failures of one type without a long pause between them.
#[derive(Clone)]
pub(crate) struct Series {
    pub(crate) count: u64,
    pub(crate) last: FailedLogin,
    pub(crate) since_last: Stopwatch,
}

#[derive(Default)]
pub(crate) struct Failures {
    /// The total and the latest series of each type.
    kinds: BTreeMap<&'static str, (u64, Option<Series>)>,
    period: Option<Stopwatch>,
    /// The users and reasons that were logged in this period.
    logged: HashSet<(Option<String>, String)>,
}

impl Failures {
    /// Counts a failure. Returns true if it should be logged.
    pub(super) fn add(&mut self, failed: &FailedLogin) -> bool {
        let (total, series) = self.kinds.entry(failed.kind.as_str()).or_default();
        let running = series.take().filter(|it| it.since_last.passed_ms() < QUIET_MS);
        let count = running.map_or(1, |it| it.count + 1);
        *series = Some(Series { count, last: failed.clone(), since_last: Stopwatch::start() });
        *total += 1;
        if self.period.is_none_or(|it| it.passed_ms() >= PERIOD_MS) {
            self.period = Some(Stopwatch::start());
            self.logged.clear();
        }
        self.logged.len() < LINES_MAX
            && self.logged.insert((failed.user.clone(), failed.reason.clone()))
    }

    pub(super) fn totals(&self) -> Vec<(FailureKind, u64)> {
        let total = |kind: FailureKind| self.kinds.get(kind.as_str()).map_or(0, |it| it.0);
        FailureKind::VARIANTS.map(|kind| (kind, total(kind))).into()
    }

    /// Returns the running series that an operator should look at.
    pub(crate) fn problems(&self) -> Vec<Series> {
        let is_problem = |it: &&Series| {
            let is_noise = it.last.user.is_none() || it.last.kind == FailureKind::BadCredentials;
            it.since_last.passed_ms() < QUIET_MS && (!is_noise || it.count >= SERIES_MIN)
        };
        self.kinds.values().filter_map(|it| it.1.as_ref()).filter(is_problem).cloned().collect()
    }
}
