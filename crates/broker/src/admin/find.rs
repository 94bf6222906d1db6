//! Searches the messages of all readable queues.
//!
//! A search is a scan in the order of shards, queue names and sequence numbers. Its cursor holds
//! these three, so the broker keeps nothing between pages. A search for an ID or a result skips to
//! the messages that the engine's index names.

use crate::admin::body_search;
use crate::admin::browse::{BrowsedMessage, PREVIEW_BYTES_MAX, Step};
use crate::admin::convert::{input, object};
use crate::admin::json_escapes::contains;
use crate::clock::Stopwatch;
use crate::error::Refused;
use crate::message::dead_letter::LastDeath;
use crate::message::envelope::{OF_RESULT, RESULT_OF};
use crate::session::Session;
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use courant_engine::QueueRole;
use courant_engine::{DeadLetters, Header, MessageId, MessageState, Name, Refusal, Value};
use courant_wire::admin::{Find, FindBy, Found, FoundMessage, RESULT_BYTES_MAX};
use memchr::memmem::Finder;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::RangeInclusive;

/// The most messages that are examined under one lock.
const STEP_MESSAGES_MAX: usize = 1024;
/// A page ends after this time, or with this many matches.
const PAGE_MS_MAX: u64 = 200;
const PAGE_ITEMS_MAX: usize = 100;
const STATES: &str = "ready, delayed, blocked, delivered, leaving, dead, retained";

impl Session {
    /// Returns one page of a search.
    pub(super) async fn find(&mut self, find: &Find) -> Result<Found, Refused> {
        if find.state.as_ref().is_some_and(|it| !STATES.split(", ").any(|state| state == it)) {
            return Err(Refused::bad_option(format!("state must be one of {STATES}")));
        }
        self.scan_page(find).await
    }
}

impl ShardSession {
    /// Returns the queues of this shard to search for these messages.
    pub(super) fn candidates(
        &self,
        only: Option<&str>,
        seqs: RangeInclusive<u64>,
    ) -> Result<Vec<Name>, Refusal> {
        let engine = &self.shard.lock().engine;
        let Some(name) = only else { return Ok(engine.queues_with(self.id, seqs)) };
        let id = engine.queue_to_read(self.id, name)?;
        Ok(Vec::from_iter(engine.readable_queue(self.id, id).cloned()))
    }

    /// Like `browse_more`, but a queue that has been deleted meanwhile is empty.
    pub(super) async fn scan_step(&mut self, queue: &str, after: u64, count: usize) -> Step {
        match self.browse_more(queue, after, count, true).await {
            Err(Refusal::NoSuchQueue) => Ok((Vec::new(), None)),
            step => step,
        }
    }

    /// Looks up the messages that can have an ID, or that can be its result.
    async fn look_up(&mut self, id: MessageId, find: &Find) -> Result<Known, Refusal> {
        let (only, is_result) = (find.queue.as_deref(), find.by == FindBy::Result);
        let first_seq = if is_result { id.seq | OF_RESULT } else { id.seq };
        let (mut search, from_seq) = {
            let engine = &self.shard.lock().engine;
            (engine.descendants(self.id, first_seq, only), engine.unindexed_below())
        };
        while !self
            .step_with_pages(|it, effects| Ok(it.find_descendants(&mut search, effects)))
            .await?
        {}
        let own = if is_result { Vec::new() } else { self.candidates(only, id.seq..=id.seq)? };
        let own = own.into_iter().map(|queue| (queue, id.seq));
        Ok(Known { from_seq, messages: search.found.into_iter().chain(own).collect() })
    }

    /// Returns why a message was dead-lettered into this queue, if only a redrive will help it.
    fn final_death(&self, it: &BrowsedMessage, queue: &str) -> Option<LastDeath> {
        let waits = matches!(it.state, MessageState::Ready | MessageState::Blocked);
        let death = LastDeath::read(&it.body).filter(|death| waits && death.queue != queue)?;
        let engine = &self.shard.lock().engine;
        let id = engine.queue_to_read(self.id, queue).ok()?;
        let (_, settings) = engine.policies_of(id)?;
        // RabbitMQ's clients delay a job by letting it expire from one queue into another.
        let is_job = death.cause == "expired"
            // A publisher can also set these headers.
            || !it.stored_first_id().is_some_and(|first| first.was_dead_lettered)
            || engine.counts(id)?.subscriptions > 0
            || settings.dead_letters() != DeadLetters::None;
        (!is_job || QueueRole::of_name(queue) == QueueRole::DeadLetters).then_some(death)
    }

    /// Converts a message of this shard.
    pub(super) async fn found(&self, queue: &str, it: &BrowsedMessage, by: FindBy) -> FoundMessage {
        let bytes = if by == FindBy::Result { RESULT_BYTES_MAX } else { PREVIEW_BYTES_MAX };
        let mut listed = object::message(it, 0..bytes);
        listed.enqueued = self.arrival_times(std::slice::from_ref(it)).await.pop().flatten();
        if let Some(death) = self.final_death(it, queue) {
            (listed.state, listed.reason) = ("dead".to_owned(), death.error);
        }
        let first_id = object::message_id(it.first_id());
        FoundMessage { queue: queue.to_owned(), first_id, listed }
    }
}

/// The only messages that can match a search, among those from `from_seq` on.
struct Known {
    from_seq: u64,
    messages: BTreeSet<(Name, u64)>,
}

