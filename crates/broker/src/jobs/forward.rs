//! Forwards a message that is leaving one queue to other queues.

use crate::log::codec::Form;
use crate::message::admission::{conditions_of, size_of_message};
use crate::message::envelope::{self, FirstId};
use crate::shard::Shard;
use crate::shard::state::State;
use courant_engine::{
    Engine, Header, Leaving, NoRoom, Origin, PartialRoute, Plan, Properties, Publish, Record,
    Refusal, Route, RouteBy, UsedKey,
};
use courant_storage::{OpenBatch, Purpose, Urgency};
use std::sync::Arc;

/// A message as it comes into its new queues.
pub(crate) struct Moved<'a> {
    pub(crate) to: Publish<'a>,
    /// The exchange and the key that its consumers see.
    pub(crate) name: (&'a [u8], &'a [u8]),
    /// The original publisher.
    pub(crate) publisher: &'a [u8],
    pub(crate) first: Option<FirstId>,
    /// The details of the failure that has made it a dead letter.
    pub(crate) details: &'a str,
    pub(crate) is_transient: bool,
    pub(crate) properties: &'a Properties<'a>,
    pub(crate) payload: &'a [u8],
}

/// How a moved message is routed.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Forwarding<'a> {
    /// The queues that it must not enter.
    pub(crate) barred: &'a [&'a str],
    pub(crate) more_keys: &'a [&'a [u8]],
    /// The headers that exchanges see, if they are not those of the message.
    pub(crate) headers: Option<&'a [Header<'a>]>,
    /// Whether full queues are left out, provided that another queue remains.
    pub(crate) skips_full: bool,
    /// Whether a queue of another shard takes the message.
    pub(crate) is_routed: bool,
    pub(crate) plan: Option<&'a Arc<Plan>>,
}

impl Moved<'_> {
    /// Passes the data that decides the route of this message to `resolve`.
    pub(crate) fn route<T>(
        &self,
        how: Forwarding<'_>,
        resolve: impl FnOnce(RouteBy<'_>) -> T,
    ) -> T {
        let headers = how.headers.unwrap_or(self.properties.headers);
        let seen = Properties { headers, ..*self.properties };
        let (more_keys, plan) = (how.more_keys, how.plan.map(Arc::as_ref));
        resolve(RouteBy { more_keys, properties: Some(&seen), is_forwarded: true, plan })
    }

    /// Encodes everything but the payload.
    pub(crate) fn envelope(&self) -> Vec<u8> {
        let mut out = Vec::new();
        let past = (self.first, self.details);
        envelope::encode_with_id(&mut out, self.name, self.publisher, past, self.properties);
        out
    }

    /// Returns the envelope, the total size, and the size of the payload.
    fn encode(&self) -> Result<(Vec<u8>, (u32, u32)), Refusal> {
        let envelope = self.envelope();
        let size = size_of_message(envelope.len(), self.payload.len())?;
        Ok((envelope, (size, u32::try_from(self.payload.len()).unwrap_or(size))))
    }
}

/// What keeps a moved message from arriving twice.
#[derive(Clone, Copy)]
pub(crate) enum Once {
    /// The record also removes it from its old queue, if that is durable.
    Origin(Option<Origin>),
    /// The hash of a deduplication key, for a message from another shard.
    Key(u128),
}

impl Shard {
    /// Puts a leaving message into the queues of its destination. This fails if there are none, or
    /// if they lack capacity.
    pub(crate) fn forward(
        &self,
        leaving: &Leaving,
        moved: &Moved<'_>,
        how: Forwarding<'_>,
    ) -> Result<(), Refusal> {
        let Leaving { queue, seq, cause, .. } = *leaving;
        let origin = queue.is_durable().then_some(Origin { queue, seq, cause });
        self.update(|state| {
            let route =
                moved.route(how, |by| state.engine.route_from(queue, moved.to, by, how.barred))?;
            let is_logged = self.put_moved(state, (route, Once::Origin(origin)), moved, how)?;
            if !is_logged || origin.is_none() {
                state.engine.end_leaving(leaving, &mut state.effects);
            } else {
                state.effects.note_departure(queue, seq, cause, true);
            }
            Ok(())
        })?
    }

    /// Returns `None` if a leaving message goes to no queue of this shard, and otherwise whether
    /// one of those queues has capacity for it.
    pub(crate) fn local_capacity(
        &self,
        leaving: &Leaving,
        moved: &Moved<'_>,
        how: Forwarding<'_>,
    ) -> Option<bool> {
        let state = self.lock();
        let engine = &state.engine;
        let route =
            moved.route(how, |by| engine.route_from(leaving.queue, moved.to, by, how.barred));
        let route = route.ok().filter(|route| route.reach() > 0)?;
        let fits = |(_, bytes)| engine.without_full(&route, bytes).route.reach() > 0;
        Some(!route.is_limited || moved.encode().is_ok_and(fits))
    }

