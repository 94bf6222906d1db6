//! Waits for capacity to publish without blocking the acknowledgments that would free it.
//!
//! A publish may wait for a full queue that the same connection consumes from. The read loop
//! therefore continues, up to [`AHEAD_BYTES_MAX`] past the blocked messages, and runs the commands
//! that the adapter lets overtake them. A batch for other shards also waits here for its reply.
//!
//! The keepalive check continues meanwhile. After the end of the stream, the remaining commands
//! still run, unless they stay blocked and [`Backpressured::is_awaited`] is true.

use crate::clock::{self, ahead};
use crate::net::input::Input;
use crate::net::keepalive::Timer;
use crate::net::log::End;
use crate::net::protocol::{Backpressured, Keepalive, Next, Wait, ring};
use crate::net::read_buffer::read_more;
use courant::{Outbox, Session};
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

/// How long the commands of a lost client may make no progress.
const LOST_AFTER: Duration = Duration::from_secs(1);

/// The same for a client that has acked a message meanwhile. Its publishes may be all that is left
/// of that job, so this exceeds their wait for a full queue.
const LOST_AFTER_ACK: Duration = courant::FULL_QUEUE_WAIT.saturating_add(LOST_AFTER);

/// The commands that remain after the end of the stream.
#[derive(Debug, Clone, Copy)]
pub(super) struct Remaining {
    bytes: usize,
    /// The time at which their size last changed.
    since: Instant,
    is_reset: bool,
}

impl Remaining {
    fn lost_at(self, has_acked: bool) -> Instant {
        self.since + if has_acked { LOST_AFTER_ACK } else { LOST_AFTER }
    }
}

/// Waits until a blocked publish should be offered again. `remaining` is set at the end of the
/// stream.
pub(super) async fn wait<P: Backpressured + Keepalive>(
    protocol: &mut P,
    input: &mut Input<'_>,
    timer: &mut Timer<'_>,
    remaining: &mut Option<Remaining>,
) -> Next {
    let Some((session, wait)) = protocol.blocked() else { return Next::Go };
    let (outbox, waits_for_shards) = (Arc::clone(session.outbox()), session.waits_for_shards());
    if wait == Wait::Room
        && (waits_for_shards || session.waits_for_subscriber())
        && let Some(next) = wait_briefly(protocol, input, &outbox, waits_for_shards).await
    {
        return next;
    }
    let (pause_end, bell) = ((wait == Wait::Pause).then(|| ahead(PAUSE)), protocol.bell());
    loop {
        let has_acked = match overtake(protocol, input, &outbox).await {
            Ok(has_acked) => has_acked,
            Err(end) => return Next::Close(end),
        };
        let bytes = input.carry.len() + protocol.held_bytes();
        let ended = |is_reset| Some(Remaining { bytes, since: clock::now(), is_reset });
        if outbox.is_gone() && !remaining.is_some_and(|it| it.is_reset) {
            *remaining = ended(true);
        }
        let (is_ended, is_reset) = (remaining.is_some(), remaining.is_some_and(|it| it.is_reset));
        if remaining.is_some_and(|it| it.bytes != bytes) {
            *remaining = ended(is_reset);
        }
        let awaited = remaining.filter(|_| protocol.is_awaited(input.carry, is_reset));
        let lost_at = awaited.map(|it| it.lost_at(has_acked));
        // The keepalive rule would end the connection before that time.
        let checks_keepalive = !is_ended || lost_at.is_some() && (waits_for_shards || !has_acked);
        let may_read = !is_ended && input.carry.len() < AHEAD_BYTES_MAX && !outbox.is_leaving();
        tokio::select! {
            biased;
            () = retry_due(protocol.blocked(), pause_end) => return Next::Go,
            () = outbox.closed() => return closed(protocol, input),
            read = read_or_reset(input, may_read), if !is_reset => match read {
                Ok(1..) => timer.has_read = true,
                Ok(0) => {
                    *remaining = ended(false);
                    if !has_acked && !protocol.is_awaited(input.carry, false) {
                        probe(protocol, input.carry);
                    }
                }
                Err(_) => *remaining = ended(true),
            },
            () = ring(bell.as_deref()) => {
                protocol.answer_bell();
            }
            Some(()) = expiry(lost_at) => match protocol.blocked() {
                // During an election, only the keepalive rule ends the connection.
                Some((session, _)) if session.waits_for_leader() => *remaining = ended(is_reset),
                _ => return discard(protocol, input, End::Disconnected),
            },
            () = timer.due(), if checks_keepalive => {
                if !may_read && !is_ended {
                    // Silence cannot be observed without reading.
                    timer.has_read = true;
                    probe(protocol, input.carry);
                }
                if let Err(refusal) = timer.check(protocol, &[]) {
                    return discard(protocol, input, End::Refused(refusal));
                }
            }
        }
    }
}

/// Runs the commands that may overtake the publish. Returns true if the client has acked a message.
/// Its connection then outlives a failed write, so that the publish is not discarded.
async fn overtake(
    protocol: &mut impl Backpressured,
    input: &mut Input<'_>,
    outbox: &Arc<Outbox>,
) -> Result<bool, End> {
    // An ack can cause a delivery at once.
    protocol.session().outbox().set_stays_open(true);
    if let Next::Close(end) = input.overtake(protocol).await {
        return Err(end);
    }
    outbox.flush();
    let has_acked = protocol.ack_count() != input.acks_before;
    protocol.session().outbox().set_stays_open(has_acked);
    Ok(has_acked)
}

/// Waits for [`READ_AFTER`] without reading. Returns `None` if the publish is still blocked.
async fn wait_briefly<P: Backpressured>(
    protocol: &mut P,
    input: &mut Input<'_>,
    outbox: &Arc<Outbox>,
    waits_for_shards: bool,
) -> Option<Next> {
    // Without the acks between them, the following publishes form one batch.
    if waits_for_shards
        && P::ACKS_MAY_OVERTAKE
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

/// Makes the host of a dead client reset the connection, if other clients wait for that.
fn probe(protocol: &mut (impl Backpressured + Keepalive), carry: &[u8]) {
    if protocol.is_awaited(carry, true) {
        let outbox = Arc::clone(protocol.session().outbox());
        protocol.probe(&outbox);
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

async fn expiry(time: Option<Instant>) -> Option<()> {
    Box::pin(tokio::time::sleep_until(time?)).await;
    Some(())
}

async fn retry_due(blocked: Option<(&Session, Wait)>, pause_end: Option<Instant>) {
    match (pause_end, blocked) {
        (Some(end), _) => tokio::time::sleep_until(end).await,
        (None, Some((session, _))) => session.room().await,
        (None, None) => {}
    }
}
