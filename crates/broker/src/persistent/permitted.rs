//! Supports topic filters that are wider than the permissions of their user.

use crate::persistent::linked::ListTopicKeys;
use crate::session::local::ShardSession;
use std::collections::BTreeSet;
use std::sync::Arc;

use courant_engine::exchange::ALL_TOPICS;
use courant_engine::{Operation, Principal, Refusal};

use crate::session::Session;

impl Session {
    /// Runs [`Principal::narrow`], or returns `None` if all topics of `key` are permitted.
    pub fn permitted_keys(&self, key: &str) -> Option<BTreeSet<String>> {
        self.local().permitted_keys(key)
    }

    /// Lets the queues of [`Self::grant_queues`] be bound to any topics. In return, the caller must
    /// check each of their deliveries with [`Principal::may_receive`].
    ///
    /// `notify` receives the permissions at once and after each change. It must not call the
    /// broker. Only the first call of this method has an effect.
    pub fn check_topics_on_delivery(
        &mut self,
        notify: impl Fn(Arc<Principal>) + Send + Sync + 'static,
    ) {
        if self.local().outbox.on_permissions.get().is_none() {
            self.check_topics_at_leader();
        }
        let engine = &mut self.local().shard.lock().engine;
        let Some((user, ..)) = engine.principal_of(self.local().id) else { return };
        self.local().outbox.on_permissions.get_or_init(|| {
            notify(user);
            Box::new(notify)
        });
        engine.check_topics_on_delivery(self.local().id);
    }

    /// Like [`Self::topic_keys`], and also works on a node's home.
    #[doc(hidden)]
    pub async fn bound_topics(&mut self, queue: &str) -> Result<BTreeSet<String>, Refusal> {
        self.router.call(ListTopicKeys { queue }).await
    }

    /// Returns the keys with which a queue of this shard is bound to `amq.topic`.
    pub fn topic_keys(&self, queue: &str) -> BTreeSet<String> {
        self.local().topic_keys(queue)
    }
}

impl ShardSession {
    pub(crate) fn permitted_keys(&self, key: &str) -> Option<BTreeSet<String>> {
        let (user, _, namespace) = self.shard.lock().engine.principal_of(self.id)?;
        let has_all = user.may(Operation::Consume, &namespace, ALL_TOPICS)
            || user.may_hear(&namespace, key.as_bytes());
        (!has_all).then(|| user.narrow(namespace.as_str(), key))
    }

    /// Returns the keys with which a queue of this shard is bound to `amq.topic`.
    pub(crate) fn topic_keys(&self, queue: &str) -> BTreeSet<String> {
        let engine = &self.shard.lock().engine;
        let queue = engine.queue_of(self.id, Operation::Inspect, queue);
        let keys = queue.into_iter().flat_map(|queue| engine.topic_keys(queue));
        keys.map(|key| String::from_utf8_lossy(key).into_owned()).collect()
    }
}
