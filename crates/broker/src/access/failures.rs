//! Counts and logs failed logins, with the reasons that clients are not told.

use crate::clock::Stopwatch;
use courant_engine::Refusal;
use std::collections::{BTreeMap, HashSet};
use strum::{IntoStaticStr, VariantArray};

/// A series counts the failures of this time, and is listed for as long after its last one.
const SERIES_MS: u64 = 5 * 60_000;
/// The length from which a series is a problem, if typing errors or strangers can cause it.
const SERIES_MIN: u64 = 10;
/// In each period, at most [`LINES_MAX`] different failures are logged.
const PERIOD_MS: u64 = 1000;
const LINES_MAX: usize = 20;

/// The type of a failed login. Its name is a metric's label.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "kebab-case")]
#[non_exhaustive]
pub enum FailureKind {
    /// The user is unknown, or the password, token or certificate is wrong.
    BadCredentials,
    /// The user is disabled.
    DisabledUser,
    /// The token or JWT has expired.
    ExpiredToken,
    /// The JWT is denied for another reason.
    InvalidJwt,
    /// The client has sent too many wrong passwords.
    LockedOut,
    /// The credentials cannot be checked now.
    Unavailable,
}

impl FailureKind {
    /// Returns the name that the protocols and logs use.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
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

/// Recent failures of one type.
#[derive(Clone)]
pub(crate) struct Series {
    pub(crate) count: u64,
    pub(crate) last: FailedLogin,
    since_first: Stopwatch,
    pub(crate) since_last: Stopwatch,
}

/// Failures without a user have their own series and log lines, so strangers cannot hide others.
#[derive(Default)]
pub(crate) struct Failures {
    totals: BTreeMap<&'static str, u64>,
    series: BTreeMap<(&'static str, bool), Series>,
    period: Option<Stopwatch>,
    /// The users and reasons that were logged in this period.
    logged: [HashSet<(Option<String>, String)>; 2],
}

impl Failures {
    /// Counts a failure. Returns true if it should be logged.
    pub(super) fn add(&mut self, failed: &FailedLogin) -> bool {
        let (key, now) = ((failed.kind.as_str(), failed.user.is_some()), Stopwatch::start());
        *self.totals.entry(key.0).or_default() += 1;
        let running = self.series.get(&key).filter(|it| it.since_first.passed_ms() < SERIES_MS);
        let (count, since_first) = running.map_or((1, now), |it| (it.count + 1, it.since_first));
        let series = Series { count, last: failed.clone(), since_first, since_last: now };
        self.series.insert(key, series);
        if self.period.is_none_or(|it| it.passed_ms() >= PERIOD_MS) {
            self.period = Some(now);
            self.logged.iter_mut().for_each(HashSet::clear);
        }
        let logged = &mut self.logged[usize::from(key.1)];
        logged.len() < LINES_MAX && logged.insert((failed.user.clone(), failed.reason.clone()))
    }

    pub(super) fn totals(&self) -> Vec<(FailureKind, u64)> {
        let total = |kind: FailureKind| self.totals.get(kind.as_str()).copied().unwrap_or(0);
        FailureKind::VARIANTS.iter().map(|kind| (*kind, total(*kind))).collect()
    }

    /// Returns the series that an operator should look at.
    pub(crate) fn problems(&self) -> Vec<Series> {
        let is_problem = |it: &&Series| {
            let is_noise = it.last.user.is_none() || it.last.kind == FailureKind::BadCredentials;
            it.since_last.passed_ms() < SERIES_MS && (!is_noise || it.count >= SERIES_MIN)
        };
        self.series.values().filter(is_problem).cloned().collect()
    }
}
