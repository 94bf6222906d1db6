//! Renames the queues in which releases before format 7 kept MQTT state.
//!
//! Those releases used names that clients could also choose: `mqtt/retained`, `mqtt/wills`, and
//! `mqtt/ID` with `mqtt/ID/state` (or `mqtt:ID:` for some IDs). They are ordinary names now, so the
//! migration must run only once. The internal queue of wills marks it as done. That queue is
//! created last, and also before any client creates a queue that could be mistaken for old MQTT
//! state.

use std::collections::{BTreeMap, BTreeSet};

use courant_engine::internal::{RETAINED, SESSION, STATE, WILLS};
use courant_engine::limits::VISIBILITY_MS_MAX;
use courant_engine::{Engine, Name, QueueId, Record, Refusal};
use courant_storage::{OpenBatch, Purpose, Urgency};

use crate::shard::Shard;

const OLD_RETAINED: &str = "mqtt/retained";
const OLD_WILLS: &str = "mqtt/wills";
const OLD_STATE_SUFFIX: &str = "/state";
/// The most renames in one append. It is even, so that a session's two queues stay together.
const RENAMES_MAX: usize = 1000;

impl Shard {
    /// Migrates old MQTT state, if there is any. Call it before the first session starts.
    pub(crate) fn migrate_mqtt_state(&self) -> Result<(), Refusal> {
        let renames = renames(&self.lock().engine);
        for part in renames.chunks(RENAMES_MAX) {
            self.append_and_wait(|engine, open| {
                for record in part {
                    self.put(open, engine.number(), record);
                }
            })?;
        }
        if !renames.is_empty() {
            self.append_and_wait(|engine, open| {
                self.put_internal_queue(engine, ("/", WILLS), open);
            })?;
            tracing::info!(queues = renames.len(), "moved MQTT state to internal queues");
        }
        Ok(())
    }

    fn append_and_wait(
        &self,
        mut fill: impl FnMut(&mut Engine, &mut OpenBatch),
    ) -> Result<(), Refusal> {
        let mut state = self.lock_intact()?;
        let ticket =
            self.append(Urgency::Now, Purpose::Upkeep, &mut |open| fill(&mut state.engine, open))?;
        drop(state);
        self.await_applied(ticket)
    }

    /// Keeps a queue that a client is about to create from being migrated at the next start.
    pub(crate) fn protect_from_migration(
        &self,
        engine: &mut Engine,
        name: &str,
        open: &mut OpenBatch,
    ) {
        let is_state = name.strip_suffix(OLD_STATE_SUFFIX).and_then(old_client_id).is_some();
        if is_state || name == OLD_RETAINED || name == OLD_WILLS {
            self.put_internal_queue(engine, ("/", WILLS), open);
        }
    }

    /// Writes the record that creates a shared internal queue, unless the queue exists.
    pub(crate) fn put_internal_queue(
        &self,
        engine: &mut Engine,
        (namespace, name): (&str, &str),
        open: &mut OpenBatch,
    ) {
        if let Some(record) = engine.declare_internal_in(namespace, name) {
            self.put(open, engine.number(), &record);
        }
    }
}

/// Returns the client ID in the old name of a session's queue.
fn old_client_id(queue: &str) -> Option<&str> {
    queue.strip_prefix("mqtt/").or_else(|| queue.strip_prefix("mqtt:")?.strip_suffix(':'))
}

/// Returns the renames: first the sessions in pairs, and the wills last.
fn renames(engine: &Engine) -> Vec<Record<'static>> {
    let candidates = engine.each_queue().filter(|(name, id, _)| {
        (name.as_str().starts_with("mqtt") || name.as_str() == WILLS)
            && engine.namespace_of(*id) == "/"
    });
    let mut old: BTreeMap<&str, QueueId> =
        candidates.map(|(name, id, _)| (name.as_str(), id)).collect();
    if old.contains_key(WILLS) {
        return Vec::new();
    }
    let shared = [(OLD_RETAINED, RETAINED), (OLD_WILLS, WILLS)]
        .map(|(from, to)| Some((old.remove(from)?, to.to_owned())));
    let has_session_settings = |id: &QueueId| {
        engine
            .queue_policies(*id)
            .is_some_and(|it| it.visibility_ms == VISIBILITY_MS_MAX && it.max_priority == 0)
    };
    let (mut found, mut client_ids) = (Vec::new(), BTreeSet::new());
    // In name order, `mqtt/a` claims `mqtt/a/state` before that can count as the ID `a/state`.
    while let Some((name, queue)) = old.pop_first() {
        if let Some(client_id) = old_client_id(name)
            && let Some(state) = old.remove(&*format!("{name}{OLD_STATE_SUFFIX}"))
            && [queue, state].iter().any(has_session_settings)
            && client_ids.insert(client_id)
        {
            found.extend([
                (queue, format!("{SESSION}{client_id}")),
                (state, format!("{STATE}{client_id}")),
            ]);
        }
    }
    found.extend(shared.into_iter().flatten());
    let record = |(id, name): (QueueId, String)| {
        Some(Record::QueueRenamed { id, name: Name::new(name.as_bytes()).ok()? })
    };
    found.into_iter().filter_map(record).collect()
}
