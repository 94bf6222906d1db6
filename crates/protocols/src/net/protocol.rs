//! The interface between the read loop and an adapter.

use crate::net::door::Door;
use crate::net::log::End;
use courant::{Outbox, Refusal, Session};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// The reason why [`Protocol::take`] has stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stop {
    /// The next command is incomplete. It has this many bytes, if that is known.
    Incomplete(usize),
    /// The next command has this many bytes, and needs [`Protocol::run`]. An empty command lets the
    /// adapter do other work that may have to wait.
    Command(usize),
    /// A publish waits for capacity or for another shard.
    Blocked,
    /// The connection closes.
    Close(End),
}

/// Whether the connection continues.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Next {
    Go,
    Close(End),
}

/// Turns the bytes of a connection into calls on its session.
pub(crate) trait Protocol {
    /// Whether the connection of a client that quits stays open until everything that its session
    /// held has been released.
    const QUIT_WAITS_FOR_RELEASE: bool = false;

    /// Returns the connection's session.
    fn session(&mut self) -> &mut Session;

    /// Runs the commands at the start of the input that do not have to wait. Returns their size and
    /// the reason for stopping. Those commands never come again, even if they are blocked.
    ///
    /// While a publish is blocked, an invalid command stays in the input.
    fn take(&mut self, input: &[u8]) -> (usize, Stop);

    /// Runs one command that may have to wait.
    fn run(&mut self, command: &[u8]) -> impl Future<Output = Next> + Send;

    /// Returns the size of the blocked and the partly received messages, in bytes.
    fn held_bytes(&self) -> usize;

    /// Returns true if the connection has a subscription, a claim or an exclusive queue.
    fn is_consumer(&mut self) -> bool {
        self.session().is_consumer()
    }

    /// Returns an outbox that has to drain before more is read.
    fn congested(&mut self) -> Option<Arc<Outbox>> {
        let outbox = self.session().outbox();
        outbox.waits_for_client().then(|| Arc::clone(outbox))
    }

    /// Returns a notification of work that the outlet has left for [`Self::answer_bell`].
    fn bell(&self) -> Option<Arc<Notify>> {
        None
    }

    /// Does that work. If a part of it has to wait, this stops for an empty command. While a
    /// publish is blocked, it does only what may overtake it, and returns [`Stop::Blocked`].
    fn answer_bell(&mut self) -> Stop {
        Stop::Incomplete(0)
    }

    /// Returns the details of the error that ended the connection, for the log.
    fn error(&self) -> Option<&str> {
        None
    }

    /// Closes its sessions. `is_lost` is true if the client has crashed.
    fn end(&mut self, is_lost: bool) {
        if is_lost {
            self.session().close_lost();
        } else {
            self.session().close();
        }
    }
}

/// Waits for a [`Protocol::bell`], or forever if there is none.
pub(crate) async fn ring(bell: Option<&Notify>) {
    match bell {
        Some(bell) => bell.notified().await,
        None => std::future::pending().await,
    }
}

/// What a blocked publish waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wait {
    /// The capacity that its session lacked.
    Room,
    /// A short time, because the session does not know what was lacking.
    Pause,
}

/// When a command runs that follows a blocked publish. The number is its size in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Turn {
    /// At once.
    Now(usize),
    /// After the publish. Later commands may overtake it.
    InOrder(usize),
    /// Like `InOrder`, for another publish or a part of one.
    Publish(usize),
    /// Like `InOrder`, for an ack, nack or reject of a job whose output may be among the publishes.
    Ack(usize),
    /// After the publish, like everything that follows. This also covers an incomplete command.
    Stop,
}

/// The rules of a protocol for the time in which a publish is blocked.
pub(crate) trait Backpressured: Protocol {
    /// Whether an ack can be moved behind the commands that follow it. The publishes among them
    /// then share one round trip to another shard.
    const PUBLISHES_MAY_OVERTAKE_ACKS: bool = false;

    /// Returns the session of the first blocked publish, and what it waits for.
    fn blocked(&self) -> Option<(&Session, Wait)>;

    /// Returns true if the client expects a confirm for each blocked message.
    fn expects_confirms(&self) -> bool {
        false
    }

    /// Offers the blocked messages again.
    fn resume(&mut self) -> impl Future<Output = Next> + Send;

    /// Classifies the first command of the input.
    fn classify(&self, input: &[u8]) -> Turn;

    /// Notes a command that waits in order, and applies what cannot wait. This is called once for
    /// each.
    fn note_postponed(&mut self, _command: &[u8], _turn: Turn) {}

    /// Returns true if the loss of the client publishes a message.
    fn has_will(&self) -> bool {
        false
    }

    /// Returns true if the end of the stream means that the client is lost, and other clients wait
    /// for that. `is_reset` is false if the client may have closed only its own side.
    fn is_awaited(&mut self, carry: &[u8], is_reset: bool) -> bool;
}

/// The command that follows the one that is running.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ahead {
    /// A PING of this many bytes, which has been answered.
    Ping(usize),
    /// This many bytes without a meaning.
    Blank(usize),
    /// Too few bytes to tell.
    Incomplete,
    /// Any other command, which waits for its turn.
    Other,
}

/// The way in which a protocol shows that both sides are alive.
pub(crate) trait Keepalive: Protocol {
    /// The number of unanswered pings after which the connection closes.
    const PINGS_MAX: u32 = 1;

    /// Whether an active client is pinged too.
    const PINGS_ALWAYS: bool = false;
    /// Encodes the frame that [`Self::probe`] sends.
    const WRITE_PROBE: fn(&mut Vec<u8>);

    /// Returns how long the client may be silent before it is pinged.
    fn ping_every(&self, door: &Door) -> Duration;

    fn ping(&self, outbox: &Outbox) {
        self.probe(outbox);
    }

    /// Sends something harmless, because only a write detects a dead client that is not being read.
    fn probe(&self, outbox: &Outbox) {
        let mut frame = Vec::new();
        Self::WRITE_PROBE(&mut frame);
        outbox.notice(&frame);
    }

    /// Answers a PING at the start of the input while another command is running.
    fn pong_ahead(outbox: &Outbox, input: &[u8]) -> Ahead;

    /// Notes how many PINGs were answered in that way.
    fn note_pongs(&mut self, _count: u64) {}

    /// Sends the reason why a silent connection closes.
    fn refuse(&mut self, refusal: Refusal);
}
