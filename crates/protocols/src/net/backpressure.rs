//! Waits for capacity to publish without blocking the acknowledgments that would free it.
//!
//! A publish may wait for a full queue that the same connection consumes from. The adapter
//! therefore keeps reading, up to [`AHEAD_BYTES_MAX`] past the blocked command. It answers PINGs
//! and processes acknowledgments that need no reply ahead of the blocked messages. All other
//! commands stay in order.
//!
//! A batch for other shards waits here too, for one round trip.
//!
//! The keepalive check continues meanwhile. After the end of the stream, the remaining commands
//! still run, unless they stay blocked and [`Protocol::is_awaited`] is true.

use crate::clock::ahead;
use crate::net::connection::{Protocol, read_more};
use crate::net::keepalive::{self, Timer};
use crate::net::log::End;
use crate::net::socket::Reader;
use courant::Session;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Bytes that are read ahead while a message waits.
const AHEAD_BYTES_MAX: usize = 256 * 1024;

/// The delay before reading ahead, if the wait is for a live subscriber or for other shards. Most
/// of these waits end sooner.
const READ_AFTER: Duration = Duration::from_millis(10);

/// The length of a [`Wait::Pause`].
const PAUSE: Duration = Duration::from_millis(20);

/// How long the commands of a lost client may make no progress.
const LOST_AFTER: Duration = Duration::from_secs(1);

/// What a blocked command waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wait {
    /// The capacity that the session's last batch lacked.
    Room,
    /// A short time, because the session does not know what was lacking.
    Pause,
}

/// Waits until there may be room again, or another command can run. Returns false if the
/// session has been closed, and an error if the client is lost.
pub(crate) async fn wait_for_room<P: Protocol>(
    protocol: &mut P,
    (reader, carry): (&mut Reader, &mut Vec<u8>),
    wait: Wait,
    (activity, mut quiet, every): Timer<'_>,
) -> Result<bool, End> {
    let outbox = Arc::clone(protocol.session().outbox());
    let waits_for_shards = protocol.session().waits_for_shards();
    if waits_for_shards && P::ACKS_MAY_OVERTAKE {
        // Without the acks between them, the following publishes form one batch.
        protocol.settle_ahead(carry);
    }
    if wait == Wait::Room && (waits_for_shards || protocol.session().waits_for_subscriber()) {
        outbox.flush();
        tokio::select! {
            biased;
            () = protocol.session().room() => return Ok(true),
            () = outbox.closed() => return Ok(false),
            () = tokio::time::sleep(READ_AFTER) => {}
        }
    }
    let pause_end = (wait == Wait::Pause).then(|| ahead(PAUSE));
    loop {
        let waiting = protocol.settle_ahead(carry);
        outbox.flush();
        if protocol.has_overtaken(carry) {
            return Ok(true);
        }
        if activity.ended.is_some_and(|(bytes, _)| bytes != carry.len()) {
            activity.ended = Some((carry.len(), ahead(LOST_AFTER)));
        }
        let is_ended = activity.ended.is_some();
        let lost_at = activity.ended.filter(|_| protocol.is_awaited(carry)).map(|(_, at)| at);
        let may_read = !is_ended && carry.len() < waiting + AHEAD_BYTES_MAX;
        tokio::select! {
            biased;
            () = retry_due(protocol.session(), pause_end) => return Ok(true),
            () = outbox.closed() => return Ok(false),
            read = read_more(reader, carry), if may_read => match read {
                Ok(1..) => activity.has_read = true,
                _ => activity.ended = Some((carry.len(), ahead(LOST_AFTER))),
            },
            // Another shard may only be electing a leader, so the keepalive rule decides then.
            Some(()) = expiry(lost_at), if !waits_for_shards => return Err(End::Disconnected),
            () = quiet.as_mut(), if !is_ended || lost_at.is_some() => {
                if !may_read && !is_ended {
                    // Silence cannot be observed without reading.
                    activity.has_read = true;
                    if protocol.is_awaited(carry) {
                        protocol.probe(&outbox);
                    }
                }
                let asked = keepalive::ask(protocol, activity, &[], quiet.as_mut(), every);
                asked.map_err(End::Refused)?;
            }
        }
    }
}

async fn expiry(time: Option<Instant>) -> Option<()> {
    Box::pin(tokio::time::sleep_until(time?)).await;
    Some(())
}

async fn retry_due(session: &Session, pause_end: Option<Instant>) {
    match pause_end {
        Some(end) => tokio::time::sleep_until(end).await,
        None => session.room().await,
    }
}
