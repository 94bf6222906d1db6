//! The read loop, which runs as one task per connection for every protocol.
//!
//! All commands of a read are decoded together, and nothing borrows from the buffer afterward. The
//! remainder (a partial command, or commands after one that has to wait) is carried over
//! (`read_buffer.rs`). A large command first reserves its memory.
//!
//! CONNECT must arrive within [`NativeOptions::handshake_within`], which is an absolute deadline.
//! An idle connection receives a PING and is closed if it stays idle. To avoid reading the clock on
//! every read, a timer checks whether any data has arrived since it last fired.
//!
//! [`NativeOptions::handshake_within`]: crate::NativeOptions::handshake_within

use crate::clock;
use crate::net::backpressure::{self, Wait};
use crate::net::door::Door;
use crate::net::keepalive::{self, Activity, Ahead, Timer};
use crate::net::log::End;
pub(crate) use crate::net::read_buffer::read_more;
use crate::net::read_buffer::{READ_BYTES, consume, poll_take};
use crate::net::socket::Reader;
use courant::memory::Reservation;
use courant::{Outbox, Refusal, Session};
use smallvec::SmallVec;
use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// How long the last replies may take to reach a client that is being closed.
const LINGER: Duration = Duration::from_secs(2);

/// What one read brings. Who sends a command at a time costs no allocation for each.
pub(crate) type Batch<T> = SmallVec<[T; 4]>;

/// Where decoding stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stop {
    /// More bytes are needed: so many for the next command, if that is known.
    Incomplete(usize),
    /// The next command, of so many bytes, may have to wait.
    Command(usize),
    /// The log, or a queue, has no room.
    Backpressure,
    /// The connection closes.
    Close(End),
}

/// Whether the connection goes on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Next {
    Go,
    /// The command found no capacity. It runs again after a wait, which acks can overtake.
    Blocked(Wait),
    Close(End),
}

/// What one protocol makes of a connection's bytes.
pub(crate) trait Protocol {
    /// The session that it talks for.
    fn session(&mut self) -> &mut Session;

    /// Does the commands at the beginning of `input` that need not wait. Returns how many bytes
    /// they took, and why it stopped.
    fn take(&mut self, input: &[u8]) -> (usize, Stop);

    /// Does one command, waiting where it has to.
    fn run(&mut self, command: &[u8]) -> impl Future<Output = Next> + Send;

    /// Does settles that want no reply and answers PINGs, wherever they stand behind messages to
    /// publish. Says how many bytes the first command has.
    fn settle_ahead(&mut self, carry: &mut Vec<u8>) -> usize;

    /// Returns true if [`Self::settle_ahead`] has moved a command in front of the blocked one.
    fn has_overtaken(&self, _carry: &[u8]) -> bool {
        false
    }

    /// Answers a PING at the beginning of `input`, out of turn.
    fn pong_ahead(outbox: &Outbox, input: &[u8]) -> Ahead;

    /// So many PINGs were answered out of turn.
    fn note_pongs(&mut self, count: u64);

    /// Asks whether the client is there.
    fn ping(&self, outbox: &Outbox);

    /// Sends something harmless, because only a write detects a dead client that is not being read.
    fn probe(&self, outbox: &Outbox) {
        self.ping(outbox);
    }

    /// Returns true if the end of the stream would mean that the client is lost, and other clients
    /// would wait for that. A native client may close its side and still wait for its confirms.
    fn is_awaited(&mut self, _carry: &[u8]) -> bool {
        false
    }

    /// Sends the reason why the connection closes.
    fn refuse(&mut self, refusal: Refusal);

    /// After so long without a word from it the client is asked.
    fn ping_every(&self, door: &Door) -> Duration {
        door.ping_every
    }

    /// How often it is asked in vain before the connection closes.
    const PINGS_MAX: u32 = 1;

    /// Whether a client that talks is sent PINGs, too.
    const PINGS_ALWAYS: bool = false;

    /// Whether acks are independent of the publishes before them, even without backpressure.
    const ACKS_MAY_OVERTAKE: bool = false;

    /// Whether the connection of a client that quits stays open until all shards have closed its
    /// session.
    const QUIT_WAITS_FOR_SHARDS: bool = false;

    /// Returns true if it holds commands that it has taken from the input and not run yet.
    fn has_deferred(&self) -> bool {
        false
    }

