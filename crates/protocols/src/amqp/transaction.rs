//! What is done together, or not at all: messages and acknowledgements between `tx.select`,
//! `tx.commit` and `tx.rollback`. A delivery whose time was over meanwhile is somebody else's: then
//! nothing of it is done.

use super::channel::Channel;
use super::problem::{Problem, code};
use super::publish::{Incoming, PublishBatch};
use courant::{Handle, Selector, Verdict};
use courant_wire::amqp::{ContentHeader, Method};

/// The most messages of one transaction.
const MESSAGES_MAX: usize = 10_000;
/// Bytes of its messages.
const BYTES_MAX: usize = 64 << 20;
/// What waits for its commit.
#[derive(Debug, Default)]
pub(super) struct Transaction {
    /// Method, header and body of each message.
    messages: Vec<(Vec<u8>, Vec<u8>, Vec<u8>)>,
    bytes: usize,
    /// The deliveries to acknowledge, each with its tag.
    pub(super) verdicts: Vec<(u64, Handle, Verdict)>,
}

impl Transaction {
    fn add(&mut self, method: &[u8], header: &[u8], body: &[u8]) -> Result<(), Problem> {
        self.bytes += header.len() + body.len();
        if self.bytes > BYTES_MAX || self.messages.len() >= MESSAGES_MAX {
            let text = "the transaction is too large: commit more often";
            return Err(Problem::channel(code::PRECONDITION_FAILED, text));
        }
        self.messages.push((method.to_vec(), header.to_vec(), body.to_vec()));
        Ok(())
    }
}

impl Channel {
    /// Keeps a message until the commit. `method` is the payload of its method frame.
    pub(super) fn add_to_transaction(
        &mut self,
        method: &[u8],
        message: Incoming<'_>,
    ) -> Result<(), Problem> {
        let to = self.destination(message.publish.exchange, message.publish.key);
        if let Err(refusal) = self.session.check_exchange(to) {
            return Err(self.session.rejection(to, refusal).into());
        }
        if self.session.forget_destinations() {
            self.last_destination = None;
        }
        self.transaction.get_or_insert_default().add(method, message.header, message.body)
    }

    /// Does what was collected, and waits until it is on disk.
    pub(super) async fn commit(&mut self) -> Result<(), Problem> {
        let Some(transaction) = self.transaction.take() else {
            let text = "channel is not transactional";
            return Err(Problem::channel(code::PRECONDITION_FAILED, text));
        };
        let done = self.commit_all(&transaction).await;
        self.transaction = Some(Transaction::default());
        self.release_gets();
        done
    }

    /// Discards the messages and acknowledgments since the last commit.
    pub(super) fn roll_back(&mut self) -> Result<(), Problem> {
        let Some(transaction) = self.transaction.as_mut().map(std::mem::take) else {
            let text = "channel is not transactional";
            return Err(Problem::channel(code::PRECONDITION_FAILED, text));
        };
        self.unsettled.restore(transaction.verdicts.iter().map(|(tag, handle, _)| (*tag, *handle)));
        Ok(())
    }

    async fn commit_all(&mut self, transaction: &Transaction) -> Result<(), Problem> {
        let mut batch = PublishBatch::default();
        for (place, (method, header, body)) in transaction.messages.iter().enumerate() {
            let Method::Publish(publish) = Method::read(method)? else { continue };
            let content = ContentHeader::read(header)?;
            let message = Incoming { start: place, publish, header, body };
            self.add(message, &content.basic, &mut batch)?;
        }
        // A delivery from a queue that has been deleted needs no acknowledgment.
        let is_moot = |tag, handle| {
            self.session.is_orphan(handle)
                || self.unsettled.precedes_deletion(tag) && !self.session.is_unacked(handle)
        };
        let verdicts =
            transaction.verdicts.iter().filter(|(tag, handle, _)| !is_moot(*tag, *handle));
        let verdicts: Vec<_> =
            verdicts.map(|(_, handle, it)| (Selector::One(*handle), *it)).collect();
        self.publish_together(&mut batch, &verdicts).await
    }
}
