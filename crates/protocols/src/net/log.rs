//! Logs connection events: logins, disconnects with their reasons, and rejected clients.
//!
//! At most [`LINES_MAX`] lines of each kind are written per [`PERIOD`]. The rest are counted, and
//! the count is logged at the end of the period.
//!
//! The field `door` repeats `protocol`, for scripts that read the logs of earlier releases.

use courant::{Client, Credentials, Outbox, Refusal};
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// The most lines of one kind in a period.
const LINES_MAX: usize = 50;
/// The time after which the count restarts.
pub(crate) const PERIOD: Duration = Duration::from_secs(10);
/// The most bytes that are logged of a name that an unauthenticated client sent.
const NAME_BYTES_MAX: usize = 255;

/// Why a connection ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
pub(crate) enum End {
    /// The client sent QUIT.
    #[display("quit")]
    Quit,
    /// The client closed the connection, or the network did.
    #[display("disconnected")]
    Disconnected,
    /// The broker closed it.
    #[display("{} {}", _0.number(), _0.name())]
    Refused(Refusal),
}

impl End {
    /// Returns the reason for an outbox that has been closed.
    pub(super) fn of_closed(outbox: &Outbox) -> Self {
        outbox.refusal().map_or(Self::Disconnected, Self::Refused)
    }
}

/// A rejected client, with the identity that it claimed.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stranger<'a> {
    pub(crate) source: IpAddr,
    pub(crate) user: Option<&'a str>,
    pub(crate) client_id: Option<&'a str>,
}

impl<'a> Stranger<'a> {
    /// Returns a client that is known only by its credentials.
    pub(crate) fn with(source: IpAddr, credentials: &Credentials<'a>) -> Self {
        let user = match credentials {
            Credentials::Password { user, .. } => Some(*user),
            _ => None,
        };
        Self { source, user, client_id: None }
    }
}

/// The number of events of one kind in this period, including those that were not logged.
#[derive(Debug, Default)]
struct Lines(AtomicUsize);

impl Lines {
    /// Counts one. Returns true if it may be written.
    fn admit(&self) -> bool {
        self.0.fetch_add(1, Ordering::Relaxed) < LINES_MAX
    }

    /// Begins a period. Returns how many were left out in the last one.
    fn restart(&self) -> usize {
        self.0.swap(0, Ordering::Relaxed).saturating_sub(LINES_MAX)
    }
}

/// The connection log of one listener.
#[derive(Debug, Default)]
pub(crate) struct ConnectionLog {
    logged_in: Lines,
    ended: Lines,
    refused: Lines,
}

impl ConnectionLog {
    pub(crate) fn logged_in(&self, user: &str, client: &Client) {
        if self.logged_in.admit() {
            let Client { id, door, source, .. } = client;
            let source = source.map(tracing::field::display);
            tracing::info!(user, source, protocol = door, client_id = cut(id), door, "logged in");
        }
    }

    pub(crate) fn ended(
        &self,
        user: &str,
        client: &Client,
        (end, error): (End, Option<&str>),
        after: Duration,
    ) {
        if self.ended.admit() {
            let Client { id, door, source, .. } = client;
            let source = source.map(tracing::field::display);
            let (reason, seconds) = (end.to_string(), after.as_secs());
            tracing::info!(
                user,
                source,
                protocol = door,
                client_id = cut(id),
                reason,
                error,
                seconds,
                door,
                "connection ended"
            );
        }
    }

    pub(crate) fn refused(&self, stranger: Stranger<'_>, refusal: Refusal) {
        self.refused_because(stranger, refusal, None);
    }

    /// Like [`Self::refused`], with the details of the error.
    pub(crate) fn refused_because(
        &self,
        stranger: Stranger<'_>,
        refusal: Refusal,
        error: Option<&str>,
    ) {
        if self.refused.admit() {
            let Stranger { source, user, client_id } = stranger;
            let user = user.map(|it| if is_like_token(it) { "(a token)" } else { cut(it) });
            let client_id = client_id.map(cut);
            let reason = End::Refused(refusal).to_string();
            // Tools that block addresses after failed logins match on this text.
            tracing::info!(user, %source, client_id, reason, error, "login refused");
        }
    }

    /// Logs a failed TLS handshake, unless the client merely went away.
    pub(crate) fn tls_failed(&self, source: IpAddr, error: &std::io::Error) {
        if error.kind() == std::io::ErrorKind::InvalidData && self.refused.admit() {
            let error = crate::net::tls::handshake_failure(error);
            tracing::info!(%source, error, "TLS handshake failed");
        }
    }

    /// Logs a client whose first bytes belong to another protocol or version.
    pub(crate) fn wrong_protocol(&self, source: IpAddr, error: &str) {
        if self.refused.admit() {
            tracing::info!(%source, error, "rejected a protocol header");
        }
    }

    /// Logs how many lines were left out, and begins to count again.
    pub(crate) fn restart(&self) {
        let (logged_in, ended) = (self.logged_in.restart(), self.ended.restart());
        let refused = self.refused.restart();
        if logged_in + ended + refused > 0 {
            tracing::info!(
                logged_in,
                ended,
                refused,
                "suppressed log lines about further connections"
            );
        }
    }
}

/// Returns true if a name may contain a token or a JWT, which clients send there by mistake. In
/// Base64, 256 bits have 43 characters of mixed case, and in hexadecimal 64.
fn is_like_token(name: &str) -> bool {
    let mut words = name.split(|it: char| !it.is_ascii_alphanumeric() && !"+/-_".contains(it));
    let is_random = |word: &str| word.len() >= 64 || word.contains(char::is_uppercase);
    name.starts_with("eyJ") || words.any(|word| word.len() >= 43 && is_random(word))
}

fn cut(name: &str) -> &str {
    &name[..name.floor_char_boundary(NAME_BYTES_MAX)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_is_counted() {
        let lines = Lines::default();
        for _ in 0..LINES_MAX {
            assert!(lines.admit());
        }
        for _ in 0..1_000 {
            assert!(!lines.admit());
        }
        assert_eq!(lines.restart(), 1_000);
        assert!(lines.admit());
        assert_eq!(lines.restart(), 0);
    }

    #[test]
    fn long_names_are_cut_between_characters() {
        assert_eq!(cut("ann"), "ann");
        assert_eq!(cut(&"é".repeat(200)).len(), 254);
    }
}
