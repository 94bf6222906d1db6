//! Transactions (`tx.select`, `tx.commit` and `tx.rollback`), which apply publishes and acks
//! atomically within a shard. If an acked delivery has timed out before the commit, another
//! consumer may have the message, so the whole transaction fails.

use super::channel::Channel;
use super::problem::Problem;
use super::publish::{Incoming, PublishBatch};
use courant::{Handle, Outgoing, Selector, Targets, Verdict};
use courant_wire::amqp::{Basic, ContentHeader, Method};
use futures_util::FutureExt;

/// The most messages in one transaction.
const MESSAGES_MAX: usize = 10_000;
/// The largest total size of a transaction's messages, in bytes.
const BYTES_MAX: usize = 64 << 20;

/// The operations that wait for a commit.
#[derive(Debug, Default)]
pub(super) struct Transaction {
    messages: Vec<Pending>,
    bytes: usize,
    /// The deliveries to acknowledge, each with its tag.
    pub(super) verdicts: Vec<(u64, Handle, Verdict)>,
}

/// A message in a transaction.
#[derive(Debug)]
struct Pending {
    /// The payloads of its method frame and header frame, and its body.
    parts: [Vec<u8>; 3],
    /// The queues that its exchange chose when it was published.
    targets: Option<Targets>,
}

impl Channel {
    /// Routes a message and keeps it until the commit. `method` is the payload of its method frame.
    pub(super) fn add_to_transaction<'a>(
        &mut self,
        method: &[u8],
        message: Incoming<'a>,
        basic: &Basic<'a>,
    ) -> Result<(), Problem> {
        let Incoming { header, body, .. } = message;
        let targets = self.find_targets(message, basic)?;
        let transaction = self.transaction.get_or_insert_default();
        transaction.bytes += header.len() + body.len() + targets.as_ref().map_or(0, Targets::bytes);
        if transaction.bytes > BYTES_MAX || transaction.messages.len() >= MESSAGES_MAX {
            return Err(Problem::precondition("the transaction is too large. Commit more often"));
        }
        transaction
            .messages
            .push(Pending { parts: [method, header, body].map(Vec::from), targets });
        Ok(())
    }

    /// Commits the transaction. Later replies are sent only once it is on disk.
    pub(super) async fn commit(&mut self) -> Result<(), Problem> {
        let transaction = self.transaction.take().ok_or_else(not_transactional)?;
        let done = self.commit_all(&transaction).await;
        self.transaction = Some(Transaction::default());
        self.release_gets();
        done
    }

    /// Returns true while the reply to a commit waits for the disk.
    pub(super) fn is_committing(&self) -> bool {
        self.transaction.is_some() && self.session.published().now_or_never().is_none()
    }

    /// Discards the messages and acknowledgments since the last commit.
    pub(super) fn roll_back(&mut self) -> Result<(), Problem> {
        let transaction = std::mem::take(self.transaction.as_mut().ok_or_else(not_transactional)?);
        self.unsettled.restore(transaction.verdicts.iter().map(|(tag, handle, _)| (*tag, *handle)));
        Ok(())
    }

    async fn commit_all(&mut self, transaction: &Transaction) -> Result<(), Problem> {
        let (mut batch, mut received) = (PublishBatch::default(), Vec::new());
        for Pending { parts, targets } in &transaction.messages {
            let [method, header, body] = parts;
            let Method::Publish(publish) = Method::read(method)? else { continue };
            let content = ContentHeader::read(header)?;
            let message = Incoming { publish, header, body };
            self.add_message(message, &content.basic, &mut batch)?;
            received.push(message);
            if let (Some(targets), Some(Outgoing { to, .. })) = (targets, batch.last_mut()) {
                *to = self.session.destination_with_targets(*to, targets);
            }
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
        self.publish_together(batch, received, &verdicts).await
    }
}

fn not_transactional() -> Problem {
    Problem::precondition("channel is not transactional")
}
