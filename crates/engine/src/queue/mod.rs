//! A queue: a list of messages, and the logic that assigns them to consumers.
//!
//! ```text
//!   stored      the list, and the past of what came back     follows from records alone
//!   ready       which message is next                        this process
//!   keys        which messages wait for an ordering key      this process
//!   consumers   whose turn it is                             this process
//!   outcomes    what left or came back without a record yet  this process
//! ```
//!
//! Whatever a message waits for is its state in its [chunk], so it takes no memory of its own.
//!
//! An acknowledged message stays in the list, marked as held, until its record is applied. The
//! messages of a durable queue are in the WAL, and those of a transient queue exist only in memory.
//!
//! All changes to a queue go through `Queues::edit`, which tells the shard what work the queue
//! needs next.

pub(crate) mod chunk;
pub mod chunks;
pub(crate) mod consumers;
mod dead_letters;
pub(crate) mod delays;
mod disuse;
mod expiry;
pub(crate) mod failures;
pub(crate) mod fair;
pub(crate) mod fork;
mod keys;
pub mod leases;
pub mod left;
mod limits;
mod lines;
mod outcomes;
pub mod page;
pub(crate) mod priorities;
pub(crate) mod ready;
pub(crate) mod retention;
pub(crate) mod stored;
mod suspects;
mod take;
mod timers;
pub(crate) mod totals;
pub(crate) mod usage;

use crate::collections::slab::Key;
use crate::conditions::{Conditions, NEVER};
use crate::delivery::{Attempts, Cause, ReturnCause};
use crate::effect::Effects;
use crate::id::SubscriptionId;
use crate::internal::role::QueueRole;
use crate::limits::STEP_MESSAGES_MAX;
use crate::name::{ExchangeId, Name, NamespaceId, QueueId};
pub use crate::setting::options::{Overflow, QueueOptions};
pub use crate::setting::policies::{AmqpOverflow, Backoff, DeadLetters, QueuePolicies, QueueType};
pub use crate::setting::policy::{BadValue, POLICIES, Policy, PolicyForm, PolicyValue};
pub use crate::setting::{options, policies, policy};
use chunk::Chunk;
use chunk::columns::Rare;
use chunk::history::Past;
use chunks::{Entry, Next, Place, Position};
pub(crate) use consumers::Consumers;
use dead_letters::DeadLetterList;
use disuse::Disuse;
use fair::Fair;
use keys::Keys;
pub use left::Left;
use page::{Cold, LoadError};
use ready::Ready;
use retention::Retention;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use stored::Stored;
use suspects::CrashSuspects;
use timers::{Event, Timers};
use totals::Totals;
use usage::IndexUsage;

/// The message and subscription counts of a queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct QueueCounts {
    /// The number of messages that are waiting for a consumer.
    pub ready: u64,
    /// The number of messages that were published with a delay or are waiting for a retry.
    pub delayed: u64,
    /// The number of unacked messages.
    pub leased: u64,
    /// The total size of the properties and bodies in the queue, in bytes. It includes unacked
    /// messages and those whose acknowledgment is not committed yet.
    pub bytes: u64,
    /// The number of acknowledged messages that are retained.
    pub retained: u64,
    /// The total size of the retained messages, in bytes.
    pub retained_bytes: u64,
    /// The number of subscriptions.
    pub subscriptions: u32,
    /// The numbers of messages that were removed without an ack, by cause.
    pub left: Left,
}

/// A message as it is handed over.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Taken {
    pub(crate) seq: u64,
    pub(crate) position: Position,
    pub(crate) size: u32,
    pub(crate) attempts: Attempts,
}

impl Taken {
    fn entry(&self) -> Entry {
        let Self { seq, position, size, .. } = *self;
        Entry { position, seq, size }
    }
}

/// What a queue may need of its shard, which has a list for each.
#[derive(Debug, Clone, Copy)]
#[repr(u8)]
pub(crate) enum Need {
    /// It may have something to hand over.
    Turn = 1,
    /// Something left or came back, and no record says so.
    Record = 2,
    /// It has to be looked at at another time than before.
    Timer = 4,
    /// It has to be swept after the dispatch round: see `limits.rs`.
    Room = 8,
    /// Its memory has to be measured again.
    Memory = 16,
    /// It has dead letters.
    Mover = 32,
}

