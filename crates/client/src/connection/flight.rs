//! Unsent and in-flight messages, in publish order.
//!
//! After a disconnect, in-flight messages return to the front of the queue. So do messages rejected
//! by a resource alarm, but only once every in-flight message has a response, because the broker
//! may have rejected more.

use std::collections::VecDeque;

use courant_wire::binary::Confirmed;

use crate::connection::batch::Batch;
use crate::connection::outbox::Outbox;
use crate::error::{PublishError, Refusal, Returned};
use crate::publisher::Receipt;

/// The error numbers for the memory alarm and a full disk.
const ALARMS: [u16; 2] = [613, 703];

/// All unconfirmed messages. The publish windows limit their number.
#[derive(Debug, Default)]
pub(crate) struct Flight {
    postponed: VecDeque<Batch>,
    unsent: VecDeque<Batch>,
    frames: VecDeque<Frame>,
    /// Whether the output of a job is among the postponed messages.
    pub(crate) has_postponed_output: bool,
    /// Whether the broker has the feature `output`.
    pub(crate) supports_output: bool,
}

/// A PUBLISH that was sent.
#[derive(Debug)]
struct Frame {
    req: u32,
    batch: Batch,
    /// Returned messages and their indexes in the frame, held until their confirms arrive.
    returned: Vec<(u32, Returned)>,
}

/// How an error from the broker was handled.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Refused {
    /// The messages failed, and their publishers were notified.
    Told,
    /// The messages will be resent later.
    Postponed,
    /// The error does not refer to an in-flight PUBLISH.
    Other,
}

impl Flight {
    pub(crate) fn is_empty(&self) -> bool {
        self.postponed.is_empty() && self.unsent.is_empty() && self.frames.is_empty()
    }

    /// Returns true if messages are waiting for a resource alarm to clear.
    pub(crate) fn is_waiting(&self) -> bool {
        !self.postponed.is_empty()
    }

    /// Returns true if every sent message has a response.
    pub(crate) fn is_answered(&self) -> bool {
        self.frames.is_empty()
    }

    /// Moves the postponed messages to the front of the unsent queue.
    pub(crate) fn resume(&mut self) {
        self.has_postponed_output = false;
        self.postponed.append(&mut self.unsent);
        std::mem::swap(&mut self.postponed, &mut self.unsent);
    }

    /// Appends the next PUBLISH, or returns false if there is none. During a resource alarm
    /// (`is_short`), only urgent messages and the output of jobs are sent.
    pub(crate) fn send(
        &mut self,
        outbox: &Outbox,
        is_short: bool,
        req: u32,
        out: &mut Vec<u8>,
    ) -> bool {
        if self.unsent.is_empty() || is_short {
            outbox.take_batches(&mut self.unsent, is_short);
        }
        let sends_output = self.supports_output && !self.has_postponed_output;
        let is_next =
            |it: &Batch| !is_short || it.mode().is_urgent || sends_output && it.is_output();
        let Some(next) = self.unsent.iter().position(is_next) else { return false };
        let Some(mut batch) = self.unsent.remove(next) else { return false };
        batch.begin_send();
        // invariant: the name and key were validated when the destination was created.
        if batch.left() > 0 && batch.write(req, self.supports_output, out).is_ok() {
            self.frames.push_back(Frame { req, batch, returned: Vec::new() });
        }
        true
    }

    /// Applies a confirm. Returns false if it is not for the next messages of an in-flight frame.
    pub(crate) fn confirmed(&mut self, confirmed: &Confirmed) -> bool {
        let Some(frame) = self.frame(confirmed.req) else { return false };
        let (index, count) = (place(confirmed.index), place(confirmed.count));
        if index != frame.batch.answered() || count > frame.batch.left() {
            return false;
        }
        let confirm = |behind| Receipt {
            id: confirmed.id.map(|id| courant_wire::MessageId { seq: id.seq + behind, ..id }),
            level: confirmed.level,
            queues: confirmed.queues,
            is_duplicate: confirmed.is_duplicate,
        };
        let Frame { batch, returned, .. } = frame;
        if returned.is_empty() {
            batch.confirm(count, confirm);
        } else {
            batch.answer(count, |behind| {
                let at = confirmed.index + u32::try_from(behind).unwrap_or(u32::MAX);
                match returned.iter().find(|(index, _)| *index == at) {
                    None => Ok(confirm(behind)),
                    Some((_, returned)) => {
                        let returned =
                            Returned { confirm: confirm(behind).into(), ..returned.clone() };
                        Err(PublishError::Returned(Box::new(returned)))
                    }
                }
            });
            returned.retain(|(at, _)| place(*at) >= batch.answered());
        }
        self.forget_answered();
        true
    }