    /// What takes so much that nothing more should be read before it is gone.
    fn congested(&mut self) -> Option<Arc<Outbox>> {
        let outbox = self.session().outbox();
        outbox.waits_for_client().then(|| Arc::clone(outbox))
    }

    /// Ends its sessions; `is_lost` if the client crashed.
    fn end(&mut self, is_lost: bool) {
        if is_lost {
            self.session().close_lost();
        } else {
            self.session().close();
        }
    }

    /// Rings when the outlet left something to do.
    fn bell(&self) -> Option<Arc<Notify>> {
        None
    }

    /// Does that work. If a part of it has to wait, this stops for an empty command.
    fn answer_bell(&mut self) -> Stop {
        Stop::Incomplete(0)
    }

    /// Returns the details of the error that ended the connection, for the log.
    fn error(&self) -> Option<&str> {
        None
    }

    /// Bytes of what came in part, beside those that were carried over.
    fn held_bytes(&self) -> usize {
        0
    }
}

/// Talks until the connection ends, then ends the session.
pub(crate) async fn converse<P: Protocol>(
    protocol: &mut P,
    ends: (&mut Reader, &mut Vec<u8>),
    (door, user): (&Door, &str),
) -> End {
    let outbox = Arc::clone(protocol.session().outbox());
    let start = clock::now();
    door.gate.log.logged_in(user, outbox.client());
    let end = do_all(protocol, ends, door).await;
    door.gate.log.ended(user, outbox.client(), (end, protocol.error()), clock::since(start));
    outbox.flush();
    let is_silent = matches!(end, End::Refused(Refusal::IdleTimeout | Refusal::CommandTimeout));
    if !is_silent {
        let _ = tokio::time::timeout(LINGER, outbox.emptied()).await;
    }
    if P::QUIT_WAITS_FOR_SHARDS && end == End::Quit && protocol.session().is_sharded() {
        Box::pin(protocol.session().close_and_wait()).await;
    }
    protocol.end(is_silent || end == End::Disconnected);
    outbox.release();
    end
}

/// Reads and does commands until the connection ends. Returns why it did.
async fn do_all(
    protocol: &mut impl Protocol,
    (reader, carry): (&mut Reader, &mut Vec<u8>),
    door: &Door,
) -> End {
    let ping_every = protocol.ping_every(door);
    let mut quiet = std::pin::pin!(tokio::time::sleep(ping_every));
    let outbox = Arc::clone(protocol.session().outbox());
    // One for all reads: to begin and end listening costs two locks.
    let mut closed = std::pin::pin!(outbox.closed());
    let mut activity = Activity::default();
    let bell = protocol.bell();
    // For the command that arrives.
    let mut room = None;
    let mut stop = take(protocol, carry, &mut room);
    loop {
        if let Some(full) = enforce_memory_limit(protocol, (stop, carry.len())) {
            let timer = (&mut activity, quiet.as_mut(), ping_every);
            match Box::pin(keepalive::wait_drained(protocol, (reader, carry), &full, timer)).await {
                Err(refusal) => return End::Refused(refusal),
                Ok(1..) if matches!(stop, Stop::Incomplete(_)) && !outbox.is_closed() => {
                    stop = take(protocol, carry, &mut room);
                    continue;
                }
                Ok(_) => {}
            }
        }
        if outbox.is_closed() {
            return closed_by(&outbox);
        }
        let Stop::Incomplete(wanted) = stop else {
            let timer = (&mut activity, quiet.as_mut(), ping_every);
            if let Some(end) = resume(protocol, (reader, carry), stop, timer, &outbox).await {
                return end;
            }
            stop = take(protocol, carry, &mut room);
            continue;
        };
        if room.is_none() && wanted > READ_BYTES {
            room = tokio::select! {
                room = Box::pin(outbox.memory().input().grown(wanted)) => Some(room),
                () = closed.as_mut() => return closed_by(&outbox),
            };
            carry.reserve_exact(wanted.saturating_sub(carry.len()));
        }
        tokio::select! {
            biased;
            read = read_and_take(protocol, reader, carry, &mut room) => match read {
                Some(read) => {
                    activity.has_read = true;
                    stop = read;
                }
                None => return End::Disconnected,
            },
            () = quiet.as_mut() => {
                let asked =
                    keepalive::ask(protocol, &mut activity, carry, quiet.as_mut(), ping_every);
                if let Err(refusal) = asked {
                    return End::Refused(refusal);
                }
                stop = Stop::Incomplete(0);
            }
            () = ring(bell.as_deref()) => match protocol.answer_bell() {
                Stop::Close(end) => return end,
                next => stop = next,
            },
            () = closed.as_mut() => return closed_by(&outbox),
        }
    }
}

