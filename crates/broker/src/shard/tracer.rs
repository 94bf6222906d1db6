//! Tracks open spans, under the shard's lock.
//!
//! Tracing never blocks. A span that exceeds the capacity is dropped and counted.

use crate::clock::wall_ns;
use crate::delivery::body::find;
use crate::delivery::client_info::Client;
use crate::delivery::outlet::Message;
use crate::limits::{NAME_BYTES_MAX, SPANS_MAX};
use crate::shard::Shard;
use crate::stats::Stats;
use crate::stats::span::{Span, Step, TraceContext};
use courant_engine::{Delivery, Engine, Handle, Lease, QueueId};
use courant_storage::{Batch, Ticket};
use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::Ordering;
use tokio::sync::mpsc::Sender;

pub(crate) struct Tracer {
    ended: Sender<Span>,
    /// Publishes that wait for their commit, by ticket and id.
    pub(crate) publishes: BTreeMap<(Ticket, u64), Span>,
    deliveries: HashMap<Lease, Span>,
    /// Ids are hashes of a count, with a random key.
    ids: (RandomState, u64),
}

impl Tracer {
    pub(crate) fn new(ended: Sender<Span>) -> Self {
        let ids = (RandomState::new(), 0);
        Self { ended, publishes: BTreeMap::new(), deliveries: HashMap::new(), ids }
    }

    /// Starts a span, unless the limit has been reached.
    pub(crate) fn begin(
        &mut self,
        (step, parent): (Step, TraceContext),
        client: &Client,
        stats: &Stats,
    ) -> Option<Span> {
        if self.publishes.len() + self.deliveries.len() >= SPANS_MAX || self.ended.capacity() == 0 {
            Stats::add(&stats.spans_dropped, 1);
            return None;
        }
        self.ids.1 += 1;
        Some(Span {
            parent,
            id: self.ids.0.hash_one(self.ids.1).max(1),
            step,
            start_ns: wall_ns(),
            end_ns: 0,
            destination: String::new(),
            namespace: String::new(),
            message: None,
            payload_bytes: 0,
            attempt: None,
            door: client.door,
            client_id: client.id[..client.id.floor_char_boundary(NAME_BYTES_MAX)].to_owned(),
            source: client.source,
            outcome: "",
            is_failure: false,
            reason: String::new(),
        })
    }

    pub(crate) fn end(&self, span: Span, stats: &Stats) {
        let end_ns = wall_ns().max(span.start_ns);
        if self.ended.try_send(Span { end_ns, ..span }).is_err() {
            Stats::add(&stats.spans_dropped, 1);
        }
    }

    /// Starts the spans of deliveries before the client can receive them. `queue` is needed only
    /// for deliveries without a lease.
    #[cold]
    pub(crate) fn delivered<'a>(
        &mut self,
        (shard, engine): (&Shard, &mut Engine),
        (client, queue): (&Client, Option<QueueId>),
        bodies: &Batch,
        deliveries: impl Iterator<Item = &'a Delivery>,
    ) {
        for delivery @ &Delivery { seq, lease, .. } in deliveries {
            let body = find(bodies, shard.number, seq).map(|at| bodies.body(at));
            let message = body.and_then(|body| Message::new(shard.number, delivery, body));
            let Some(message) = message.filter(Message::has_properties) else { continue };
            let parent = TraceContext::sampled(&message.properties(&mut Vec::new()));
            let span = parent.and_then(|it| self.begin((Step::Deliver, it), client, &shard.stats));
            let Some(mut span) = span else { continue };
            (span.message, span.attempt) = (Some(message.id), Some(message.attempt));
            span.payload_bytes = message.payload.len();
            let watched = engine.watch(Handle { seq, lease });
            if let Some(queue) = watched.or(queue)
                && let Some((name, _)) = engine.policies_of(queue)
            {
                (span.destination, span.namespace) = (name.to_string(), engine.namespace_of(queue));
            }
            if watched.is_some() {
                self.deliveries.insert(lease, span);
            } else {
                self.end(Span { outcome: "sent", ..span }, &shard.stats);
            }
        }
    }

    /// Ends the spans of what was committed or settled since the last call.
    #[cold]
    pub(crate) fn follow(&mut self, engine: &mut Engine, applied: Ticket, stats: &Stats) {
        while let Some(first) = self.publishes.first_entry().filter(|it| it.key().0 <= applied) {
            let span = first.remove();
            self.end(span, stats);
        }
        for closed in engine.take_closed() {
            if let Some(span) = self.deliveries.remove(&closed.lease) {
                let (outcome, is_failure) = (closed.outcome, closed.is_failure);
                self.end(Span { outcome, is_failure, reason: closed.text, ..span }, stats);
            }
        }
    }
}

impl Shard {
    /// Calls [`Tracer::delivered`] for a caller that does not hold the lock.
    pub(crate) fn trace_deliveries(
        &self,
        to: (&Client, Option<QueueId>),
        bodies: &Batch,
        deliveries: &[Delivery],
    ) {
        if self.is_tracing.load(Ordering::Relaxed) {
            let state = &mut *self.lock();
            if let Some(tracer) = &mut state.tracer {
                tracer.delivered((self, &mut state.engine), to, bodies, deliveries.iter());
            }
        }
    }
}
