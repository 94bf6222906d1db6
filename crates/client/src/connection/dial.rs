//! Chooses a broker from the client's addresses.
//!
//! The addresses are tried in order. The next attempt starts when the previous one fails or has
//! taken [`NEXT_ADDRESS_AFTER`], and the first to succeed wins. A node that hangs, or that waits in
//! vain for a leader, therefore delays the client only briefly and still gets its full timeout.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use courant_wire::binary::Retry;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::connection::link::Link;
use crate::error::{ConnectError, LEADER_CHANGED, LOCKED_OUT, LOGIN_UNAVAILABLE, NO_LEADER};
use crate::limits::{NEXT_ADDRESS_AFTER, PAUSE_MIN};
use crate::options::Options;

/// Makes the first connection. If a cluster has no leader yet, this waits for one.
pub(crate) async fn connect(options: &Arc<Options>) -> Result<Link, ConnectError> {
    let started = Instant::now();
    loop {
        let error = match try_each(options, 0).await {
            Ok(link) => return Ok(link),
            Err(error) => error,
        };
        let is_retried = error
            .refusal()
            .is_some_and(|it| matches!(it.number, NO_LEADER | LEADER_CHANGED | LOGIN_UNAVAILABLE));
        if !is_retried || started.elapsed() >= options.timeouts.leader {
            return Err(error);
        }
        sleep(jittered(PAUSE_MIN)).await;
    }
}

/// Tries each address once, starting at index `first`. If all fail, returns the error that reveals
/// the most about the cause.
pub(crate) async fn try_each(options: &Arc<Options>, first: usize) -> Result<Link, ConnectError> {
    let count = options.addresses().len();
    let mut untried = (0..count).map(|offset| (first + offset) % count);
    let mut attempts = JoinSet::new();
    let mut best: Option<ConnectError> = None;
    loop {
        if let Some(index) = untried.next() {
            let options = Arc::clone(options);
            attempts.spawn(async move { Link::open(&options, index).await });
        }
        let finished = tokio::select! {
            finished = attempts.join_next() => finished,
            () = sleep(NEXT_ADDRESS_AFTER), if untried.len() > 0 => continue,
        };
        let error = match finished {
            None => return Err(best.unwrap_or(ConnectError::TimedOut)),
            Some(Ok(Ok(link))) => return Ok(link),
            Some(Ok(Err(error))) => error,
            Some(Err(error)) => ConnectError::Io(error.into()),
        };
        if is_final(&error) {
            return Err(error);
        }
        if best.as_ref().is_none_or(|best| rank(&error) > rank(best)) {
            best = Some(error);
        }
    }
}

/// Returns true if the other addresses would fail in the same way. Repeating a wrong password
/// would also lock the client out sooner.
fn is_final(error: &ConnectError) -> bool {
    error.refusal().is_some_and(|it| it.retry != Retry::Later || it.number == LOCKED_OUT)
}

fn rank(error: &ConnectError) -> u8 {
    match error {
        ConnectError::Refused(refusal) if refusal.number == LEADER_CHANGED => 6,
        ConnectError::Refused(refusal) if refusal.number == NO_LEADER => 5,
        ConnectError::Refused(_) => 4,
        ConnectError::Io(error) if error.kind() == ErrorKind::ConnectionRefused => 0,
        ConnectError::Io(error) if error.kind() == ErrorKind::InvalidData => 3,
        ConnectError::Tls(_) => 3,
        ConnectError::Protocol => 2,
        ConnectError::Io(_) | ConnectError::TimedOut => 1,
    }
}

/// Returns a random delay of 50% to 100% of `pause`, so that clients do not all retry at once.
pub(crate) fn jittered(pause: Duration) -> Duration {
    let random = getrandom::u32().unwrap_or(u32::MAX);
    pause / 2 + pause.mul_f64(f64::from(random) / f64::from(u32::MAX) / 2.0)
}
