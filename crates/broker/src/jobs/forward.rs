//! Forwards a message that is leaving one queue to other queues.

use crate::log::codec::Form;
use crate::message::admission::{conditions_of, size_of_message};
use crate::message::envelope;
use crate::shard::Shard;
use crate::shard::state::State;
use courant_engine::{
    Header, Leaving, NoRoom, Origin, Properties, Publish, QueueId, Refusal, Route, RouteBy,
};
use courant_storage::{OpenBatch, Purpose, Urgency};

/// A message as it comes into its new queues.
pub(crate) struct Moved<'a> {
    pub(crate) to: Publish<'a>,
    /// The exchange and the key that its consumers see.
    pub(crate) name: (&'a [u8], &'a [u8]),
    /// The original publisher.
    pub(crate) publisher: &'a [u8],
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
        self.update(|state| self.forward_in(state, leaving, moved, how))?
    }

    fn forward_in(
        &self,
        state: &mut State,
        leaving: &Leaving,
        Moved { to, name, publisher, is_transient, properties, payload }: &Moved<'_>,
        how: Forwarding<'_>,
    ) -> Result<(), Refusal> {
        let seen =
            Properties { headers: how.headers.unwrap_or(properties.headers), ..**properties };
        let by = RouteBy { more_keys: how.more_keys, properties: Some(&seen), is_forwarded: true };
        let route = state.engine.route_from(leaving.queue, *to, by, how.barred)?;
        if route.reach() == 0 {
            return Err(Refusal::NoSuchTopic);
        }
        if self.alarms.is_disk_short() && !route.durable.is_empty() {
            return Err(Refusal::DiskFull);
        }
        let mut envelope = Vec::new();
        envelope::encode(&mut envelope, *name, publisher, properties);
        let size = size_of_message(envelope.len(), payload.len())?;
        let bytes = (size, u32::try_from(payload.len()).unwrap_or(size));
        let (route, rejecting) = with_capacity((self, state), route, bytes, how.skips_full)?;
        let mut conditions = conditions_of(self.clock.now_ms(), properties)?;
        conditions.head_bytes = if route.counts_bodies { size - bytes.1 } else { 0 };
        let Leaving { queue, seq, cause, .. } = *leaving;
        let origin = queue.is_durable().then_some(Origin { queue, seq, cause });
        let write = |out: &mut Vec<u8>| {
            envelope::put_envelope(out, &envelope, *is_transient);
            out.extend_from_slice(payload);
        };
        let mut admitted = Err(Refusal::Closing);
        if route.durable.is_empty() {
            admitted = state.engine.admit(size);
        } else {
            let purpose = Purpose::Messages { bytes: envelope.len() + payload.len() };
            self.append(Urgency::Soon, purpose, &mut |open| {
                admitted = state.engine.admit(size);
                let Ok(seq) = admitted else { return };
                self.put_message(open, seq, (&route, &conditions, origin), write);
                state.engine.note_in_flight(size - conditions.head_bytes, &route.durable);
            })?;
        }
        let seq = admitted?;
        state.engine.expect_rejected(seq, &rejecting);
        if !route.transient.is_empty() {
            let mut open = OpenBatch::new();
            open.push_with(self.meta(Form::PLAIN, seq), |_| {}, write);
            let copies = state.engine.place(seq, size, conditions, &route.transient);
            let account = state.accounts.of(&state.engine.namespace_of(queue));
            state.transient.keep(self.number, open.seal(), (copies.into(), &account));
        }
        if route.durable.is_empty() || origin.is_none() {
            state.engine.end_leaving(leaving, &mut state.effects);
        }
        Ok(())
    }
}

/// Returns the route of a moved message, without the full queues that it may skip, and the queues
/// on that route that will dead-letter it because they are full.
fn with_capacity(
    (shard, state): (&Shard, &mut State),
    route: Route,
    bytes: (u32, u32),
    skips_full: bool,
) -> Result<(Route, Vec<QueueId>), Refusal> {
    let refusal = match state.engine.find_room(&route, bytes, false) {
        Ok(()) => return Ok((route, Vec::new())),
        Err(NoRoom::Refused(refusal)) => refusal,
        Err(NoRoom::Held) => Refusal::QueueFull,
    };
    let partial = state.engine.without_full(&route, bytes);
    if !skips_full || partial.route.reach() == 0 {
        return Err(refusal);
    }
    state.report_full(shard, &partial);
    Ok((partial.route, partial.dead_lettering))
}