/// A message on its way out of a queue into another one. Until that is committed nobody gets it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leaving {
    /// The queue that it is in.
    pub queue: QueueId,
    /// Its number there.
    pub seq: u64,
    /// Bytes of its properties and body.
    pub size: u32,
    /// Why it leaves.
    pub cause: Cause,
    /// How often it was handed over, and how often that failed.
    pub attempts: Attempts,
    /// What its last consumer said of it.
    pub text: Option<Box<str>>,
    /// The last record with what a consumer said of it before; 0 if there is none.
    pub note: u64,
    /// Whether the queue's dead-letter destination has not accepted it.
    pub is_unroutable: bool,
}

/// The past of a message that has come back, until the records about that are applied.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Unrecorded {
    past: Past,
    /// The number of those records. It stays 0 in a transient queue.
    records: u32,
}

/// One queue.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct Queue {
    pub(crate) id: QueueId,
    /// What it needs and the shard does not know yet.
    pub(crate) needs: u8,
    /// In which lists of the shard it stands.
    pub(crate) filed: u8,
    /// Whether its policies limit what comes in.
    pub(crate) is_limited: bool,
    /// Whether the dead letters that wait in it have reached the limit of an operator policy.
    pub(crate) is_full_of_dead_letters: bool,
    /// Whether it keeps what was handled.
    is_retaining: bool,
    /// Messages that were admitted and are not applied yet.
    in_flight: u64,
    /// Their bytes.
    in_flight_bytes: u64,
    pub(crate) leased: u64,
    pub(crate) leased_bytes: u64,
    /// New messages that leave at the end of the dispatch round, for this cause, unless they have
    /// been delivered by then.
    arrivals: BTreeMap<u64, Cause>,
    /// Messages that were settled and whose record is not applied yet.
    settling_count: u64,
    /// Their bytes.
    settling_bytes: u64,
    /// The number of the chunk that a cursor has entered last.
    chunk: u64,
    pub(crate) stored: Stored,
    pub(crate) ready: Ready,
    pub(crate) consumers: Consumers,
    /// Whether some message ever had a deadline, a delay, an ordering key or a priority.
    has_rare: bool,
    pub(crate) unrecorded: BTreeMap<u64, Unrecorded>,
    /// Messages that were settled and whose record is not in the log yet.
    settled: Vec<(Position, u64, Cause)>,
    /// The same of those that came back, with what their consumers said.
    came_back: Vec<(ReturnCause, Option<Box<str>>, u64)>,
    /// The size of the reasons in `came_back`.
    unwritten_reason_bytes: usize,
    pub(crate) dead: DeadLetterList,
    /// Before that nothing is free.
    pub(crate) oldest: Position,
    delays: Timers,
    deadlines: Timers,
    /// Whether messages leave at their deadlines, and not only when they would be delivered.
    expires_on_time: bool,
    pub(crate) keys: Keys,
    /// The memory of its index at the last measurement.
    pub(crate) usage: IndexUsage,
    /// Its own time is up then.
    disuse: Disuse,
    /// When messages are forgotten that were handled and are kept.
    pub(crate) retention: Retention,
    /// Whose turn it is, where ordering keys take turns.
    pub(crate) fair: Option<Box<Fair>>,
    /// The messages that may crash their consumers; created at the first crash.
    pub(crate) suspects: Option<Box<CrashSuspects>>,
    /// Under which it stands in the timers of the shard; [`NEVER`] if it does not.
    pub(crate) timer: u64,
    /// The settings that are in effect.
    pub(crate) policies: QueuePolicies,
    /// The queue's own settings, if a policy changes them.
    own: Option<Box<QueuePolicies>>,
    pub(crate) totals: Totals,
    /// When a consumer last polled it without a lasting subscription; 0 if none has.
    pub(crate) polled_ms: u64,
    /// What left it otherwise than by being handled; made when the first does.
    left: Option<Box<Left>>,
    /// Created at the first failure.
    failures: Option<Box<failures::Failures>>,
    /// When a consumer last extended a lease; 0 if none has.
    pub(crate) extended_ms: u64,
    /// Until when the jobs that workers held at the last shutdown are kept for them.
    pub(crate) reserved_until_ms: u64,
    /// Whether a delivery has requested a page since the last one arrived.
    awaits_page: bool,
    pub(crate) name: Name,
    pub(crate) namespace: NamespaceId,
    /// The session that alone may use it and with which it goes.
    pub(crate) owner: Option<Key>,
    /// The exchange whose messages its session gets through it.
    pub(crate) source: Option<ExchangeId>,
    /// The length of `TOPIC`, once this process has seen it act as the subscriber `TOPIC/NAME`.
    pub(crate) topic_bytes: Option<u8>,
    /// The length of `TOPIC`, if the latest deletion of that topic removed the queue's binding.
    pub(crate) lost_topic_bytes: Option<u8>,
}

