//! The subscriptions of a connection: the client's IDs, the broker's tags, and the encoded prefix
//! that all deliveries of a subscription share.

use courant::{ALL_TOPICS, Message, SubscriptionNames, Tag, has_wildcard};
use courant_wire::text::DestinationKind;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;

/// One subscription as its messages are written.
#[derive(Debug)]
pub(crate) struct Subscription {
    kind: DestinationKind,
    /// Prefix, name and `sub_id`. They stand together: who delivers to thousands of subscriptions
    /// waits for the memory of each.
    text: Box<[u8]>,
    /// Where the name begins, and where it ends.
    name: (usize, usize),
    /// Whether it is to all topics that match its name.
    is_pattern: bool,
    /// The arguments of an AMQP consumer, as a JSON object.
    pub(crate) arguments: Option<Arc<str>>,
}

impl Subscription {
    /// Describes a subscription to what has that kind and name.
    pub(crate) fn new((kind, name): (DestinationKind, &str), sub_id: &[u8], prefix: &[u8]) -> Self {
        let start = prefix.len();
        let text = [prefix, name.as_bytes(), sub_id].concat().into();
        let is_pattern = kind == DestinationKind::Topic && has_wildcard(name.as_bytes());
        Self { kind, text, name: (start, start + name.len()), is_pattern, arguments: None }
    }

    /// What its messages begin with. In text `MSG destination sub_id:S msg_id:`, or for a live one
    /// `MSG destination [sub_id:S]`.
    pub(crate) fn prefix(&self) -> &[u8] {
        &self.text[..self.name.0]
    }

    fn name(&self) -> &[u8] {
        &self.text[self.name.0..self.name.1]
    }

    pub(crate) fn sub_id(&self) -> &[u8] {
        &self.text[self.name.1..]
    }

    /// The exchange and the key that a message is told with. Where messages of many topics come,
    /// the key says of which, whichever way it was published.
    pub(crate) fn place<'m>(&self, exchange: &'m [u8], key: &'m [u8]) -> (&'m [u8], &'m [u8]) {
        if !self.is_pattern || self.is_plain(exchange, key) {
            (exchange, key)
        } else if key.is_empty() {
            (b"", exchange)
        } else if exchange == ALL_TOPICS.as_bytes() {
            (b"", key)
        } else {
            (exchange, key)
        }
    }

    /// A message of many topics as it is told; `None` for any other subscription.
    pub(crate) fn told<'m>(&self, message: &Message<'m>) -> Option<Message<'m>> {
        self.is_pattern.then(|| {
            let mut told = *message;
            (told.exchange, told.key) = self.place(message.exchange, message.key);
            told
        })
    }

    /// Returns true if a message came just as the destination says, so that neither exchange nor
    /// key need be told.
    pub(crate) fn is_plain(&self, exchange: &[u8], key: &[u8]) -> bool {
        match self.kind {
            DestinationKind::Queue => exchange.is_empty() && key == self.name(),
            _ => key.is_empty() && exchange == self.name(),
        }
    }
}

/// Subscriptions that are remembered for a while after their end.
const LEFT_MAX: usize = 64;

#[derive(Debug, Default)]
struct Lists {
    /// In the order of tags, in which messages for many subscriptions often come.
    by_tag: BTreeMap<Tag, Arc<Subscription>>,
    by_id: HashMap<Box<[u8]>, Tag>,
    /// Ended by the client, the last of them: deliveries may still be on their way.
    left: VecDeque<(Tag, Arc<Subscription>)>,
    /// Ended by the broker; the session is to forget them.
    ended: Vec<Tag>,
}

/// All subscriptions of a connection; shared by its reader and its outlet.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    lists: Mutex<Lists>,
}

impl Subscriptions {
    pub(crate) fn add(&self, tag: Tag, subscription: Arc<Subscription>) {
        let mut lists = self.lists.lock();
        lists.by_id.insert(subscription.sub_id().into(), tag);
        lists.by_tag.insert(tag, subscription);
    }

    pub(crate) fn tag(&self, sub_id: &[u8]) -> Option<Tag> {
        self.lists.lock().by_id.get(sub_id).copied()
    }

    pub(crate) fn get(&self, tag: Tag) -> Option<Arc<Subscription>> {
        let lists = self.lists.lock();
        let left = || lists.left.iter().find(|(left, _)| *left == tag).map(|(_, gone)| gone);
        lists.by_tag.get(&tag).or_else(left).map(Arc::clone)
    }

    /// Removes a subscription that the client ended. What is on its way still finds it.
    pub(crate) fn leave(&self, tag: Tag) {
        if let Some(gone) = self.remove(tag) {
            let mut lists = self.lists.lock();
            lists.left.truncate(LEFT_MAX - 1);
            lists.left.push_front((tag, gone));
        }
    }

    pub(crate) fn remove(&self, tag: Tag) -> Option<Arc<Subscription>> {
        let mut lists = self.lists.lock();
        let gone = lists.by_tag.remove(&tag)?;
        lists.by_id.remove(gone.sub_id());
        Some(gone)
    }

    /// Removes a subscription that the broker ended.
    pub(crate) fn end(&self, tag: Tag) -> Option<Arc<Subscription>> {
        let gone = self.remove(tag);
        self.lists.lock().ended.push(tag);
        gone
    }

    /// Takes the tags that the broker ended.
    pub(crate) fn take_ended(&self) -> Vec<Tag> {
        std::mem::take(&mut self.lists.lock().ended)
    }
}

impl SubscriptionNames for Subscriptions {
    fn name_of(&self, tag: Tag) -> Option<Box<[u8]>> {
        self.get(tag).map(|subscription| subscription.sub_id().into())
    }

    fn arguments_of(&self, tag: Tag) -> Option<Arc<str>> {
        self.get(tag)?.arguments.clone()
    }
}
