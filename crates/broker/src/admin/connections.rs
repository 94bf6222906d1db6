//! Who is there: sessions and subscriptions, a page at a time: see
//! `crates/engine/src/admin/connections.rs`.
//!
//! Subscriptions to queues come first, in the order of their slots, then live ones, in the order in
//! which they began. What only a door knows is asked for once the shard's lock is free.

use crate::delivery::client_info::Client;
use crate::delivery::live_router::{ListedLive, LiveId};
use crate::delivery::outbox::Outbox;
use crate::delivery::outlet::Tag;
use crate::session::Session;
use courant_engine::exchange::{Key, Target};
use courant_engine::{BindTo, ListedSession, ListedSubscription, Name, Refusal, SessionId};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Live subscriptions that one page looks at.
const LOOKED_AT_MAX: usize = 1000;

/// A session, and who it is.
#[derive(Debug, Clone)]
pub struct SessionReport {
    /// What it has.
    pub listed: ListedSession,
    /// Who is at the other end.
    pub client: Client,
    /// When it began, in milliseconds since 1970.
    pub since_ms: u64,
    /// Its live subscriptions.
    pub lives: u32,
    /// Bytes on their way to it.
    pub bytes: u64,
    /// Whether it reads too slowly to be sent more.
    pub is_stalled: bool,
    /// Live messages that were dropped because of that.
    pub dropped: u64,
    /// Messages that it published.
    pub published: u64,
    /// Messages that it settled.
    pub settled: u64,
}

impl SessionReport {
    /// Returns true if it reads too slowly, or did.
    pub fn is_slow(&self) -> bool {
        self.is_stalled || self.dropped > 0
    }
}

/// What a subscription listens to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Listening {
    /// A queue.
    Queue(ListedSubscription),
    /// An exchange, with a key or pattern, straight to the connection; and how many messages were
    /// dropped.
    Live(Name, Key, u64),
}

/// A subscription, and whose it is.
#[derive(Debug, Clone)]
pub struct SubscriptionReport {
    /// What its client calls it, if it does.
    pub name: Option<Box<[u8]>>,
    /// Its session.
    pub session: SessionId,
    /// What its client calls itself; may be empty.
    pub client_id: Box<str>,
    /// The door that its session came through.
    pub door: &'static str,
    /// What it listens to.
    pub listening: Listening,
    /// Whether its session reads too slowly to be sent more.
    pub is_stalled: bool,
}

impl SubscriptionReport {
    /// Returns true if its session reads too slowly, or something was dropped.
    pub fn is_slow(&self) -> bool {
        self.is_stalled || matches!(self.listening, Listening::Live(_, _, dropped) if dropped > 0)
    }
}

/// A place in the list of subscriptions: behind it the list goes on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SubscriptionPlace {
    /// A slot of those to queues.
    Queue(u32),
    /// The number of a live one.
    Live(u64),
    /// Before the first live one.
    Lives,
}

/// What was found under the lock.
type Found = (SessionId, Arc<Outbox>, Tag, Listening);

impl Session {
    /// Sessions behind a slot, at most `count` and never more than 1,000: this one, and for
    /// whoever may look at everything in its namespace the others there.
    pub fn sessions(
        &self,
        after: Option<u32>,
        count: usize,
    ) -> Result<(Vec<SessionReport>, Option<u32>), Refusal> {
        let state = self.shard.lock();
        let (found, more) = state.engine.list_sessions(self.id, after, count)?;
        let reports = found.into_iter().filter_map(|listed| {
            let outbox = state.outbox_of(listed.id)?;
            let (client, since_ms) = (outbox.client.clone(), outbox.since_ms);
            let channels = state.engine.channels_of(listed.id).filter_map(|id| state.outbox_of(id));
            let is_stalled = listed.is_stalled;
            let mut report = SessionReport {
                listed,
                client,
                since_ms,
                lives: 0,
                bytes: 0,
                is_stalled,
                dropped: 0,
                published: 0,
                settled: 0,
            };
            for outbox in channels.chain([outbox]) {
                let (published, settled) = outbox.done();
                report.is_stalled |= outbox.is_congested();
                report.lives += outbox.lives();
                report.bytes += outbox.pressure() as u64;
                report.dropped += outbox.dropped();
                report.published += published;
                report.settled += settled;
            }
            Some(report)
        });
        Ok((reports.collect(), more))
    }