    /// Records an unroutable message until its confirm arrives.
    pub(crate) fn returned(&mut self, req: u32, index: u32, returned: Returned) {
        if let Some(frame) = self.frame(req) {
            frame.returned.push((index, returned));
        }
    }

    /// Applies an error to a range of messages, or to the whole frame if `range` is `None`.
    pub(crate) fn refused(
        &mut self,
        req: u32,
        range: Option<(u32, u32)>,
        refusal: &Refusal,
    ) -> Refused {
        let Some(frame) = self.frame(req) else { return Refused::Other };
        let count = range.map_or(usize::MAX, |(_, count)| place(count));
        let is_postponed = ALARMS.contains(&refusal.number) && !frame.batch.mode().is_urgent;
        if is_postponed {
            let batch = frame.batch.split_off(count);
            batch.undo_send();
            self.has_postponed_output |= batch.is_output();
            self.postponed.push_back(batch);
        } else {
            frame.batch.answer(count, |_| Err(PublishError::Refused(refusal.clone())));
        }
        self.forget_answered();
        if is_postponed { Refused::Postponed } else { Refused::Told }
    }

    /// Requeues the in-flight messages after a disconnect, or fails those that must not be resent.
    pub(crate) fn take_back(&mut self) {
        while let Some(frame) = self.frames.pop_back() {
            let mut batch = frame.batch.rest();
            if batch.mode().is_sent_again {
                self.unsent.push_front(batch);
            } else {
                batch.answer(usize::MAX, |_| Err(PublishError::Unknown));
            }
        }
        self.resume();
    }

    /// Finds an in-flight frame, which is almost always the first one.
    fn frame(&mut self, req: u32) -> Option<&mut Frame> {
        self.frames.iter_mut().find(|frame| frame.req == req)
    }

    fn forget_answered(&mut self) {
        while self.frames.front().is_some_and(|frame| frame.batch.left() == 0) {
            self.frames.pop_front();
        }
    }
}

fn place(number: u32) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

#[cfg(test)]
#[allow(clippy::indexing_slicing, clippy::unwrap_used, reason = "tests panic")]
mod tests {
    use std::sync::Arc;

    use courant_wire::Limits;
    use courant_wire::binary::{Command, Decoded, Retry, decode};
    use courant_wire::text::Confirm as Level;
    use tokio::sync::{Semaphore, oneshot};

    use super::*;
    use crate::connection::batch::{PublishMode, Recipient, Waiter};
    use crate::connection::ticket::Ticket;
    use crate::destination::Destination;
    use crate::limits::{FRAME_BYTES_MAX, FRAME_MESSAGES_MAX};
    use crate::new_message::NewMessage;
    use crate::publisher::Confirm;

    type Told = oneshot::Receiver<Result<Receipt, PublishError>>;

    const HOW: PublishMode = PublishMode {
        level: Level::Committed,
        is_transient: false,
        is_mandatory: false,
        has_properties: false,
        is_sent_again: true,
        is_urgent: false,
    };
    const ONCE: PublishMode = PublishMode { is_sent_again: false, ..HOW };
    const URGENT: PublishMode = PublishMode { is_urgent: true, ..HOW };

    #[derive(Default)]
    struct World {
        outbox: Outbox,
        flight: Flight,
        is_short: bool,
    }

    impl World {
        fn push(&self, queue: &str, payload: &str, mode: PublishMode) -> Told {
            self.push_with(queue, payload, mode, None)
        }

