//! Passes published messages to the broker, and their outcomes back to the adapter.
//!
//! A connection's messages borrow from its read buffer, so its [`Publisher`] copies those that have
//! to wait. A caller that owns its messages keeps them itself, and uses [`send_all`] or
//! [`try_send`]. [`final_outcomes`] tells which messages have to be offered again.

mod batch;
mod blocked;

pub(crate) use batch::{Batch, Report, Reports, Scratch, Single};

use blocked::Blocked;
use courant::convert::properties::Describe;
use courant::memory::Reservation;
use courant::{DestinationId, Outgoing, Published, Refusal, Session};

/// The number of blocked messages that are offered first.
const FIRST_PART: usize = 16;

/// The result of publishing one message.
pub(crate) type Outcome = Result<Published, Refusal>;

/// Publishes the batches of one session in order. `T` is what the adapter needs for the reply to a
/// command.
///
/// Each message is reported exactly once. Its report can come from a later call, so a reply must
/// depend only on the [`Report`] and on the state of the connection.
#[derive(Debug, smart_default::SmartDefault)]
pub(crate) struct Publisher<T> {
    blocked: Option<Box<Blocked<T>>>,
    last: LastDestination,
}

/// The most recent destination, as the client spelled it.
#[derive(Debug, Default)]
struct LastDestination {
    id: Option<DestinationId>,
    kind: u8,
    name: Vec<u8>,
    key: Vec<u8>,
}

impl<T: Copy> Publisher<T> {
    /// Publishes a batch and empties it. Without one, it offers the blocked messages again. `reply`
    /// gets the reports of the messages that did not have to wait. The others are kept, unless
    /// `reply` fails.
    pub(crate) fn submit<E>(
        &mut self,
        session: &mut Session,
        batch: Option<&mut Batch<'_, T, impl Describe>>,
        reply: impl FnMut(&Session, Reports<'_, T>) -> Result<(), E>,
    ) -> Result<(), E> {
        let Some(batch) = batch else { return self.resume(session, reply) };
        let reported = if self.is_blocked() { Ok(0) } else { batch.offer(session, reply) };
        if let Ok(count) = reported
            && count < batch.len()
        {
            self.blocked.get_or_insert_with(Box::default).push(batch, count);
        }
        batch.clear();
        self.evict_destinations(session);
        reported.map(drop)
    }

    /// Offers the blocked messages again. A full queue gets them in growing parts, so that the cost
    /// depends on how many of them are accepted, and not on how many wait.
    fn resume<E>(
        &mut self,
        session: &mut Session,
        mut reply: impl FnMut(&Session, Reports<'_, T>) -> Result<(), E>,
    ) -> Result<(), E> {
        let Some(mut blocked) = self.blocked.take() else { return Ok(()) };
        let mut count_max = if session.expects_little_room() { FIRST_PART } else { usize::MAX };
        while !blocked.is_empty() {
            session.publish_mode_mut().request_bytes = blocked.payload_bytes();
            let count = blocked.batch(count_max).offer(session, &mut reply);
            session.publish_mode_mut().request_bytes = 0;
            let count = count?;
            blocked.pop(count);
            if count < count_max {
                break;
            }
            count_max *= 2;
        }
        self.blocked = Some(blocked).filter(|it| !it.is_empty());
        self.evict_destinations(session);
        Ok(())
    }

    /// Returns true if messages wait. [`Session::room`] tells when to resume.
    #[inline]
    pub(crate) fn is_blocked(&self) -> bool {
        self.blocked.is_some()
    }

    /// Returns the receipts of the commands that wait.
    pub(crate) fn blocked_receipts(&self) -> impl Iterator<Item = T> {
        self.blocked.iter().flat_map(|blocked| blocked.receipts())
    }

    /// Returns the memory that the blocked messages use, in bytes.
    #[inline]
    pub(crate) fn held_bytes(&self) -> usize {
        self.blocked.as_ref().map_or(0, |blocked| blocked.held_bytes())
    }

    /// Keeps the reservation of a large message for as long as that is blocked.
    pub(crate) fn hold(&mut self, reservation: Reservation) {
        if let Some(blocked) = &mut self.blocked {
            blocked.reservation = Some(reservation);
        }
    }

    /// Returns the ID of a destination. `find` runs unless it is spelled like the previous one.
    /// `kind` distinguishes the adapter's types of destination.
    #[inline]
    pub(crate) fn destination<E>(
        &mut self,
        kind: u8,
        name: &[u8],
        key: &[u8],
        find: impl FnOnce() -> Result<DestinationId, E>,
    ) -> Result<DestinationId, E> {
        let last = &mut self.last;
        if let Some(id) = last.id
            && last.kind == kind
            && last.name == name
            && (key.is_empty() && last.key.is_empty() || last.key == key)
        {
            return Ok(id);
        }
        let id = find()?;
        (last.id, last.kind) = (Some(id), kind);
        name.clone_into(&mut last.name);
        key.clone_into(&mut last.key);
        Ok(id)
    }

    /// Lets the session evict cached routes. This invalidates all destination IDs, so it does
    /// nothing while messages wait.
    pub(crate) fn evict_destinations(&mut self, session: &mut Session) {
        if !self.is_blocked() && session.forget_destinations() {
            self.last.id = None;
        }
    }
}

/// Returns the outcomes of the first messages of the last batch. The other messages have to be
/// offered again.
pub(crate) fn final_outcomes(session: &Session) -> &[Outcome] {
    let (all, mode) = (session.outcomes(), session.publish_mode());
    // A message can wait only if no later one was accepted, because it would change their order.
    let accepted = all.iter().rposition(Result::is_ok).map_or(0, |last| last + 1);
    let waits = |outcome: &Outcome| outcome.is_err_and(|refusal| mode.waits_after(refusal));
    all[accepted..].iter().position(waits).map_or(all, |first| &all[..accepted + first])
}

/// Publishes messages, and waits for capacity as often as necessary. `report` gets the index of a
/// message and the outcomes from that one on.
pub(crate) async fn send_all(
    session: &mut Session,
    messages: &[Outgoing<'_>],
    wants_ids: bool,
    mut report: impl FnMut(&Session, usize, &[Outcome]),
) {
    let mut done = 0;
    while done < messages.len() {
        let _ = session.publish(&messages[done..], wants_ids);
        let outcomes = final_outcomes(session);
        report(session, done, outcomes);
        done += outcomes.len();
        if done < messages.len() {
            session.room().await;
        }
    }
}

/// Publishes one message. Returns `None` if it has to be offered again after [`Session::room`].
pub(crate) fn try_send(
    session: &mut Session,
    message: Outgoing<'_>,
    wants_id: bool,
) -> Option<Outcome> {
    let _ = session.publish(&[message], wants_id);
    final_outcomes(session).first().copied()
}

/// Returns the outcomes of the messages of a transaction that has just been committed.
pub(crate) fn committed(session: &Session) -> impl Iterator<Item = &Published> {
    final_outcomes(session).iter().flatten()
}