    /// Adds a moved message to the queues of a route. Returns true if it was written to the WAL.
    pub(crate) fn put_moved(
        &self,
        state: &mut State,
        (route, once): (Route, Once),
        moved: &Moved<'_>,
        how: Forwarding<'_>,
    ) -> Result<bool, Refusal> {
        if route.reach() == 0 {
            return Err(Refusal::NoSuchTopic);
        }
        if self.is_disk_short() && !route.durable.is_empty() {
            return Err(Refusal::DiskFull);
        }
        let (envelope, bytes) = moved.encode()?;
        let (size, now_ms) = (bytes.0, self.clock.now_ms());
        let partial = with_capacity((self, state), route, bytes, how)?;
        let route = &partial.route;
        let mut conditions = conditions_of(now_ms, moved.properties)?;
        conditions.head_bytes = if route.counts_bodies { size - bytes.1 } else { 0 };
        let (origin, key) = match once {
            Once::Origin(origin) => (origin, None),
            Once::Key(hash) => (None, hidden_key(&state.engine, route, hash, now_ms)),
        };
        let flags = envelope::flags(moved.is_transient, false);
        let write = |out: &mut Vec<u8>| envelope::put_body(out, &envelope, flags, moved.payload);
        let (mut admitted, is_logged) = (Err(Refusal::Closing), !route.durable.is_empty());
        if is_logged {
            let purpose = Purpose::Messages { bytes: envelope.len() + moved.payload.len() };
            self.append(Urgency::Soon, purpose, &mut |open| {
                admitted = state.engine.admit(size);
                let Ok(seq) = admitted else { return };
                self.put_message(open, seq, (route, &conditions, origin), write);
                state.engine.note_in_flight(size - conditions.head_bytes, &route.durable);
                if let Some(key) = key {
                    let record = Record::KeyUsed { key: UsedKey { seq, ..key }, time_ms: now_ms };
                    self.put(open, state.engine.number(), &record);
                }
            })?;
        } else {
            admitted = state.engine.admit(size);
        }
        let seq = admitted?;
        for old in moved.first.map(|it| it.id.seq).into_iter().chain(origin.map(|it| it.seq)) {
            state.history.note_new_seq(old, seq, now_ms);
        }
        if let Some(key) = key {
            state.engine.note_key(UsedKey { seq, ..key }, now_ms, is_logged);
        }
        state.report_full(self, &partial);
        state.engine.expect_rejected(seq, &partial.dead_lettering);
        if let Some(first) = route.transient.first() {
            let mut open = OpenBatch::new();
            open.push_with(self.meta(Form::PLAIN, seq), |_| {}, write);
            let account = state.accounts.of(&state.engine.namespace_of(*first));
            conditions.first_seq = envelope::first_seq(&envelope);
            let copies = state.engine.place(seq, size, conditions, &route.transient);
            state.transient.keep(self.number, open, (copies.into(), &account));
        }
        Ok(is_logged)
    }
}

/// Returns the entry for the deduplication key of a message from another shard, without a sequence
/// number. Returns `None` if the queues on its route do not deduplicate.
pub(crate) fn hidden_key(
    engine: &Engine,
    route: &Route,
    hash: u128,
    now_ms: u64,
) -> Option<UsedKey> {
    let window_ms = engine.dedup_window_ms(route);
    let (hash, until_ms) = (engine.charge_key(hash, route), now_ms.saturating_add(window_ms));
    (window_ms > 0).then_some(UsedKey { hash, seq: 0, until_ms })
}

/// Returns the route of a moved message, without the full queues that it may skip.
fn with_capacity(
    (shard, state): (&Shard, &mut State),
    route: Route,
    bytes: (u32, u32),
    how: Forwarding<'_>,
) -> Result<PartialRoute, Refusal> {
    let refusal = match state.engine.find_room(&route, bytes, false) {
        Ok(()) => return Ok(PartialRoute { route, full: Vec::new(), dead_lettering: Vec::new() }),
        Err(NoRoom::Refused(refusal)) => refusal,
        Err(NoRoom::Held) => Refusal::QueueFull,
    };
    let partial = state.engine.without_full(&route, bytes);
    let is_empty = partial.route.reach() == 0;
    if !how.skips_full || is_empty && !how.is_routed {
        return Err(refusal);
    }
    if is_empty {
        state.report_full(shard, &partial);
        return Err(Refusal::NoSuchTopic);
    }
    Ok(partial)
}