impl Queue {
    pub(crate) fn new(
        id: QueueId,
        namespace: NamespaceId,
        name: Name,
        policies: QueuePolicies,
    ) -> Self {
        Self {
            id,
            namespace,
            delays: Timers::new(Event::Delay),
            deadlines: Timers::new(Event::Expiry),
            // An MQTT session keeps its copy of a QoS 2 message until PUBREL, even if the message
            // expires. Without the copy, it would accept a resent packet as new.
            expires_on_time: QueueRole::of_name(name.as_str()) != QueueRole::MqttState,
            keys: Keys::default(),
            usage: IndexUsage::default(),
            name,
            stored: Stored::default(),
            ready: Ready::default(),
            consumers: Consumers::default(),
            oldest: Position::default(),
            has_rare: false,
            unrecorded: BTreeMap::new(),
            settled: Vec::new(),
            came_back: Vec::new(),
            unwritten_reason_bytes: 0,
            dead: DeadLetterList::default(),
            settling_count: 0,
            settling_bytes: 0,
            in_flight: 0,
            in_flight_bytes: 0,
            leased: 0,
            leased_bytes: 0,
            arrivals: BTreeMap::new(),
            own: None,
            chunk: u64::MAX,
            awaits_page: false,
            disuse: Disuse::new(policies.expires_ms),
            retention: Retention::default(),
            fair: Fair::new(&policies),
            suspects: None,
            timer: NEVER,
            needs: Need::Timer as u8,
            filed: 0,
            is_limited: policies.has_limits(),
            is_full_of_dead_letters: false,
            is_retaining: policies.retains(),
            policies,
            totals: Totals::default(),
            polled_ms: 0,
            left: None,
            failures: None,
            extended_ms: 0,
            reserved_until_ms: 0,
            owner: None,
            source: None,
            topic_bytes: None,
            lost_topic_bytes: None,
        }
    }

    /// Returns the settings with which the queue was declared or changed, without policies.
    pub(crate) fn own_settings(&self) -> &QueuePolicies {
        self.own.as_deref().unwrap_or(&self.policies)
    }

    /// Replaces its own settings and those in effect. Queued messages keep their deadlines.
    pub(crate) fn set_policies(&mut self, own: QueuePolicies, policies: QueuePolicies) {
        self.own = (own != policies).then(|| Box::new(own));
        if policies.expires_ms != self.policies.expires_ms {
            self.disuse = Disuse::new(policies.expires_ms);
        }
        if !policies.single_active {
            self.consumers.active = None;
        }
        self.is_limited = policies.has_limits();
        self.is_retaining = policies.retains();
        let turns = |it: &QueuePolicies| {
            it.fair_share.then(|| (it.key_concurrency, it.key_rate, it.key_weights.clone()))
        };
        let has_new_turns = turns(&policies) != turns(&self.policies);
        self.policies = policies;
        self.retention.at_ms = 0;
        if has_new_turns {
            self.fair = Fair::new(&self.policies);
            self.unblock_all();
        }
        self.needs |= Need::Timer as u8 | Need::Turn as u8 | Need::Room as u8;
    }

    /// Returns true if a consumer may get something: where one gets everything, it is that one, or
    /// becomes it.
    #[inline]
    pub(crate) fn may_serve(&mut self, id: SubscriptionId) -> bool {
        !self.policies.single_active || *self.consumers.active.get_or_insert(id) == id
    }

