//! Shared subscriptions: `$share/GROUP/FILTER` and `$queue/NAME`.

use courant::persistent::{MessageCopy, group_queue, group_settings, is_internal};
use courant::{Broker, Refusal, Subscribed, Tag};
use courant_wire::mqtt::request::SHARE;

use super::handler::Handler;
use super::subscribe::listening;
use super::topic::{QUEUE, key_of, matches, pattern};

/// How often a client tries to join a group that is deleted at the same time.
const JOIN_TRIES: u32 = 5;

/// Returns the group and the filter of a `$share` subscription.
pub(super) fn split(text: &str) -> Option<(&str, &str)> {
    text.strip_prefix(SHARE)?.split_once('/')
}

/// Returns the queue of a `$share` subscription.
pub(super) fn queue_of(broker: &Broker, namespace: &str, text: &str) -> Option<String> {
    let (group, filter) = split(text)?;
    let (key, finds_more) = pattern(filter);
    let usual = group_queue(&String::from_utf8_lossy(&key), group, finds_more.then_some(filter));
    Some(broker.name_group_queue(namespace, usual, group, filter))
}

/// Returns true if a group must not deliver a topic that its binding matches. As in Mosquitto, a
/// group receives no topics that begin with `$`.
pub(super) fn excludes(text: &str, topic: &str) -> bool {
    split(text).is_some_and(|(_, filter)| {
        topic.starts_with('$') || filter.contains(['*', '>']) && !matches(filter, topic)
    })
}

impl Handler {
    /// Starts consuming from an ordinary queue.
    pub(super) async fn consume_queue(&mut self, text: &str) -> Result<Tag, Refusal> {
        let (queue, tag) = (text.strip_prefix(QUEUE).unwrap_or_default(), self.new_tag());
        if is_internal(queue) {
            self.session.reporter().denied(courant::Operation::Consume, queue);
            return Err(Refusal::ReservedName);
        }
        self.session.prepare_subscription(Subscribed::Queue(queue), tag, listening()).await?;
        Ok(tag)
    }

    /// Joins a group, which is the durable subscriber of that name on other protocols.
    pub(super) async fn join_group(&mut self, text: &str) -> Result<Tag, Refusal> {
        let (_, filter) = split(text).ok_or(Refusal::BadName)?;
        let (key, tag, mut settings) = (key_of(filter), self.new_tag(), group_settings());
        let session_max = self.door.state.session_limits().max_length;
        settings.options.max_length = settings.max_length.max(Some(session_max));
        let (mut tries_left, mut retries) = (JOIN_TRIES, 0);
        let queue = loop {
            // Adding shards can change the name of a group that does not exist yet.
            let queue = self.door.group_of(text).ok_or(Refusal::BadName)?;
            let join = async {
                self.session.join_group_queue(&key, queue.clone(), &settings).await?;
                self.session.prepare_subscription(Subscribed::Queue(&queue), tag, listening()).await
            };
            match join.await {
                Ok(()) => break queue,
                Err(Refusal::NoSuchQueue) if tries_left > 1 => tries_left -= 1,
                Err(refusal) if self.session.retries_after(refusal, &mut retries).await => {}
                Err(refusal) => return Err(refusal),
            }
        };
        if self.state.is_persistent()
            && let Err(refusal) = self.set_membership(&queue, true).await
        {
            self.session.unsubscribe(tag)?;
            return Err(refusal);
        }
        Ok(tag)
    }

    /// Ends a shared subscription. A persistent session takes its unacked messages out of a group,
    /// so that it can resend them even if the group is deleted.
    pub(super) async fn stop_sharing(&mut self, text: &str, tag: Tag) -> Result<(), Refusal> {
        self.session.unsubscribe(tag)?;
        let unacked = {
            let mut state = self.deliveries.lock();
            let all = state.list(|it| it.tag == tag && it.options.qos == 1 && it.handle.is_some());
            let all = all.iter().map(|(id, open)| (state.describe(*id, open), open.handle));
            let all: Vec<_> = all.collect();
            state.shared.remove(&tag);
            all
        };
        let queue = self.door.group_of(text);
        let Some(queue) = queue.filter(|_| self.state.is_persistent()) else {
            return Ok(());
        };
        let mut log = self.state.delivery_log(&self.session);
        for (sent, handle) in unacked {
            let copy = MessageCopy::read(&mut self.session, &queue, sent.seq).await;
            let (packet_id, Some(moved)) = (sent.packet_id, handle.zip(copy.as_ref())) else {
                continue;
            };
            self.deliveries.lock().update(packet_id, |open| open.handle = None);
            self.settle();
            // If this fails, the message stays in the group.
            let record = log.append(sent, Some(moved)).await.ok();
            self.deliveries.lock().update(packet_id, |open| {
                (open.record, open.handle) = (record, handle.filter(|_| record.is_none()));
            });
        }
        Ok(())
    }

    /// Ends a persistent session's membership in a group. Other filters are ignored.
    pub(super) async fn leave_group(&mut self, text: &str) -> Result<(), Refusal> {
        let Some(queue) = self.door.group_of(text) else { return Ok(()) };
        self.set_membership(&queue, false).await
    }

    async fn set_membership(&mut self, group: &str, is_member: bool) -> Result<(), Refusal> {
        let (queues, queue_of) =
            ((group, self.state.state_queue()), |it: &str| self.door.group_of(it));
        self.door.state.set_membership(&mut self.session, queue_of, queues, is_member).await
    }
}
