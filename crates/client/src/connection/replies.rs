//! Handles the frames that the broker sends.

use bytes::Bytes;
use courant_wire::Limits;
use courant_wire::binary::reply::decode_canceled;
use courant_wire::binary::{Closes, DecodedReply, Refused, Reply, decode_reply, request};
use courant_wire::text::Confirm as Level;

use crate::client::Settled;
use crate::connection::flight;
use crate::connection::link::Link;
use crate::connection::requests::Pending;
use crate::connection::task::{End, Task, give_back};
use crate::error::{
    CLOSING, LEADER_CHANGED, LOG_POISONED, Lost, NO_LEADER, Refusal, RequestError, Returned,
};
use crate::event::Event;
use crate::limits::ITEM_BYTES_MAX;
use crate::publisher::Confirm;
use crate::run::Run;

/// The error number for a queue with no ready messages. An empty claim is not a failure.
const NOTHING_READY: u16 = 402;

/// A range of consecutive frames for one subscription in the input.
#[derive(Clone, Copy, Debug, Default)]
struct Open {
    sub: u32,
    start: usize,
    end: usize,
    messages: usize,
}

impl Task {
    /// Processes all complete frames in the read buffer.
    pub(crate) fn take_replies(&mut self, link: &mut Link) -> Result<(), Lost> {
        let frames = link.take_frames()?;
        let (mut open, mut at) = (Open::default(), 0);
        while at < frames.len() {
            self.silent_ticks = 0;
            let rest = frames.get(at..).unwrap_or_default();
            let DecodedReply::Reply { reply, consumed } = decode_reply(rest, &Limits::DEFAULT)
            else {
                return Err(Lost::Protocol("malformed frame"));
            };
            let end = at + consumed;
            let (sub, messages) = match &reply {
                Reply::Deliver { sub, deliveries } => (*sub, deliveries.clone().count()),
                Reply::Live { sub, .. } => (*sub, 1),
                _ => (0, 0),
            };
            if messages > 0 && sub == open.sub && open.messages > 0 && at == open.end {
                (open.end, open.messages) = (end, open.messages + messages);
            } else {
                self.delivered(&frames, std::mem::take(&mut open), &mut link.out)?;
                if messages > 0 {
                    open = Open { sub, start: at, end, messages };
                } else if let Some((sub, id)) = frames.get(at..end).and_then(decode_canceled) {
                    if let Some(inbox) = self.subscriptions.inbox(sub) {
                        inbox.add_canceled(id);
                    }
                } else {
                    self.take_reply(&frames, reply, &mut link.out)?;
                }
            }
            at = end;
        }
        self.delivered(&frames, open, &mut link.out)?;
        // Report losses once per read.
        while let Some((sub, messages)) = self.live_lost.pop_first() {
            self.tell(Event::LiveLost { sub, messages });
        }
        Ok(())
    }

    fn take_reply(
        &mut self,
        frames: &Bytes,
        reply: Reply<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), Lost> {
        match reply {
            Reply::Confirm(confirms) => {
                for confirmed in confirms {
                    if !self.flight.confirmed(&confirmed) {
                        return Err(Lost::Protocol("confirm for an unknown message"));
                    }
                }
            }
            Reply::Return { returned, properties, payload } => {
                let message = Returned {
                    reason: returned.reason.to_owned(),
                    payload: frames.slice_ref(payload),
                    said: frames.slice_ref(properties.raw()),
                    // A placeholder until the CONFIRM arrives.
                    confirm: Confirm { id: None, level: Level::Memory, queues: 0 },
                };
                self.flight.returned(returned.req, returned.index, message);
            }
            Reply::Ok { req, count, fields } => self.answered(req, count, fields.raw()),
            Reply::Item { req, fields } => self.requests.item(req, fields.raw()),
            Reply::Ping => request::pong(out),
            Reply::Cancel { sub, reason } => {
                self.subscriptions.cancelled(sub, reason);
                self.tell(Event::Cancelled { sub, reason: reason.to_owned() });
            }
            Reply::Blocked { reason } => {
                (self.is_blocked, self.may_resume) = (true, false);
                self.shared.status.send_modify(|status| status.is_blocked = true);
                self.tell(Event::Blocked { reason: reason.to_owned() });
            }
            Reply::Unblocked => {
                (self.is_blocked, self.may_resume) = (false, true);
                self.shared.status.send_modify(|status| status.is_blocked = false);
                self.tell(Event::Unblocked);
            }
            Reply::Pong { req } => self.answered(req, 0, &[]),
            Reply::Refused(refused) if self.ends_connection(&refused) => {
                return Err(Lost::Refused(Refusal::of(&refused)));
            }
            Reply::Refused(refused) => self.refused(&refused),
            // The caller has handled all frames with messages, so only an empty DELIVER gets here.
            Reply::Deliver { .. } | Reply::Live { .. } | Reply::Unknown { .. } => {}
        }
        Ok(())
    }