/// Runs the command or awaits the capacity that reading stopped for. Returns the reason if the
/// connection ends instead.
async fn resume(
    protocol: &mut impl Protocol,
    (reader, carry): (&mut Reader, &mut Vec<u8>),
    stop: Stop,
    timer: Timer<'_>,
    outbox: &Outbox,
) -> Option<End> {
    let wait = match stop {
        Stop::Close(end) => return Some(end),
        Stop::Command(bytes) => match run_first(protocol, (reader, carry), bytes).await {
            Next::Go => return None,
            Next::Close(end) => return Some(end),
            Next::Blocked(wait) => wait,
        },
        Stop::Backpressure => Wait::Room,
        Stop::Incomplete(_) => return None,
    };
    match backpressure::wait_for_room(protocol, (reader, carry), wait, timer).await {
        Ok(has_room) => (!has_room).then(|| closed_by(outbox)),
        Err(end) => {
            let (client_id, bytes) = (&*outbox.client().id, carry.len());
            tracing::warn!(client_id, bytes, "dropped the blocked publishes of a lost client");
            Some(end)
        }
    }
}

/// Enforces the connection's memory limit. Returns a congested outbox to wait for.
fn enforce_memory_limit(
    protocol: &mut impl Protocol,
    (stop, carried): (Stop, usize),
) -> Option<Arc<Outbox>> {
    let held = carried + protocol.held_bytes();
    protocol.session().enforce_memory_limit(held);
    match stop {
        Stop::Incomplete(..=READ_BYTES) => protocol.congested(),
        Stop::Incomplete(_) | Stop::Command(_) => {
            protocol.congested().filter(|outbox| !outbox.accepts_commands())
        }
        Stop::Backpressure | Stop::Close(_) => None,
    }
}

async fn ring(bell: Option<&Notify>) {
    match bell {
        Some(bell) => bell.notified().await,
        None => std::future::pending().await,
    }
}

/// Why a connection ended that its reader did not end.
fn closed_by(outbox: &Outbox) -> End {
    outbox.refusal().map_or(End::Disconnected, End::Refused)
}

/// Reads once and runs the commands. Returns `None` at the end of the stream.
async fn read_and_take(
    protocol: &mut impl Protocol,
    reader: &mut Reader,
    carry: &mut Vec<u8>,
    room: &mut Option<Reservation>,
) -> Option<Stop> {
    let read = poll_fn(|context| poll_take(reader, context, carry, |input| protocol.take(input)));
    let (consumed, stop) = read.await?;
    if consumed > 0 {
        *room = None;
    }
    Some(stop)
}

/// Runs the carried commands, and releases the reservation of a large one that is done.
fn take(protocol: &mut impl Protocol, carry: &mut Vec<u8>, room: &mut Option<Reservation>) -> Stop {
    if carry.is_empty() && !protocol.has_deferred() {
        return Stop::Incomplete(0);
    }
    let (consumed, stop) = protocol.take(carry);
    consume(carry, consumed);
    if consumed > 0 {
        *room = None;
    }
    stop
}

/// Does the first command of the carried bytes, waiting where it has to. Meanwhile PINGs that come
/// behind it are answered.
async fn run_first<P: Protocol>(
    protocol: &mut P,
    (reader, carry): (&mut Reader, &mut Vec<u8>),
    bytes: usize,
) -> Next {
    let mut whole = std::mem::take(carry);
    let (command, after) = whole.split_at(bytes);
    carry.extend_from_slice(after);
    let outbox = Arc::clone(protocol.session().outbox());
    let mut answered = 0;
    let next = tokio::select! {
        biased;
        next = protocol.run(command) => next,
        never = keepalive::answer::<P>(reader, carry, &outbox, &mut answered) => match never {},
    };
    protocol.note_pongs(answered);
    if matches!(next, Next::Blocked(_)) {
        whole.truncate(bytes);
        whole.append(carry);
        *carry = whole;
    }
    next
}
