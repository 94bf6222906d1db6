//! The lifetime of shared subscriptions.
//!
//! A group's queue is durable. While no persistent session subscribes to it, it is deleted with its
//! last consumer. The persistent members are not stored here: they follow from the subscriptions in
//! the sessions' records, which are read once.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use courant_engine::internal::{STATE, is_internal};
use courant_engine::{Name, Operation, QueueId, QueuePolicies, Refusal, Topology};
use tokio::sync::Mutex;

use crate::persistent::session::{LENGTH_MAX, filters_in, queue_settings, short_hash};
use crate::platform::tasks;
use crate::session::Session;
use crate::session::embedded::EmbeddedSession;
use courant_engine::internal::role::subscriber_queue;

/// How long a group without persistent members waits for a consumer, for example after a restart.
const UNUSED_S: u32 = 10;
/// The interval at which expired sessions are removed from their groups.
const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// The most bytes of a group's name that the hashed name of its queue shows.
const SHOWN_BYTES_MAX: usize = 100;

/// Returns the name of a group's queue, which is `PATTERN/GROUP` if that is a valid name.
///
/// `filter` must be given if several filters have the same pattern. It then selects the group.
pub fn group_queue(pattern: &str, group: &str, filter: Option<&str>) -> String {
    let name = subscriber_queue(pattern, group);
    let is_valid = Name::check(name.as_bytes()).is_ok() && !name.starts_with('$');
    if is_internal(&name) || is_valid && filter.is_none() {
        return name;
    }
    let hash = short_hash(&format!("{name}\0{}", filter.unwrap_or_default()));
    format!("share-{hash:032x}/{}", &group[..group.floor_char_boundary(SHOWN_BYTES_MAX)])
}

/// Returns the settings of a new group.
pub fn group_settings() -> QueuePolicies {
    let mut settings = queue_settings(UNUSED_S, LENGTH_MAX);
    settings.options.auto_delete = true;
    settings
}

/// Returns the queue of a filter's group, or `None` if the filter is not shared.
pub(super) type QueueOf<'a> = &'a (dyn Fn(&str) -> Option<String> + Sync);

/// The persistent members of all groups.
#[derive(Debug)]
pub struct Groups(Mutex<Index>);

#[derive(Debug)]
struct Index {
    writer: EmbeddedSession,
    /// The state queues of the members, by the name of the group's queue.
    members: HashMap<String, HashSet<QueueId>>,
}

impl Groups {
    pub(super) async fn load(
        mut writer: EmbeddedSession,
        queue_of: QueueOf<'_>,
    ) -> Result<Arc<Self>, Refusal> {
        let (session, mut members) = (writer.session(), HashMap::<_, HashSet<_>>::new());
        let queues = {
            let engine = &session.local().shard.lock().engine;
            let mut queues = engine.queues_in(&session.local().reporter.party.namespace);
            let has_groups = queues.iter().any(|(_, id, _)| engine.is_durable_group(*id));
            queues.retain(|(name, ..)| has_groups && name.as_str().starts_with(STATE));
            queues
        };
        for (name, id, _) in queues {
            session.grant_queues(&[name.as_str()]);
            let records = session.read_records(name.as_str()).await?;
            for group in records.iter().flat_map(filters_in).filter_map(|it| queue_of(&it)) {
                members.entry(group).or_default().insert(id);
            }
        }
        for group in members.keys() {
            set_lifetime(session, group, true).await?;
        }
        let groups = Arc::new(Self(Mutex::new(Index { writer, members })));
        let weak = Arc::downgrade(&groups);
        tasks::spawn(async move {
            loop {
                tokio::time::sleep(SWEEP_EVERY).await;
                let Some(groups) = weak.upgrade() else { return };
                let mut index = groups.0.lock().await;
                for group in index.members.keys().cloned().collect::<Vec<_>>() {
                    // A group that fails stays in the index, so the next sweep tries again.
                    let _ = index.prune(&group).await;
                }
            }
        });
        Ok(groups)
    }

    /// Makes a group last as long as the session with this state queue. The caller must be
    /// consuming from the group, so that it cannot be deleted meanwhile.
    pub async fn join(&self, group: &str, state_queue: &str) -> Result<(), Refusal> {
        let mut index = self.0.lock().await;
        let member = index.member(state_queue)?;
        set_lifetime(index.writer.session(), group, true).await?;
        index.members.entry(group.to_owned()).or_default().insert(member);
        Ok(())
    }

    /// Removes a session that has unsubscribed or ended. The group is deleted if it has no other
    /// member and no consumer.
    pub async fn leave(&self, group: &str, state_queue: &str) -> Result<(), Refusal> {
        let mut index = self.0.lock().await;
        let member = index.member(state_queue).ok();
        index.members.entry(group.to_owned()).or_default().retain(|it| Some(*it) != member);
        index.prune(group).await
    }
}

impl Index {
    fn member(&mut self, state_queue: &str) -> Result<QueueId, Refusal> {
        let session = self.writer.session();
        session.grant_queues(&[state_queue]);
        session.local().shard.lock().engine.queue_of(
            session.local().id,
            Operation::Inspect,
            state_queue,
        )
    }

    /// Removes the members whose sessions have ended, and releases the group if none is left.
    async fn prune(&mut self, group: &str) -> Result<(), Refusal> {
        let session = self.writer.session();
        let Some(members) = self.members.get_mut(group) else { return Ok(()) };
        {
            let engine = &session.local().shard.lock().engine;
            members.retain(|id| engine.queue_policies(*id).is_some());
        }
        if members.is_empty() {
            set_lifetime(session, group, false).await?;
            self.members.remove(group);
        }
        Ok(())
    }
}

/// Keeps a group's queue, or lets it end with its last consumer. This never changes a subscriber
/// that another protocol has declared.
async fn set_lifetime(session: &mut Session, name: &str, is_kept: bool) -> Result<(), Refusal> {
    let is_group = {
        let engine = &session.local().shard.lock().engine;
        engine
            .queue_of(session.local().id, Operation::Inspect, name)
            .is_ok_and(|id| engine.is_durable_group(id))
    };
    let settings = session.queue_policies(name, Operation::Inspect).ok();
    let Some(mut settings) = settings.filter(|_| is_group) else { return Ok(()) };
    let wanted = if is_kept { (false, None) } else { (true, group_settings().expires_ms) };
    if (settings.auto_delete, settings.expires_ms) != wanted {
        (settings.options.auto_delete, settings.options.expires_ms) = wanted;
        session.change(Topology::ChangeQueue(name, &settings)).await?;
    }
    if is_kept {
        return Ok(());
    }
    match session.change(Topology::DeleteQueue { name, if_empty: false, if_unused: true }).await {
        Err(Refusal::QueueInUse | Refusal::NoSuchQueue) => Ok(()),
        deleted => deleted,
    }
}