impl Known {
    /// Returns the seq after which the scan of a queue continues, and the size of that step.
    fn step(&self, queue: &Name, after: u64, count: usize) -> Option<(u64, usize)> {
        if after.saturating_add(1) < self.from_seq {
            return Some((after, count));
        }
        let later = (queue.clone(), after.checked_add(1)?)..=(queue.clone(), u64::MAX);
        self.messages.range(later).next().map(|(_, seq)| (seq - 1, 1))
    }
}

/// Continues a search on one shard, after the message `seq` of the queue `from`.
#[derive(Serialize, Deserialize)]
pub(crate) struct Scan<'a> {
    pub(super) find: Find,
    pub(super) from: &'a str,
    pub(super) seq: u64,
}

impl Call for Scan<'_> {
    const NAME: &'static str = "scan_at";
    type Reply = Result<Found, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { find, from, seq } = self;
        let (started, mut page, by) = (Stopwatch::start(), Found::default(), find.by);
        let (text, id) = (Finder::new(&find.text), input::id(&find.text).ok());
        let items_max = if by == FindBy::Result { 1 } else { PAGE_ITEMS_MAX };
        let sought = id.filter(|_| matches!(by, FindBy::Id | FindBy::Result));
        let lowest = sought.filter(|id| session.has_assigned(*id)).map_or(0, |id| id.seq);
        let mut queues = match session.candidates(find.queue.as_deref(), lowest..=u64::MAX) {
            Err(Refusal::NoSuchQueue | Refusal::NotAllowed) if by == FindBy::Result => Vec::new(),
            queues => queues?,
        };
        queues.sort_unstable();
        queues.retain(|it| {
            it.as_str() >= from
                && (by != FindBy::Result || QueueRole::of_name(it.as_str()) == QueueRole::Results)
        });
        let known = match sought {
            Some(id) => session.look_up(id, &find).await?,
            None => Known { from_seq: u64::MAX, messages: BTreeSet::new() },
        };
        for name in &queues {
            let queue = name.as_str();
            let mut next = Some(lowest.saturating_sub(1).max(if queue == from { seq } else { 0 }));
            let count =
                |page: &Found| if page.scanned == 0 { PAGE_ITEMS_MAX } else { STEP_MESSAGES_MAX };
            while let Some((after, count)) = next.and_then(|it| known.step(name, it, count(&page)))
            {
                let (messages, more) = session.scan_step(queue, after, count).await?;
                next = more;
                for (index, it) in messages.iter().enumerate() {
                    page.scanned += 1;
                    let state =
                        || session.final_death(it, queue).map_or(it.state.as_str(), |_| "dead");
                    let has_state = find.state.as_ref().is_none_or(|wanted| wanted == state());
                    if has_state && is_match(it, &find, &text, id) {
                        page.items.push(session.found(queue, it, by).await);
                        if by == FindBy::Id {
                            let (first, now_ms) = (it.first_id().seq, session.now_ms());
                            session.shard.lock().history.note_new_seq(first, it.id.seq, now_ms);
                        }
                    }
                    // Decompressing one body can take longer than the rest of a step.
                    let is_due =
                        index + 1 == messages.len() || body_search::is_compressed(it.payload());
                    let is_late = is_due && started.passed_ms() >= PAGE_MS_MAX;
                    if page.items.len() == items_max || is_late {
                        let next = Some(format!("{}:{}:{queue}", session.here(), it.id.seq));
                        return Ok(Found { next, ..page });
                    }
                }
            }
        }
        Ok(page)
    }
}

fn is_match(it: &BrowsedMessage, find: &Find, text: &Finder<'_>, id: Option<MessageId>) -> bool {
    let (by, wanted, mut headers) = (find.by, text.needle(), Vec::new());
    let properties = it.properties(&mut headers);
    let is = |part| by == part || by == FindBy::Any;
    let fits = |value: &[u8]| value == wanted || by == FindBy::Any && contains(value, text);
    let fits_header = |Header { name, value }: &Header<'_>| {
        let named = wanted.strip_prefix(name.as_bytes()).and_then(|rest| rest.strip_prefix(b"="));
        let fits = |value: &[u8]| fits(value) || named == Some(value);
        match value {
            Value::Text(value) => fits(value.as_bytes()),
            Value::Bytes(value) => fits(value),
            // Every number would be found in some time stamps.
            other => object::header_value(other).to_string().as_bytes() == named.unwrap_or(wanted),
        }
    };
    let is_correlated = properties.correlation_id.is_some_and(fits);
    // Anyone can have a results queue, but only a job's worker can get its result marked.
    let mark = properties.extension.filter(|it| it.0 == RESULT_OF).map(|it| it.1);
    let job = mark.and_then(<[u8]>::split_first_chunk::<8>);
    let marks = |id: MessageId| job.is_some_and(|(seq, _)| *seq == id.seq.to_le_bytes());
    let is_trusted = find.queue.is_some() || id.is_some_and(marks);
    is(FindBy::Id) && id.is_some_and(|id| id == it.id || id == it.first_id())
        || (is(FindBy::CorrelationId) || by == FindBy::Result && is_trusted) && is_correlated
        || is(FindBy::DedupKey) && properties.dedup_key.is_some_and(fits)
        || by == FindBy::DedupKey && job.is_some_and(|(_, key)| !key.is_empty() && key == wanted)
        || is(FindBy::OrderingKey) && properties.ordering_key.is_some_and(fits)
        || is(FindBy::Header) && properties.headers.iter().any(fits_header)
        || is(FindBy::Any)
            && (fits(it.reason.as_bytes()) || !it.exchange().is_empty() && fits(it.key()))
        || is(FindBy::Body) && body_search::contains(it.payload(), properties.content_type, text)
}
