//! The options of a connection.

use std::time::Duration;

/// The options of a [`Connection`](crate::Connection).
#[derive(Debug, Clone, Copy, PartialEq, Eq, smart_default::SmartDefault)]
#[non_exhaustive]
pub struct ConnectOptions {
    /// The time limit for connecting to each host. The default is 10 s. The URL's
    /// `connect_timeout` parameter overrides it.
    #[default(Duration::from_secs(10))]
    pub connect_timeout: Duration,
    /// The time limit for each call. The default is 30 s.
    #[default(Duration::from_secs(30))]
    pub timeout: Duration,
    /// How long a statement waits for a lock before it fails with
    /// [`ErrorKind::Busy`](crate::ErrorKind::Busy). The default is 20 s. MySQL rounds it up to
    /// whole seconds.
    #[default(Duration::from_secs(20))]
    pub lock_timeout: Duration,
    /// Whether to create a missing SQLite file. The default is `true`.
    #[default(true)]
    pub create: bool,
    /// PostgreSQL settings, each with an SQL expression for its value. They never reach the other
    /// clients of a pooler.
    pub settings: &'static [(&'static str, &'static str)],
}