        fn push_with(
            &self,
            queue: &str,
            payload: &str,
            mode: PublishMode,
            ticket: Option<Arc<Ticket>>,
        ) -> Told {
            let to = Destination::queue(queue).unwrap();
            let (sender, told) = oneshot::channel();
            let room = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
            let recipient = Recipient::Waiter(Waiter { sender, ticket, _room: room });
            let message = NewMessage::new(payload.to_owned());
            self.outbox.publish(&to, mode, &message, recipient).unwrap();
            told
        }

        /// Sends everything that can be sent, and returns the queue and payloads of each frame.
        fn frames(&mut self, first_req: u32) -> Vec<(String, Vec<String>)> {
            let mut frames = Vec::new();
            let mut out = Vec::new();
            for req in first_req.. {
                out.clear();
                if !self.flight.send(&self.outbox, self.is_short, req, &mut out) {
                    break;
                }
                let Decoded::Command { command: Command::Publish(publish), consumed, .. } =
                    decode(&out, &Limits::DEFAULT)
                else {
                    panic!("{out:?}")
                };
                assert_eq!(consumed, out.len());
                let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
                let payloads = publish.messages.map(|message| text(message.payload)).collect();
                frames.push((text(publish.head.destination.raw_name), payloads));
            }
            frames
        }

        fn confirm(&mut self, req: u32, index: u32, count: u32) -> bool {
            let id = Some(courant_wire::MessageId { shard: 0, seq: 10 });
            let (level, queues, is_duplicate) = (Level::Committed, 1, false);
            self.flight.confirmed(&Confirmed { req, index, count, level, queues, id, is_duplicate })
        }

        fn refuse(&mut self, number: u16, req: u32, range: (u32, u32)) -> Refused {
            let (name, sentence) = (String::new(), String::new());
            let refusal = Refusal { number, name, sentence, retry: Retry::Later };
            self.flight.refused(req, Some(range), &refusal)
        }
    }

    fn frame(queue: &str, payloads: &[&str]) -> (String, Vec<String>) {
        (queue.to_owned(), payloads.iter().map(|one| (*one).to_owned()).collect())
    }

    fn seq(told: &mut Told) -> u64 {
        told.try_recv().unwrap().unwrap().id.unwrap().seq
    }

    #[test]
    fn what_was_not_confirmed_goes_again_in_its_order_before_the_rest() {
        let mut world = World::default();
        let mut told: Vec<_> = ["a", "b", "c"].map(|one| world.push("q", one, HOW)).into();
        told.push(world.push("other", "d", HOW));
        assert_eq!(world.frames(1), [frame("q", &["a", "b", "c"]), frame("other", &["d"])]);
        assert!(world.confirm(1, 0, 1));
        assert_eq!(seq(&mut told[0]), 10);
        assert!(!world.confirm(1, 2, 1), "they are answered in their order");
        told.push(world.push("other", "e", HOW));
        world.flight.take_back();
        assert!(!world.confirm(1, 1, 1), "of another connection");
        let again = [frame("q", &["b", "c"]), frame("other", &["d"]), frame("other", &["e"])];
        assert_eq!(world.frames(3), again);
        assert!(world.confirm(3, 0, 2) && world.confirm(4, 0, 1) && world.confirm(5, 0, 1));
        assert!(world.flight.is_empty());
        assert_eq!(seq(&mut told[2]), 11);
    }

    #[test]
    fn what_is_not_to_be_sent_again_fails_if_it_was_sent() {
        let mut world = World::default();
        let mut sent = world.push("q", "sent", ONCE);
        world.frames(1);
        let mut unsent = world.push("q", "unsent", ONCE);
        world.flight.take_back();
        assert_eq!(sent.try_recv().unwrap(), Err(PublishError::Unknown));
        assert_eq!(world.frames(2), [frame("q", &["unsent"])]);
        unsent.try_recv().unwrap_err();
        drop(world);
        assert_eq!(unsent.try_recv().unwrap(), Err(PublishError::Closed));
    }

