//! Creates queues and topics on first use, for connections that have asked for it.
//!
//! Commands that can wait call [`FirstUse::provide`]. Publishes cannot wait, because they are taken
//! in batches. The handler therefore looks ahead for a missing destination, takes only the commands
//! before it, and then stops for an empty command in which it creates the destination.
//!
//! With several shards, the check itself has to wait. The handler then stops once per read for each
//! destination, and checks it in the empty command.

use crate::net::connection::Stop;
use crate::refusal::Refused;
use courant::{
    AdminRequest, Destination, ExchangeKind, ExchangeOptions, Operation, QueuePolicies, Refusal,
    Session,
};
use courant_wire::text::DestinationKind;
use std::borrow::Cow;

/// The most destinations that are remembered as checked.
const CHECKED_MAX: usize = 256;

/// The state of one connection.
#[derive(Debug, Default)]
pub(crate) struct FirstUse {
    pub(crate) is_on: bool,
    state: State,
    /// The destinations that were checked for the current input, if there are several shards.
    checked: Vec<(DestinationKind, String)>,
}

#[derive(Debug, Default)]
enum State {
    #[default]
    Idle,
    /// The next publish needs this queue or topic.
    Missing(Box<(DestinationKind, String)>),
    /// The next publish proceeds, whether or not its destination exists.
    Tried,
    /// The next publish fails with this error.
    Failed(Box<Refused>),
}

/// A command that can be part of a batch.
#[derive(Debug)]
pub(crate) struct Batched<'a> {
    pub(crate) bytes: usize,
    /// The destination, if the command is a publish with a valid name.
    pub(crate) to: Option<(DestinationKind, Cow<'a, str>)>,
}

/// The end of the commands that can be taken, and the size of the command to run after them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cut {
    at: usize,
    command_bytes: usize,
}

impl Cut {
    /// Returns the input that can be taken.
    #[inline]
    pub(crate) fn apply(cut: Option<Self>, input: &[u8]) -> &[u8] {
        cut.and_then(|cut| input.get(..cut.at)).unwrap_or(input)
    }

    /// Stops for the command at the cut, if everything before it has been taken.
    #[inline]
    pub(crate) fn stop(cut: Option<Self>, taken: (usize, Stop)) -> (usize, Stop) {
        match (cut, taken) {
            (Some(cut), (at, Stop::Incomplete(_))) => (at, Stop::Command(cut.command_bytes)),
            _ => taken,
        }
    }
}

impl FirstUse {
    pub(crate) fn new(is_on: bool) -> Self {
        Self { is_on, ..Self::default() }
    }

    /// Lets the next publish proceed without a check.
    pub(crate) fn skip_next(&mut self) {
        self.state = State::Tried;
    }

    /// Notes why the handler has stopped. Checks remain valid for messages that are offered again.
    #[inline]
    pub(crate) fn note_stop(&mut self, stop: Stop) {
        if !self.checked.is_empty() && !matches!(stop, Stop::Backpressure | Stop::Command(0)) {
            self.checked = Vec::new();
        }
    }

    /// Returns true if the destination of a publish is missing, or has yet to be checked.
    fn may_be_missing(&self, session: &Session, kind: DestinationKind, name: &str) -> bool {
        let Some(what) = created_on_use(kind, name) else { return false };
        if session.is_sharded() {
            return !self.checked.iter().any(|it| it.0 == kind && it.1 == name);
        }
        session.is_missing(what, Operation::Publish)
    }

    /// Looks for the first publish whose destination is missing. `next` decodes one command, and
    /// returns `None` for one that ends the batches.
    #[cold]
    pub(crate) fn look_ahead<'a>(
        &mut self,
        session: &Session,
        input: &'a [u8],
        next: fn(&'a [u8]) -> Option<Batched<'a>>,
    ) -> Option<Cut> {
        let mut at = match self.state {
            State::Failed(_) => return Some(Cut { at: 0, command_bytes: next(input)?.bytes }),
            State::Tried => next(input).map_or(0, |first| first.bytes),
            State::Idle | State::Missing(_) => 0,
        };
        self.state = State::Idle;
        let mut existing = None;
        loop {
            let Batched { bytes, to } = next(input.get(at..)?)?;
            if let Some((kind, name)) = &to
                && to != existing
            {
                if self.may_be_missing(session, *kind, name) {
                    self.state = State::Missing(Box::new((*kind, name.to_string())));
                    return Some(Cut { at, command_bytes: 0 });
                }
                existing = to;
            }
            at += bytes;
        }
    }

    /// Creates the destination that `look_ahead` has found.
    pub(crate) async fn create_missing(&mut self, session: &mut Session) {
        let State::Missing(missing) = std::mem::take(&mut self.state) else { return };
        let provided = self.provide(session, (missing.0, &missing.1), Operation::Publish).await;
        if provided.is_ok() && session.is_sharded() {
            if self.checked.len() >= CHECKED_MAX {
                self.checked.clear();
            }
            self.checked.push(*missing);
        }
        self.state = provided.map_or_else(|it| State::Failed(Box::new(it)), |()| State::Tried);
    }

    /// Returns the error for a publish whose destination could not be created.
    pub(crate) fn take_failure(&mut self) -> Result<(), Refused> {
        match std::mem::take(&mut self.state) {
            State::Failed(refused) => Err(*refused),
            _ => Ok(()),
        }
    }

    /// Creates a queue or topic if it is missing and this connection has asked for that.
    pub(crate) async fn provide(
        &self,
        session: &mut Session,
        (kind, name): (DestinationKind, &str),
        operation: Operation,
    ) -> Result<(), Refused> {
        if self.is_on
            && let Some(what) = created_on_use(kind, name)
            && session.routed().is_missing(what, operation).await
        {
            return create(session, kind, name).await;
        }
        Ok(())
    }
}

/// Returns a destination if it is of a type that is created on first use.
fn created_on_use(kind: DestinationKind, name: &str) -> Option<Destination<'_>> {
    match kind {
        DestinationKind::Queue => Some(Destination::Queue(name)),
        DestinationKind::Topic => Some(Destination::Topic(name)),
        _ => None,
    }
}

async fn create(session: &mut Session, kind: DestinationKind, name: &str) -> Result<(), Refused> {
    let request = if kind == DestinationKind::Queue {
        AdminRequest::DeclareQueue(name, QueuePolicies::default())
    } else {
        AdminRequest::DeclareExchange(name, ExchangeOptions::of(ExchangeKind::Fanout))
    };
    // Boxed, so that the task of every other connection stays small.
    let Err(refused) = Box::pin(session.admin(request)).await else { return Ok(()) };
    match refused.refusal {
        // Another client was faster. The command proceeds, and reports any error itself.
        Refusal::DeclaredOtherwise | Refusal::QueueExclusive => Ok(()),
        _ => Err(refused.into()),
    }
}
