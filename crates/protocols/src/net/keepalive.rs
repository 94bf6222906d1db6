//! Keepalive: pings idle clients, and answers a client's PING immediately.
//!
//! A PONG does not queue behind replies that wait for the disk. It shows that the connection and
//! the broker are alive, even if the disk is slow.

use crate::clock::ahead;
use crate::net::connection::{Protocol, read_more};
use crate::net::socket::Reader;
use courant::{Outbox, Refusal};
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Sleep;

/// More than this is not read ahead: no PING is so long.
const AHEAD_BYTES_MAX: usize = 4096;

/// What stands first behind a command that waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ahead {
    /// A PING of so many bytes, which was answered.
    Ping(usize),
    /// So many bytes that say nothing.
    Blank(usize),
    /// Too little to know.
    Incomplete,
    /// Something else: it waits for its turn.
    Other,
}

/// What happened since the timer fired last.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    pub(crate) has_read: bool,
    /// How often the client was asked since it said something.
    asked: u32,
    /// After the end of the stream: the bytes that are still blocked, and when to give them up.
    pub(crate) ended: Option<(usize, tokio::time::Instant)>,
}

/// A connection's activity, its keepalive timer, and the timer's interval.
pub(crate) type Timer<'a> = (&'a mut Activity, Pin<&'a mut Sleep>, Duration);

/// Looks whether the connection is still there; if not, it is refused.
pub(crate) fn ask<P: Protocol>(
    protocol: &mut P,
    activity: &mut Activity,
    carry: &[u8],
    quiet: Pin<&mut Sleep>,
    every: Duration,
) -> Result<(), Refusal> {
    if activity.has_read {
        (activity.has_read, activity.asked) = (false, 0);
    } else if activity.asked >= P::PINGS_MAX {
        let refusal = if carry.is_empty() { Refusal::IdleTimeout } else { Refusal::CommandTimeout };
        protocol.session().note_silent();
        protocol.refuse(refusal);
        return Err(refusal);
    } else {
        activity.asked += 1;
    }
    if P::PINGS_ALWAYS || activity.asked > 0 {
        let outbox = Arc::clone(protocol.session().outbox());
        protocol.ping(&outbox);
        outbox.flush();
    }
    quiet.reset(ahead(every));
    Ok(())
}

/// Waits until the client has caught up with a full outbox, and keeps checking that it is alive.
///
/// The client is alive if it receives anything, or if it sends anything, which is appended to the
/// carry. That ends the wait if the outbox accepts commands. Returns the number of appended bytes.
pub(crate) async fn wait_drained<P: Protocol>(
    protocol: &mut P,
    (reader, carry): (&mut Reader, &mut Vec<u8>),
    outbox: &Outbox,
    (activity, mut quiet, every): Timer<'_>,
) -> Result<usize, Refusal> {
    let (mut appended, mut may_read, mut pressure) = (0, true, outbox.pressure());
    loop {
        tokio::select! {
            biased;
            () = outbox.drained() => return Ok(appended),
            read = read_more(reader, carry), if may_read => {
                let count = read.unwrap_or(0);
                appended += count;
                activity.has_read = true;
                if count > 0 && outbox.accepts_commands() {
                    return Ok(appended);
                }
                may_read = count > 0 && appended < AHEAD_BYTES_MAX;
            }
            // Without reading, silence cannot be observed, and only the write timeout applies.
            () = quiet.as_mut(), if may_read => {
                activity.has_read |= outbox.pressure() < pressure;
                ask(protocol, activity, carry, quiet.as_mut(), every)?;
                pressure = outbox.pressure();
            }
        }
    }
}

/// Answers PINGs, and counts them, as long as nothing else comes: that has to wait for its turn.
pub(crate) async fn answer<P: Protocol>(
    reader: &mut Reader,
    carry: &mut Vec<u8>,
    outbox: &Arc<Outbox>,
    answered: &mut u64,
) -> Infallible {
    loop {
        match P::pong_ahead(outbox, carry) {
            Ahead::Ping(bytes) => {
                *answered += 1;
                outbox.flush();
                carry.drain(..bytes);
            }
            Ahead::Blank(bytes) => {
                carry.drain(..bytes);
            }
            Ahead::Incomplete if carry.len() < AHEAD_BYTES_MAX => {
                match read_more(reader, carry).await {
                    Ok(0) | Err(_) => break,
                    Ok(_) => {}
                }
            }
            Ahead::Incomplete | Ahead::Other => break,
        }
    }
    std::future::pending().await
}