    #[test]
    fn a_ticket_withdraws_a_message_or_limits_its_retries() {
        let mut world = World::default();
        let [withdrawn, retried, once] = [9, 9, 0].map(|retries| Arc::new(Ticket::new(retries)));
        let push = |payload, ticket| world.push_with("q", payload, HOW, Some(Arc::clone(ticket)));
        let mut told = [push("a", &once), push("bb", &withdrawn), push("ccc", &retried)];
        assert!(!withdrawn.withdraw(), "it was never sent");
        assert_eq!(world.frames(1), [frame("q", &["a", "ccc"])]);
        assert_eq!(world.refuse(613, 1, (0, 2)), Refused::Postponed);
        world.flight.resume();
        assert_eq!(world.frames(2), [frame("q", &["a", "ccc"])], "an alarm uses no retry");
        world.flight.take_back();
        assert_eq!(world.frames(3), [frame("q", &["ccc"])]);
        assert_eq!(told[0].try_recv().unwrap(), Err(PublishError::Unknown));
        assert!(retried.withdraw(), "the broker may have it");
    }

    #[test]
    fn what_an_alarm_refuses_goes_again_in_its_order_when_all_is_answered() {
        let mut world = World::default();
        let mut told: Vec<_> = ["a", "b", "c"].map(|one| world.push("q", one, HOW)).into();
        world.frames(1);
        told.push(world.push("q", "d", HOW));
        world.frames(2);
        assert!(world.confirm(1, 0, 1));
        assert_eq!(world.refuse(613, 1, (1, 2)), Refused::Postponed);
        assert!(world.flight.is_waiting() && !world.flight.is_answered());
        told.push(world.push("q", "e", HOW));
        let mut urgent = world.push("q", "now", URGENT);
        world.is_short = true;
        assert_eq!(world.frames(3), [frame("q", &["now"])], "the others wait");
        assert_eq!(world.refuse(703, 2, (0, 1)), Refused::Postponed);
        assert_eq!(world.refuse(613, 3, (0, 1)), Refused::Told);
        assert!(matches!(urgent.try_recv().unwrap(), Err(PublishError::Refused(_))));
        assert!(world.flight.is_answered());
        world.flight.resume();
        world.is_short = false;
        let again = [frame("q", &["b", "c"]), frame("q", &["d"]), frame("q", &["e"])];
        assert_eq!(world.frames(4), again);
        assert_eq!(world.refuse(403, 4, (0, 2)), Refused::Told, "a full queue is an answer");
        assert!(told.iter_mut().skip(3).all(|told| told.try_recv().is_err()));
    }

    #[test]
    fn what_comes_back_is_told_with_its_confirm() {
        let mut world = World::default();
        let mut told: Vec<_> = ["a", "b"].map(|one| world.push("q", one, HOW)).into();
        world.frames(1);
        let confirm = Confirm { id: None, level: Level::Memory, queues: 9 };
        let (payload, said) = ("b".into(), bytes::Bytes::new());
        let returned = Returned { reason: "unroutable".to_owned(), payload, said, confirm };
        world.flight.returned(1, 1, returned);
        assert!(world.confirm(1, 0, 2));
        assert_eq!(seq(&mut told[0]), 10);
        let Err(PublishError::Returned(back)) = told[1].try_recv().unwrap() else { panic!() };
        assert_eq!((&back.payload[..], back.confirm.queues), (&b"b"[..], 1));
        assert_eq!(back.confirm.id.unwrap().seq, 11);
    }

    #[test]
    fn a_frame_has_so_many_messages_and_bytes_and_a_larger_one_goes_alone() {
        let mut world = World::default();
        let half = "x".repeat(FRAME_BYTES_MAX / 2);
        let large = "y".repeat(2 * FRAME_BYTES_MAX);
        let mut told = vec![world.push("q", &large, HOW)];
        told.extend([&half, &half].map(|one| world.push("q", one, HOW)));
        let sizes = |frames: Vec<(String, Vec<String>)>| -> Vec<usize> {
            frames.iter().map(|(_, messages)| messages.len()).collect()
        };
        assert_eq!(sizes(world.frames(1)), [1, 1, 1]);
        told.extend((0..=FRAME_MESSAGES_MAX).map(|_| world.push("q", "z", HOW)));
        assert_eq!(sizes(world.frames(4)), [FRAME_MESSAGES_MAX, 1]);
    }
}
