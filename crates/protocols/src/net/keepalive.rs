//! Keepalive: pings idle clients, and answers a client's PING immediately.
//!
//! A PONG does not queue behind replies that wait for the disk. It shows that the connection and
//! the broker are alive, even if the disk is slow.

use crate::clock::ahead;
use crate::net::input::Input;
use crate::net::protocol::{Ahead, Keepalive};
use crate::net::read_buffer::read_more;
use courant::{Outbox, Refusal};
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Sleep;

/// The most bytes that are read ahead in search of a PING.
const AHEAD_BYTES_MAX: usize = 4096;

/// A connection's keepalive timer. To avoid reading the clock on every read, it checks whether any
/// data has arrived since it last fired.
pub(super) struct Timer<'a> {
    sleep: Pin<&'a mut Sleep>,
    every: Duration,
    pub(super) has_read: bool,
    /// The number of pings since the client last sent anything.
    unanswered: u32,
}

impl<'a> Timer<'a> {
    pub(super) fn new(sleep: Pin<&'a mut Sleep>, every: Duration) -> Self {
        Self { sleep, every, has_read: false, unanswered: 0 }
    }

    /// Waits until [`Self::check`] is due.
    pub(super) fn due(&mut self) -> Pin<&mut Sleep> {
        self.sleep.as_mut()
    }

    /// Pings a silent client, or fails if it has been silent for too long. `partial` is the start
    /// of a command that it has not finished.
    pub(super) fn check<P: Keepalive>(
        &mut self,
        protocol: &mut P,
        partial: &[u8],
    ) -> Result<(), Refusal> {
        if self.has_read {
            (self.has_read, self.unanswered) = (false, 0);
        } else if self.unanswered >= P::PINGS_MAX {
            let refusal =
                if partial.is_empty() { Refusal::IdleTimeout } else { Refusal::CommandTimeout };
            protocol.session().note_silent();
            protocol.refuse(refusal);
            return Err(refusal);
        } else {
            self.unanswered += 1;
        }
        if P::PINGS_ALWAYS || self.unanswered > 0 {
            let outbox = Arc::clone(protocol.session().outbox());
            protocol.ping(&outbox);
            outbox.flush();
        }
        self.sleep.as_mut().reset(ahead(self.every));
        Ok(())
    }
}

/// Waits until the client has caught up with a full outbox, and keeps checking that it is alive.
///
/// The client is alive if it receives anything, or if it sends anything, which is appended to the
/// carry. That ends the wait if the outbox accepts commands. Returns the number of appended bytes.
pub(super) async fn wait_drained(
    protocol: &mut impl Keepalive,
    input: &mut Input<'_>,
    outbox: &Outbox,
    timer: &mut Timer<'_>,
) -> Result<usize, Refusal> {
    let (mut appended, mut may_read, mut pressure) = (0, true, outbox.pressure());
    loop {
        tokio::select! {
            biased;
            () = outbox.drained() => return Ok(appended),
            read = read_more(input.reader, input.carry), if may_read => {
                let count = read.unwrap_or(0);
                appended += count;
                timer.has_read = true;
                if count > 0 && outbox.accepts_commands() {
                    return Ok(appended);
                }
                may_read = count > 0 && appended < AHEAD_BYTES_MAX;
            }
            // Without reading, silence cannot be observed, and only the write timeout applies.
            () = timer.due(), if may_read => {
                timer.has_read |= outbox.pressure() < pressure;
                timer.check(protocol, input.carry)?;
                pressure = outbox.pressure();
            }
        }
    }
}

/// Answers and counts the PINGs at the start of the input, up to any other command.
pub(super) async fn answer<P: Keepalive>(
    input: &mut Input<'_>,
    outbox: &Arc<Outbox>,
    answered: &mut u64,
) -> Infallible {
    loop {
        match P::pong_ahead(outbox, input.carry) {
            Ahead::Ping(bytes) => {
                *answered += 1;
                outbox.flush();
                input.carry.drain(..bytes);
            }
            Ahead::Blank(bytes) => {
                input.carry.drain(..bytes);
            }
            Ahead::Incomplete if input.carry.len() < AHEAD_BYTES_MAX => {
                if !matches!(read_more(input.reader, input.carry).await, Ok(1..)) {
                    break;
                }
            }
            Ahead::Incomplete | Ahead::Other => break,
        }
    }
    std::future::pending().await
}
