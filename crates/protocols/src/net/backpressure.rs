//! Waits for capacity to publish, or for the reply of another shard.
//!
//! The read loop continues, up to [`AHEAD_BYTES_MAX`] past the blocked messages, and runs the
//! commands that may overtake them. An ack does so only if none of them can be its job's output.
//!
//! The keepalive check continues meanwhile. After the end of the stream, the remaining commands
//! still run. If they stay blocked, they are dropped together once others wait for the connection's
//! end, its jobs or its place, or if the client knows that its messages were not confirmed.

use crate::clock::{self, ahead};
use crate::net::acceptor::Port;
use crate::net::input::Input;
use crate::net::keepalive::Timer;
use crate::net::log::End;
use crate::net::protocol::{Backpressured, Keepalive, Next, Wait, ring};
use crate::net::read_buffer::read_more;
use courant::{Outbox, Refusal, Session};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The most bytes that are read ahead while a message waits.
const AHEAD_BYTES_MAX: usize = 256 * 1024;

/// The delay before reading ahead, if the wait is for a live subscriber or for other shards. Most
/// of these waits end sooner.
const READ_AFTER: Duration = Duration::from_millis(10);

/// The length of a [`Wait::Pause`].
const PAUSE: Duration = Duration::from_millis(20);

/// How often a blocked connection renews its leases, and checks whether it has to end.
pub(crate) const CHECK_EVERY: Duration = Duration::from_millis(250);

/// How long the commands of a lost client may make no progress, if others wait for its end.
const LOST_AFTER: Duration = Duration::from_secs(1);

/// That time if the messages will be sent again, or follow the ack of their job. It exceeds the
/// wait for a full queue.
const ABANDONED_AFTER: Duration = courant::FULL_QUEUE_WAIT.saturating_add(LOST_AFTER);

/// What a connection knows about its wait, from its first blocked publish until it reads normally.
#[derive(Debug)]
pub(super) struct Stall {
    /// The size of the blocked messages, and the time at which that last changed.
    held_bytes: usize,
    progress_at: Instant,
    check_at: Instant,
    probed_at: Instant,
    /// The time at which the stream ended.
    ended_at: Option<Instant>,
    is_reset: bool,
    /// Whether the connection has left the limits of its source, user and namespace.
    is_exempt: bool,
    /// Whether the last check found that the listener needs a place for another client.
    was_crowded: bool,
}

impl Stall {
    fn new() -> Self {
        let now = clock::now();
        Self {
            held_bytes: 0,
            progress_at: now,
            check_at: now + CHECK_EVERY,
            probed_at: now,
            ended_at: None,
            is_reset: false,
            is_exempt: false,
            was_crowded: false,
        }
    }

    /// Notes the size of the blocked messages.
    pub(super) fn note_held(&mut self, bytes: usize) {
        if std::mem::replace(&mut self.held_bytes, bytes) != bytes {
            self.progress_at = clock::now();
        }
    }

    fn note_end(&mut self, is_reset: bool) {
        self.ended_at.get_or_insert_with(clock::now);
        self.is_reset |= is_reset;
    }

    fn note_half_close(&mut self, protocol: &mut (impl Backpressured + Keepalive), carry: &[u8]) {
        self.note_end(false);
        if !protocol.is_awaited(carry, false) {
            probe_if_awaited(protocol, carry);
        }
    }

    /// Returns false if the keepalive rule would drop publishes that have to outlive their client.
    fn checks_keepalive(
        &self,
        protocol: &mut impl Backpressured,
        input: &Input<'_>,
        waits_for_shards: bool,
    ) -> bool {
        self.ended_at.is_none()
            || (waits_for_shards || !input.follows_ack(protocol))
                && protocol.is_awaited(input.carry, self.is_reset)
    }

    /// Returns the reason if the connection has to give up its blocked publishes.
    fn check<P: Backpressured + Keepalive>(
        &mut self,
        protocol: &mut P,
        input: &mut Input<'_>,
        port: &Port,
    ) -> Option<End> {
        if self.ended_at.is_some() && !std::mem::replace(&mut self.is_exempt, true) {
            input.counted.exempt();
            protocol.session().exempt_from_limits();
        }
        // During an election, only the keepalive rule ends the connection.
        if protocol.blocked().is_some_and(|(session, _)| session.waits_for_leader()) {
            self.progress_at = clock::now();
        }
        let stalled = clock::since(self.progress_at);
        if stalled < LOST_AFTER {
            return None;
        }
        let carry = &input.carry[..];
        let may_be_lost = stalled >= ABANDONED_AFTER || !input.follows_ack(protocol);
        // Any other client believes that its messages have arrived.
        let is_abandoned = stalled >= ABANDONED_AFTER
            && (protocol.expects_confirms()
                || protocol.blocked().is_some_and(|(session, _)| session.holds_job()));
        if self.ended_at.is_some_and(|time| clock::since(time) >= LOST_AFTER)
            && (is_abandoned || may_be_lost && protocol.is_awaited(carry, self.is_reset))
        {
            return Some(End::Disconnected);
        }
        // The end of the stream can be hidden behind the bytes that are not read.
        let is_probe_due = is_abandoned && clock::since(self.probed_at) >= ABANDONED_AFTER;
        if is_probe_due && carry.len() >= AHEAD_BYTES_MAX {
            self.probed_at = clock::now();
            probe(protocol);
        }
        // Closed connections give up their places first, and the others only if none is free.
        let was_crowded = std::mem::replace(&mut self.was_crowded, port.wants_place());
        let is_due = self.ended_at.is_some()
            || was_crowded && port.free_places() == 0 && !protocol.is_consumer();
        if self.was_crowded && is_due && port.take_place_request() {
            protocol.refuse(Refusal::TooManyConnections);
            return Some(End::Refused(Refusal::TooManyConnections));
        }
        None
    }
}