    /// Returns true if any message has to be delivered alone.
    #[inline]
    pub(crate) fn has_isolated(&self) -> bool {
        self.suspects.as_ref().is_some_and(|it| it.has_isolated())
    }

    /// Returns true if this message has to be delivered alone.
    pub(crate) fn is_isolated(&self, seq: u64) -> bool {
        self.suspects.as_ref().is_some_and(|it| it.is_isolated(seq))
    }

    /// Notes that the shard has to know of a need.
    #[inline]
    pub(crate) fn needs(&mut self, need: Need) {
        self.needs |= need as u8;
    }

    /// When it has to be looked at next.
    pub(crate) fn next_timer(&self) -> u64 {
        let turns = self.fair.as_ref().map_or(NEVER, |fair| fair.next_ms());
        let messages =
            self.delays.first_ms().min(self.deadlines.first_ms()).min(self.dead.next_ms());
        messages.min(self.disuse.look_ms).min(self.retention.at_ms).min(turns)
    }

    /// A message was admitted and is on its way into it.
    pub(crate) fn note_in_flight(&mut self, size: u32) {
        self.in_flight += 1;
        self.in_flight_bytes += u64::from(size);
    }

    /// Messages that are on their way.
    pub(crate) fn in_flight(&self) -> u64 {
        self.in_flight
    }

    /// What was on its way came, or did not need to.
    #[inline]
    pub(crate) fn arrived(&mut self, size: u32) {
        self.in_flight = self.in_flight.saturating_sub(1);
        self.in_flight_bytes = self.in_flight_bytes.saturating_sub(u64::from(size));
    }

    /// Appends a message with a higher number than all before.
    #[inline]
    pub(crate) fn append(&mut self, seq: u64, size: u32, conditions: &Conditions) {
        let is_plain =
            conditions.is_plain() && conditions.first_seq == 0 && !self.policies.adds_conditions();
        let (size, here) = if is_plain {
            (size, None)
        } else {
            (conditions.size_in(&self.policies, size), Some(conditions.in_queue(&self.policies)))
        };
        let position = self.stored.chunks.push(seq, size, here.as_ref());
        self.totals.published += 1;
        self.needs |= Need::Turn as u8 | Need::Memory as u8;
        if let Some(here) = here {
            self.note_conditions(Entry { position, seq, size }, &here, conditions.admitted_ms);
        }
        // A message can be due when it reaches the paused queue of a delayed exchange.
        if self.is_limited || self.policies.paused {
            self.needs(Need::Room);
        }
    }

    /// Notes what the last message has that few have.
    #[cold]
    fn note_conditions(&mut self, entry: Entry, conditions: &Conditions, admitted_ms: u64) {
        self.note_arrival(entry.seq, conditions.deadline_ms.saturating_sub(admitted_ms));
        if conditions.is_plain() {
            return;
        }
        self.has_rare = true;
        self.note_deadline(entry.position, conditions.deadline_ms);
        self.ready.note_priority(conditions.priority);
        if conditions.not_before_ms > 0 {
            self.delay(entry.position, conditions.not_before_ms);
        }
    }

    /// Takes note of the timers and priorities of chunks that were not filled by appends.
    pub(crate) fn note_chunks(&mut self) {
        let mut unsorted = Vec::new();
        for place in &self.stored.chunks.places {
            let outline = &place.chunk.outline;
            self.has_rare |= outline.mask & !(Rare::TIMES | Rare::FIRST_SEQS) != 0;
            outline.priorities.iter().for_each(|priority| self.ready.note_priority(priority));
            self.delays.adopt(place);
            if self.expires_on_time {
                self.deadlines.adopt(place);
            }
            unsorted.extend((place.chunk.delay.at_ms == 0).then_some(place.number));
        }
        for number in unsorted {
            self.find_delayed(number);
        }
        self.needs(Need::Timer);
    }

    /// Drops the list that only a dispatch round shortens, in an engine that has none.
    pub(crate) fn forget_arrivals(&mut self) {
        self.arrivals.clear();
    }

