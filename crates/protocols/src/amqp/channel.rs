//! What a channel has: a session, its consumers, its tags, and a message that is arriving.

use super::outlet::{ChannelOutlet, Line};
use super::problem::Problem;
use super::transaction::Transaction;
use super::unsettled::Unsettled;
use crate::consumer::{Consumer, Verdicts};
use crate::subscriptions::Subscriptions;
use courant::{Broker, DestinationId, Selector, Session, Verdict};
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;

/// One channel of a connection.
pub(super) struct Channel {
    pub(super) number: u16,
    pub(super) session: Session,
    pub(super) consumer: Consumer,
    pub(super) unsettled: Arc<Unsettled>,
    pub(super) frame_max: usize,
    /// How many messages were published since confirms were asked for; `None`: they were not.
    pub(super) confirmed: Option<u64>,
    pub(super) transaction: Option<Transaction>,
    /// What a consumer that begins may have open; 0: anything.
    pub(super) prefetch: u16,
    /// The channel's prefetch limit, and the tags of the `basic.get` deliveries that count toward
    /// it because they were unacked when it was set.
    pub(super) shared_prefetch: Option<(u16, Vec<u64>)>,
    /// The queue that was declared last: an empty name stands for it.
    pub(super) last_queue: String,
    pub(super) last_destination: Option<(Box<str>, Box<[u8]>, DestinationId)>,
    /// The address of the direct reply-to consumer, and its consumer tag.
    pub(super) reply_consumer: Option<(String, String)>,
    /// A message that comes in parts.
    pub(super) arriving: Option<Arriving>,
    pub(super) replies: Vec<u8>,
}

/// A message of which some frames were read, and not all.
#[derive(Debug, Default)]
pub(super) struct Arriving {
    /// What stands in its method frame.
    pub(super) method: Vec<u8>,
    /// The same of its header frame; empty until that comes.
    pub(super) header: Vec<u8>,
    /// Bytes of its body.
    pub(super) size: usize,
    pub(super) body: Vec<u8>,
    /// What it takes of the memory for large messages of all connections.
    pub(super) room: Option<OwnedSemaphorePermit>,
}

impl Channel {
    pub(super) fn open(
        broker: &Broker,
        first: &Session,
        line: &Arc<Line>,
        number: u16,
    ) -> Result<Self, Problem> {
        let subscriptions = Arc::new(Subscriptions::default());
        let unsettled = Arc::new(Unsettled::default());
        let lists = (Arc::clone(&subscriptions), Arc::clone(&unsettled));
        let client = first.outbox().client().clone();
        let outlet = ChannelOutlet::new(Arc::clone(line), number, lists, client);
        let session = broker.attach_beside(first, Box::new(outlet));
        let mut session = session.map_err(|refusal| Problem::about(refusal, "this channel"))?;
        session.block_when_full();
        session.accept_partial_delivery();
        session.count_every_return();
        Ok(Self {
            number,
            session,
            consumer: Consumer::new(subscriptions),
            unsettled,
            frame_max: line.agreed.frame_max,
            confirmed: None,
            transaction: None,
            prefetch: 0,
            shared_prefetch: None,
            last_queue: String::new(),
            last_destination: None,
            reply_consumer: None,
            arriving: None,
            replies: Vec::new(),
        })
    }

    /// Sends what was written into the replies.
    pub(super) fn reply(&mut self) {
        self.session.outbox().reply(&self.replies, None);
        self.replies.clear();
        self.session.outbox().flush();
    }

    /// Adds what becomes of open deliveries. `None` for a tag that is not open.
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

    /// Settles a batch. What was given back meanwhile, because its time was over or its queue went,
    /// is settled already.
    pub(super) fn settle(&mut self, verdicts: &mut Verdicts) {
        if !verdicts.all.is_empty() {
            self.consumer.settle(&mut self.session, verdicts, false);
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
        self.session.set_credit(left, None);
    }
}
