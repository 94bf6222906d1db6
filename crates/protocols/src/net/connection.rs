//! The read loop, which runs as one task per connection for every protocol.
//!
//! All commands of a read are decoded together, and nothing borrows from the buffer afterward. The
//! remainder (a partial command, or commands after one that has to wait) is carried over
//! (`input.rs`). A large command first reserves its memory. An idle connection receives a PING, and
//! is closed if it stays idle.

use crate::clock;
use crate::net::backpressure::{self, Stall};
use crate::net::door::Door;
use crate::net::input::Input;
use crate::net::keepalive::{self, Timer};
use crate::net::log::End;
use crate::net::protocol::{Backpressured, Keepalive, Next, Protocol, Stop, ring};
use crate::net::read_buffer::READ_BYTES;
use courant::{Outbox, Refusal};
use std::sync::Arc;
use std::time::Duration;

/// How long the last replies may take to reach a client that is being closed.
const LINGER: Duration = Duration::from_secs(2);

/// Serves a connection until it ends, and then closes its session.
pub(crate) async fn converse<P: Backpressured + Keepalive>(
    protocol: &mut P,
    input: Input<'_>,
    door: &Door,
    user: &str,
) -> End {
    let outbox = Arc::clone(protocol.session().outbox());
    let start = clock::now();
    door.gate.log.logged_in(user, outbox.client());
    let end = run_all(protocol, input, (door, &outbox)).await;
    door.gate.log.ended(user, outbox.client(), (end, protocol.error()), clock::since(start));
    outbox.flush();
    let is_silent = matches!(end, End::Refused(Refusal::IdleTimeout | Refusal::CommandTimeout));
    if !is_silent {
        let _ = tokio::time::timeout(LINGER, outbox.emptied()).await;
    }
    if P::QUIT_WAITS_FOR_RELEASE && end == End::Quit {
        Box::pin(protocol.session().close_and_wait()).await;
    }
    protocol.end(is_silent || end == End::Disconnected);
    outbox.release();
    end
}

/// Reads and runs commands until the connection ends.
async fn run_all<P: Backpressured + Keepalive>(
    protocol: &mut P,
    mut input: Input<'_>,
    (door, outbox): (&Door, &Arc<Outbox>),
) -> End {
    let (ping_every, bell) = (protocol.ping_every(door), protocol.bell());
    let sleep = std::pin::pin!(tokio::time::sleep(ping_every));
    let mut timer = Timer::new(sleep, ping_every);
    // One future serves all reads, because each new one would take two locks.
    let mut closed = std::pin::pin!(closed(outbox));
    let (mut stop, mut stall) = (input.take(protocol), None);
    loop {
        if matches!(stop, Stop::Incomplete(_)) && outbox.is_leaving() {
            return closed.await;
        }
        if let Some(full) = enforce_memory_limit(protocol, stop, input.carry.len()) {
            match Box::pin(keepalive::wait_drained(protocol, &mut input, &full, &mut timer)).await {
                Err(refusal) => return End::Refused(refusal),
                Ok(1..) if matches!(stop, Stop::Incomplete(_)) && !outbox.is_closed() => {
                    stop = input.take(protocol);
                    continue;
                }
                Ok(_) => {}
            }
        }
        if outbox.is_closed() {
            return End::of_closed(outbox);
        }
        let next = match stop {
            Stop::Close(end) => return end,
            Stop::Command(bytes) => {
                run(protocol, Some(&input.split_command(bytes)), &mut input, outbox).await
            }
            Stop::Blocked => resume(protocol, &mut input, &mut timer, &mut stall, door).await,
            Stop::Incomplete(wanted) if input.needs_reservation(wanted) => tokio::select! {
                () = input.reserve(outbox, wanted) => continue,
                end = closed.as_mut() => return end,
            },
            Stop::Incomplete(_) => {
                stall = None;
                stop = tokio::select! {
                    biased;
                    read = input.read_and_take(protocol) => {
                        timer.has_read = true;
                        let Some(stop) = read else { return End::Disconnected };
                        stop
                    }
                    () = timer.due() => match timer.check(protocol, input.carry) {
                        Ok(()) => Stop::Incomplete(0),
                        Err(refusal) => return End::Refused(refusal),
                    },
                    () = ring(bell.as_deref()) => match protocol.answer_bell() {
                        Stop::Close(end) => return end,
                        stop => stop,
                    },
                    end = closed.as_mut() => return end,
                };
                continue;
            }
        };
        match next {
            Next::Close(end) => return end,
            Next::Go => stop = input.take(protocol),
        }
    }
}

/// Waits for capacity, and offers the blocked publishes again.
async fn resume<P: Backpressured + Keepalive>(
    protocol: &mut P,
    input: &mut Input<'_>,
    timer: &mut Timer<'_>,
    stall: &mut Option<Box<Stall>>,
    door: &Door,
) -> Next {
    let outbox = Arc::clone(protocol.session().outbox());
    // The commands that have arrived still run if the client closes its socket meanwhile.
    outbox.set_stays_open(true);
    if let close @ Next::Close(_) = backpressure::wait(protocol, input, timer, stall, door).await {
        return close;
    }
    let next = run(protocol, None, input, &outbox).await;
    if let Some(stall) = stall {
        stall.note_held(protocol.held_bytes());
    }
    next
}

/// Waits until the session has been closed.
async fn closed(outbox: &Outbox) -> End {
    outbox.closed().await;
    End::of_closed(outbox)
}

/// Enforces the connection's memory limit. Returns a congested outbox to wait for.
fn enforce_memory_limit(
    protocol: &mut impl Protocol,
    stop: Stop,
    carried: usize,
) -> Option<Arc<Outbox>> {
    let held = carried + protocol.held_bytes();
    protocol.session().enforce_memory_limit(held);
    match stop {
        Stop::Incomplete(..=READ_BYTES) => protocol.congested(),
        Stop::Incomplete(_) | Stop::Command(_) => {
            protocol.congested().filter(|outbox| !outbox.accepts_commands())
        }
        Stop::Blocked | Stop::Close(_) => None,
    }
}

/// Runs a command, or else resumes the blocked publishes. PINGs that follow are answered meanwhile.
async fn run<P: Backpressured + Keepalive>(
    protocol: &mut P,
    command: Option<&[u8]>,
    input: &mut Input<'_>,
    outbox: &Arc<Outbox>,
) -> Next {
    let work = async {
        match command {
            Some(command) => protocol.run(command).await,
            None => protocol.resume().await,
        }
    };
    let mut answered = 0;
    let next = tokio::select! {
        biased;
        next = work => next,
        never = keepalive::answer::<P>(input, outbox, &mut answered) => match never {},
    };
    protocol.note_pongs(answered);
    next
}