    /// Subscriptions behind a place, at most `count` and never more than 1,000: its own, and those
    /// to what it may look at. With `of` those of one queue or exchange.
    pub fn subscriptions(
        &self,
        of: Option<BindTo<'_>>,
        after: Option<SubscriptionPlace>,
        count: usize,
    ) -> Result<(Vec<SubscriptionReport>, Option<SubscriptionPlace>), Refusal> {
        let (found, more) = match after {
            None => self.listed_on_queues(of, None, count)?,
            Some(SubscriptionPlace::Queue(slot)) => self.listed_on_queues(of, Some(slot), count)?,
            Some(SubscriptionPlace::Lives) => self.listed_lives(of, None, count)?,
            Some(SubscriptionPlace::Live(id)) => self.listed_lives(of, Some(LiveId(id)), count)?,
        };
        let report = |(session, outbox, tag, listening): Found| {
            let Client { id, names, door, .. } = &outbox.client;
            let (name, client_id, door) = (names.name_of(tag), id.clone(), *door);
            let is_stalled = outbox.is_congested();
            SubscriptionReport { name, session, client_id, door, listening, is_stalled }
        };
        Ok((found.into_iter().map(report).collect(), more))
    }

    fn listed_on_queues(
        &self,
        of: Option<BindTo<'_>>,
        after: Option<u32>,
        count: usize,
    ) -> Result<(Vec<Found>, Option<SubscriptionPlace>), Refusal> {
        let state = self.shard.lock();
        let (listed, more) = state.engine.list_subscriptions(self.id, of, after, count)?;
        let found = listed.into_iter().filter_map(|listed| {
            let outbox = state.outbox_of(listed.session)?;
            Some((
                state.engine.connection_of(listed.session),
                outbox,
                state.tag_of(listed.id),
                Listening::Queue(listed),
            ))
        });
        let next = if matches!(of, Some(BindTo::Queue(_))) {
            None
        } else {
            (!self.shard.router.after(None, 1).is_empty()).then_some(SubscriptionPlace::Lives)
        };
        Ok((found.collect(), more.map(SubscriptionPlace::Queue).or(next)))
    }

    fn listed_lives(
        &self,
        of: Option<BindTo<'_>>,
        after: Option<LiveId>,
        count: usize,
    ) -> Result<(Vec<Found>, Option<SubscriptionPlace>), Refusal> {
        let looked_at = self.shard.router.after(after, LOOKED_AT_MAX);
        let state = self.shard.lock();
        let of = of.map(|of| state.engine.target_of(self.id, of)).transpose()?;
        let mut found = Vec::new();
        let mut last = None;
        let is_cut = looked_at.len() == LOOKED_AT_MAX;
        for ListedLive { id, exchange, key, target } in looked_at {
            if found.len() >= count.max(1) {
                return Ok((found, last));
            }
            last = Some(SubscriptionPlace::Live(id.0));
            if of.is_none_or(|of| of == Target::Exchange(exchange))
                && let Some(owner) = target.outbox.session()
                && let Some(name) = state.engine.listed_live(self.id, owner, exchange)
            {
                let dropped = target.dropped.load(Ordering::Relaxed);
                let listening = Listening::Live(name.clone(), key, dropped);
                found.push((owner, Arc::clone(&target.outbox), target.tag, listening));
            }
        }
        Ok((found, last.filter(|_| is_cut)))
    }
}