    /// Returns true if a message of a chunk has come back and its record is not applied.
    pub(crate) fn has_unrecorded_past(&self, place: &Place) -> bool {
        self.unrecorded.range(place.base..=place.last()).next().is_some()
    }

    /// Returns the past of a message that is in memory.
    #[inline]
    pub(crate) fn past_of(&self, seq: u64) -> Past {
        if self.unrecorded.is_empty() && self.stored.chunks.sums.returned == 0 {
            return Past::default();
        }
        self.unrecorded.get(&seq).map_or_else(|| self.stored.chunks.past(seq), |it| it.past)
    }

    /// Calls `see` with the base and all entries of each chunk. Missing pages come from `load`.
    pub(crate) fn each_chunk<E>(
        &self,
        load: &mut impl FnMut(u64, &mut Vec<u8>) -> Result<(), E>,
        see: &mut dyn FnMut(u64, &Chunk),
    ) -> Result<(), LoadError<E>> {
        for Place { base, chunk, .. } in &self.stored.chunks.places {
            if !chunk.is_cold() {
                see(*base, chunk);
                continue;
            }
            let (page, mut bytes) = (chunk.page.number, Vec::new());
            load(page, &mut bytes).map_err(LoadError::Unreadable)?;
            let loaded = Cold::new(self.id, *base, chunk).loaded(&bytes);
            see(*base, &loaded.map_err(|cause| LoadError::Page { page, cause })?);
        }
        Ok(())
    }

    /// What few messages have, of one that is in memory.
    pub(crate) fn conditions_of(&self, position: Position) -> Conditions {
        if self.has_rare { self.stored.chunks.conditions(position) } else { Conditions::default() }
    }

    /// Messages and bytes in it: ready or handed over.
    fn load(&self) -> (u64, u64) {
        let chunks = &self.stored.chunks;
        (
            chunks.alive().saturating_sub(self.settling_count),
            chunks.bytes().saturating_sub(self.settling_bytes),
        )
    }

    /// Takes out messages that nobody holds and whose number is lower, the oldest first. Says how
    /// many, and whether that was all.
    pub(crate) fn purge(
        &mut self,
        (below, now_ms): (u64, u64),
        left: &mut usize,
        effects: &mut Effects,
    ) -> (u64, bool) {
        let mut done = 0;
        while *left > 0 && self.settled.len() < STEP_MESSAGES_MAX {
            let Some(entry) = self.oldest(&mut effects.wanted) else {
                return (done, !matches!(self.stored.chunks.next_free(self.oldest), Next::Cold(_)));
            };
            if entry.seq >= below {
                return (done, true);
            }
            let is_over =
                self.conditions_of(entry.position).deadline_ms <= now_ms && !self.expires_at_head();
            self.take_out(entry, if is_over { Cause::Expired } else { Cause::Purged }, effects);
            done += u64::from(!is_over);
            *left -= usize::from(!is_over);
        }
        (done, false)
    }

    /// The first message of the list that nobody holds, whether it may be handed over or not.
    pub(crate) fn oldest(&mut self, wanted: &mut Vec<u64>) -> Option<Entry> {
        match self.stored.chunks.next_free(self.oldest) {
            Next::Entry(entry) => {
                self.oldest = entry.position;
                Some(entry)
            }
            Next::Cold(absent) => {
                self.oldest = absent.position;
                self.ask(&absent, wanted);
                None
            }
            Next::None => None,
        }
    }

    /// How many messages it has that are not settled.
    pub(crate) fn present(&self) -> u64 {
        self.load().0
    }

    pub(crate) fn counts(&self) -> QueueCounts {
        let delayed = self.stored.chunks.sums.delayed.count;
        let (retained, retained_bytes) = self.stored.chunks.retained();
        QueueCounts {
            retained,
            retained_bytes,
            ready: self.present().saturating_sub(self.leased + delayed),
            delayed,
            leased: self.leased,
            bytes: self.stored.chunks.bytes(),
            subscriptions: u32::try_from(self.consumers.all.len()).unwrap_or(u32::MAX),
            left: self.left.as_deref().copied().unwrap_or_default(),
        }
    }
}