    /// Passes messages to their subscription or claim.
    fn delivered(&mut self, frames: &Bytes, open: Open, out: &mut Vec<u8>) -> Result<(), Lost> {
        let Open { sub, start, end, messages } = open;
        if messages == 0 {
            return Ok(());
        }
        let run = Run { frames: frames.slice(start..end), messages, epoch: self.epoch() };
        let left_over = match self.subscriptions.inbox(sub) {
            Some(inbox) => match inbox.add(run) {
                Ok(()) => return Ok(()),
                Err(run) if inbox.subscribe.is_live() && !inbox.is_left() => {
                    *self.live_lost.entry(sub).or_default() += u64::try_from(messages).unwrap_or(0);
                    run
                }
                Err(run) => run,
            },
            None if sub == 0 => {
                let is_asked_for = self.requests.claimed(run.all());
                return is_asked_for.then_some(()).ok_or(Lost::Protocol("unrequested messages"));
            }
            // The messages were in flight when the subscription ended.
            None => run,
        };
        give_back(left_over.all(), out);
        Ok(())
    }

    /// Handles an OK frame.
    fn answered(&mut self, req: u32, count: u32, fields: &[u8]) {
        if let End::Quitting(quit, answer) = &mut self.end
            && *quit == req
        {
            if let Some(answer) = answer.take() {
                // The caller may have stopped waiting.
                let _ = answer.send(());
            }
            self.end = End::Quit;
            return;
        }
        // The caller may have stopped waiting.
        match self.requests.take(req) {
            Some(Pending::Subscribe(sub)) => self.subscriptions.made(sub),
            Some(Pending::Unsubscribe(answer) | Pending::Ping(answer)) => drop(answer.send(Ok(()))),
            Some(Pending::Admin(answer)) => drop(answer.send(Ok(fields.to_vec()))),
            Some(Pending::Settle { answer, so_far }) => {
                drop(answer.send(Ok(Settled { count, ..so_far })));
            }
            Some(Pending::Claim { answer, taken }) => drop(answer.send(Ok(taken))),
            Some(Pending::Line { answer, mut so_far, bytes }) => {
                so_far.fields = String::from_utf8_lossy(fields).into_owned();
                let is_whole = bytes <= ITEM_BYTES_MAX;
                let result = is_whole.then_some(so_far).ok_or(RequestError::AnswerTooLarge);
                drop(answer.send(result));
            }
            None => {}
        }
    }

    /// Returns true for an error that concerns the node and not the request that it names. After a
    /// leader change, that request may even have succeeded, so it must not be reported as rejected.
    fn ends_connection(&self, refused: &Refused<'_>) -> bool {
        match refused.number {
            NO_LEADER | LEADER_CHANGED => true,
            // The request can be sent again on the next connection, if there is one.
            CLOSING => refused.req != 0 && !self.shared.options.is_once,
            _ => false,
        }
    }

    fn refused(&mut self, refused: &Refused<'_>) {
        let refusal = Refusal::of(refused);
        let range = (refused.count > 0).then_some((refused.index, refused.count));
        if refused.req == 0 {
            // Without a request, this error ends the connection although its frame does not say so.
            if refused.number == LOG_POISONED {
                self.close_reason = Some(refusal.clone());
            }
            if refused.closes == Closes::Nothing {
                tracing::warn!(%refusal, "the broker rejected an ack or another command");
                return self.tell(Event::Refused(refusal));
            }
            // The broker closes the connection next, and this error is reported as the cause.
            self.close_reason = Some(refusal);
            return;
        }
        match self.flight.refused(refused.req, range, &refusal) {
            flight::Refused::Told => return,
            flight::Refused::Postponed => return self.tell(Event::PutOff(refusal)),
            flight::Refused::Other => {}
        }
        if range.is_some() && self.requests.unsettled(refused.req, &refusal) {
            return;
        }
        match self.requests.take(refused.req) {
            Some(Pending::Subscribe(sub)) => self.subscriptions.refused(sub, refusal),
            Some(Pending::Claim { answer, taken }) if refused.number == NOTHING_READY => {
                // The caller may have stopped waiting.
                drop(answer.send(Ok(taken)));
            }
            Some(pending) => pending.fail(RequestError::Refused(refusal)),
            None => self.tell(Event::Refused(refusal)),
        }
    }
}