/// Waits until a blocked publish should be offered again.
pub(super) async fn wait<P: Backpressured + Keepalive>(
    protocol: &mut P,
    input: &mut Input<'_>,
    timer: &mut Timer<'_>,
    stall: &mut Option<Box<Stall>>,
    port: &Port,
) -> Next {
    let Some((session, wait)) = protocol.blocked() else { return Next::Go };
    let (outbox, waits_for_shards) = (Arc::clone(session.outbox()), session.waits_for_shards());
    if wait == Wait::Room
        && (waits_for_shards || session.waits_for_subscriber())
        && let Some(next) = wait_briefly(protocol, input, &outbox).await
    {
        return next;
    }
    let stall = stall.get_or_insert_with(|| Box::new(Stall::new()));
    stall.note_held(protocol.held_bytes());
    let (pause_end, bell) = ((wait == Wait::Pause).then(|| ahead(PAUSE)), protocol.bell());
    let had_waiting_ack = input.has_waiting_ack();
    loop {
        if let close @ Next::Close(_) = input.overtake(protocol).await {
            return close;
        }
        outbox.flush();
        if input.has_waiting_ack() && !had_waiting_ack {
            // The publish may get an overdraft now.
            return Next::Go;
        }
        if outbox.is_gone() {
            stall.note_end(true);
        }
        if clock::now() >= stall.check_at {
            stall.check_at = ahead(CHECK_EVERY);
            if let Some(end) = stall.check(protocol, input, port) {
                return discard(protocol, input, end);
            }
            input.presume_hidden_acks(&outbox);
            if protocol.blocked().is_some_and(|(session, _)| session.keep_jobs()) {
                return Next::Go;
            }
        }
        let is_ended = stall.ended_at.is_some();
        let checks_keepalive = stall.checks_keepalive(protocol, input, waits_for_shards);
        let may_read = !is_ended && input.carry.len() < AHEAD_BYTES_MAX && !outbox.is_leaving();
        tokio::select! {
            biased;
            () = retry_due(protocol.blocked(), pause_end) => return Next::Go,
            () = outbox.closed() => return closed(protocol, input),
            read = read_or_reset(input, may_read), if !stall.is_reset => match read {
                Ok(1..) => timer.has_read = true,
                Ok(0) => stall.note_half_close(protocol, input.carry),
                Err(_) => stall.note_end(true),
            },
            () = ring(bell.as_deref()) => {
                protocol.answer_bell();
            }
            () = timer.due(), if checks_keepalive => {
                if !may_read && !is_ended {
                    // Silence cannot be observed without reading.
                    timer.has_read = true;
                    probe_if_awaited(protocol, input.carry);
                }
                if let Err(refusal) = timer.check(protocol, &[]) {
                    return discard(protocol, input, End::Refused(refusal));
                }
            }
            () = Box::pin(tokio::time::sleep_until(stall.check_at)) => {}
        }
    }
}

/// Waits for [`READ_AFTER`] without reading. Returns `None` if the publish is still blocked.
async fn wait_briefly<P: Backpressured>(
    protocol: &mut P,
    input: &mut Input<'_>,
    outbox: &Arc<Outbox>,
) -> Option<Next> {
    if P::PUBLISHES_MAY_OVERTAKE_ACKS
        && let close @ Next::Close(_) = input.overtake(protocol).await
    {
        return Some(close);
    }
    outbox.flush();
    tokio::select! {
        biased;
        () = retry_due(protocol.blocked(), None) => Some(Next::Go),
        () = outbox.closed() => Some(closed(protocol, input)),
        () = tokio::time::sleep(READ_AFTER) => None,
    }
}

/// Reads more, or else waits until the connection is reset.
async fn read_or_reset(input: &mut Input<'_>, may_read: bool) -> io::Result<usize> {
    if may_read {
        return read_more(input.reader, input.carry).await;
    }
    Box::pin(input.reader.reset()).await;
    Err(io::ErrorKind::ConnectionReset.into())
}

/// Makes the host of a dead client reset the connection.
fn probe(protocol: &mut impl Keepalive) {
    let outbox = Arc::clone(protocol.session().outbox());
    protocol.probe(&outbox);
    outbox.flush();
}

fn probe_if_awaited(protocol: &mut (impl Backpressured + Keepalive), carry: &[u8]) {
    if protocol.is_awaited(carry, true) {
        probe(protocol);
    }
}

fn closed(protocol: &mut impl Backpressured, input: &Input<'_>) -> Next {
    let end = End::of_closed(protocol.session().outbox());
    // Another shard may have stored the messages already.
    if protocol.blocked().is_some_and(|(session, _)| session.waits_for_leader()) {
        return Next::Close(end);
    }
    discard(protocol, input, end)
}

/// Ends a connection whose publishes are still blocked.
fn discard(protocol: &mut impl Backpressured, input: &Input<'_>, end: End) -> Next {
    let bytes = input.carry.len() + protocol.held_bytes();
    let client_id = &*protocol.session().outbox().client().id;
    tracing::warn!(client_id, bytes, "dropped the blocked publishes of a closed connection");
    Next::Close(end)
}

async fn retry_due(blocked: Option<(&Session, Wait)>, pause_end: Option<Instant>) {
    match (pause_end, blocked) {
        (Some(end), _) => tokio::time::sleep_until(end).await,
        (None, Some((session, _))) => session.room().await,
        (None, None) => {}
    }
}
