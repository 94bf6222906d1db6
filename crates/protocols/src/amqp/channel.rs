//! The state of a channel: its session, consumers and delivery tags, and a partly received message.

use super::outlet::{ChannelOutlet, Line};
use super::problem::Problem;
use super::publish::Receipt;
use super::transaction::Transaction;
use super::unsettled::Unsettled;
use crate::consumer::{Consumer, Verdicts};
use crate::net::write_buffer;
use crate::publish::Publisher;
use courant::memory::Reservation;
use courant::mode::{OnAlarm, PartialDelivery, PublishMode};
use courant::{Broker, Selector, Session, Verdict};
use courant_wire::amqp::method::{self, Arguments, MethodId};
use std::sync::Arc;

/// One channel of a connection.
pub(super) struct Channel {
    pub(super) number: u16,
    pub(super) session: Session,
    pub(super) consumer: Consumer,
    pub(super) unsettled: Arc<Unsettled>,
    pub(super) line: Arc<Line>,
    pub(super) frame_max: usize,
    /// The number of messages published since `confirm.select`, or `None` outside confirm mode.
    pub(super) confirmed: Option<u64>,
    pub(super) transaction: Option<Transaction>,
    /// The prefetch limit for new consumers, or 0 for no limit.
    pub(super) prefetch: u16,
    /// The channel's prefetch limit, and the tags of the `basic.get` deliveries that count toward
    /// it because they were unacked when it was set.
    pub(super) shared_prefetch: Option<(u16, Vec<u64>)>,
    /// The most recently declared queue, to which an empty queue name refers.
    pub(super) last_queue: String,
    pub(super) publisher: Publisher<Receipt>,
    /// The address of the direct reply-to consumer, and its consumer tag.
    pub(super) reply_consumer: Option<(String, String)>,
    /// A message whose remaining frames have not arrived yet.
    pub(super) arriving: Option<Arriving>,
    pub(super) replies: Vec<u8>,
}

/// A partly received message.
#[derive(Debug, Default)]
pub(super) struct Arriving {
    /// The payload of its method frame.
    pub(super) method: Vec<u8>,
    /// The payload of its header frame, or empty until that arrives.
    pub(super) header: Vec<u8>,
    /// The declared size of its body, in bytes.
    pub(super) size: usize,
    pub(super) body: Vec<u8>,
    /// Its reservation in the memory for large messages, which all connections share.
    pub(super) room: Reservation,
}

impl Channel {
    pub(super) fn open(
        broker: &Broker,
        first: &Session,
        line: &Arc<Line>,
        number: u16,
    ) -> Result<Self, Problem> {
        let client = first.outbox().client().clone();
        let outlet = ChannelOutlet::new(Arc::clone(line), number, client);
        let consumer = Consumer::new(Arc::clone(&outlet.subscriptions));
        let unsettled = Arc::clone(&outlet.unsettled);
        let session = broker.attach_beside(first, Box::new(outlet));
        let mut session = session.map_err(|refusal| Problem::about(refusal, ""))?;
        session.outbox().set_connection(first.outbox());
        *session.publish_mode_mut() = PublishMode {
            on_alarm: OnAlarm::Wait,
            partial_delivery: PartialDelivery::IfTooLargeOrFull,
            stops_at_bad_exchange: true,
            ..PublishMode::default()
        };
        session.count_every_return();
        session.commit_ignores_orphans();
        Ok(Self {
            number,
            session,
            consumer,
            unsettled,
            line: Arc::clone(line),
            frame_max: line.agreed.frame_max,
            confirmed: None,
            transaction: None,
            prefetch: 0,
            shared_prefetch: None,
            last_queue: String::new(),
            publisher: Publisher::default(),
            reply_consumer: None,
            arriving: None,
            replies: Vec::new(),
        })
    }

    /// Waits for the pending confirms and the replies behind them, and then until all deliveries
    /// are requeued.
    pub(super) async fn release(&mut self) {
        if self.confirmed.is_some() || self.is_committing() {
            // If the write-ahead log has failed, the messages stay unconfirmed.
            let _ = self.session.published().await;
        }
        self.session.close_and_wait().await;
    }

    /// Requeues the deliveries of this shard, and then sends `last_frame`. Pending confirms are
    /// dropped, because the client would apply them to the next channel with this number.
    pub(super) fn close(&mut self, last_frame: &[u8]) {
        self.session.close();
        let outbox = self.session.outbox();
        outbox.discard_replies();
        outbox.notice(last_frame);
        outbox.flush();
    }

    /// Sends the reply to a method, unless the client has set `no_wait`.
    pub(super) fn respond(
        &mut self,
        id: MethodId,
        no_wait: bool,
        fill: impl for<'o> FnOnce(Arguments<'o>) -> Arguments<'o>,
    ) {
        if !no_wait {
            method::write(&mut self.replies, self.number, id, fill);
            self.reply();
        }
    }

    /// Sends the buffered replies.
    pub(super) fn reply(&mut self) {
        self.session.outbox().reply(&self.replies, None);
        write_buffer::clear(&mut self.replies);
        self.session.outbox().flush();
    }

    /// Adds an ack, nack or reject to the batch or the transaction. Returns `None` if the tag does
    /// not belong to an unacked delivery.
    pub(super) fn add_verdicts(
        &mut self,
        (tag, is_multiple): (u64, bool),
        verdict: Verdict,
        verdicts: &mut Verdicts,
    ) -> Option<()> {
        let found = match &mut self.transaction {
            Some(transaction) => self.unsettled.take(tag, is_multiple, |tag, handle| {
                transaction.verdicts.push((tag, handle, verdict));
            }),
            None => self.unsettled.take(tag, is_multiple, |_, handle| {
                verdicts.all.push((Selector::One(handle), verdict));
            }),
        };
        found.then_some(())
    }

    /// Applies a batch of acks, nacks and rejects. It skips deliveries that have ended meanwhile
    /// because they timed out or their queue was deleted.
    pub(super) fn settle(&mut self, verdicts: &mut Verdicts) {
        if !verdicts.all.is_empty() {
            self.consumer.settle(&mut self.session, verdicts);
            verdicts.clear();
            self.release_gets();
            self.session.outbox().flush_news();
        }
    }

    /// Frees the part of the channel's prefetch limit that acknowledged `basic.get` deliveries
    /// took.
    #[inline]
    pub(super) fn release_gets(&mut self) {
        if let Some((_, gets)) = self.shared_prefetch.as_mut().filter(|(_, gets)| !gets.is_empty())
        {
            gets.retain(|tag| self.unsettled.is_open(*tag));
            self.apply_shared_prefetch();
        }
    }

    pub(super) fn apply_shared_prefetch(&mut self) {
        let left = self.shared_prefetch.as_ref().map(|(limit, gets)| {
            u32::from(*limit).saturating_sub(u32::try_from(gets.len()).unwrap_or(u32::MAX))
        });
        self.session.set_shared_prefetch(left);
    }
}
