//! Searches the messages of all readable queues.
//!
//! A search is a scan in the order of shards, queue names and sequence numbers. Its cursor holds
//! these three, so the broker keeps nothing between pages.

use crate::admin::browse::{BrowsedMessage, PREVIEW_BYTES_MAX};
use crate::admin::convert::{input, object};
use crate::clock::Stopwatch;
use crate::error::Refused;
use crate::message::dead_letter::LastDeath;
use crate::session::Session;
use courant_engine::partition::shard_of_seq;
use courant_engine::{Header, MessageId, MessageState, Name, Refusal, Value};
use courant_wire::admin::{Find, FindBy, Found, FoundMessage, RESULT_BYTES_MAX, RESULTS_SUFFIX};
use memchr::memmem::Finder;
use std::ops::RangeInclusive;

/// The most messages that are examined under one lock.
const STEP_MESSAGES_MAX: usize = 1024;
/// A page ends after this time, or with this many matches.
const PAGE_MS_MAX: u64 = 200;
const PAGE_ITEMS_MAX: usize = 100;

impl Session {
    /// Returns one page of a search.
    pub(super) async fn find(&mut self, find: &Find) -> Result<Found, Refused> {
        let (only, bad) = (find.queue.as_deref(), "after is not the next value of a search");
        let start = format!("{}:0:", only.map_or(0, |it| self.owner(it)));
        let mut parts = find.after.as_ref().unwrap_or(&start).splitn(3, ':');
        let shard = parts.next().and_then(|it| it.parse().ok()).filter(|it| self.shards().has(*it));
        let cursor = shard.zip(parts.next().and_then(|it| it.parse().ok())).zip(parts.next());
        let ((shard, seq), queue) = cursor.ok_or_else(|| Refused::bad_option(bad))?;
        let page = self.scan_at(shard, find.clone(), queue, seq).await?;
        let mut page = page.map_err(|it| Refused::about(it, only.unwrap_or_default()))?;
        if page.next.is_none() && only.is_none() && self.shards().has(shard + 1) {
            page.next = Some(format!("{}:0:", shard + 1));
        }
        Ok(page)
    }

    /// Returns the queues of this shard to search for these messages.
    pub(super) fn candidates(&self, only: Option<&str>, seqs: RangeInclusive<u64>) -> Vec<String> {
        let all = only.is_none().then(|| self.shard.lock().engine.queues_with(self.id, seqs));
        all.iter().flatten().map(Name::as_str).chain(only).map(str::to_owned).collect()
    }

    /// Converts a message of this shard.
    pub(super) async fn found(&self, queue: &str, it: &BrowsedMessage, by: FindBy) -> FoundMessage {
        let bytes = if by == FindBy::Result { RESULT_BYTES_MAX } else { PREVIEW_BYTES_MAX };
        let mut listed = object::message(it, 0..bytes);
        listed.enqueued = self.arrival_times(std::slice::from_ref(it)).await.pop().flatten();
        if let Some(death) = death_of(it, queue) {
            (listed.state, listed.reason) = ("dead".to_owned(), death.error);
        }
        let first_id = object::message_id(it.first_id());
        FoundMessage { queue: queue.to_owned(), first_id, listed }
    }
}

crate::delivery::link::calls! {
    /// Continues a search on one shard, after the message `seq` of the queue `from`.
    async fn scan_at(session, find: Find, from: &str, seq: u64) -> Result<Found, Refusal> {
        let (started, mut page, by) = (Stopwatch::start(), Found::default(), find.by);
        let (text, id) = (Finder::new(&find.text), input::id(&find.text).ok());
        let shard = session.here();
        // The copies and the result of a message have higher numbers on the same shard.
        let lowest = id.filter(|_| matches!(by, FindBy::Id | FindBy::Result)).map(|it| it.seq);
        let lowest = lowest.filter(|seq| shard_of_seq(*seq) == shard).unwrap_or(0);
        let mut queues = session.candidates(find.queue.as_deref(), lowest..=u64::MAX);
        queues.retain(|it| **it >= *from && (by != FindBy::Result || it.ends_with(RESULTS_SUFFIX)));
        queues.sort_unstable();
        for queue in queues {
            let mut next = Some(lowest.saturating_sub(1).max(if queue == from { seq } else { 0 }));
            while let Some(after) = next {
                let step = session.browse_more(&queue, after, STEP_MESSAGES_MAX, true).await;
                if find.queue.is_none() && matches!(step, Err(Refusal::NoSuchQueue)) {
                    break;
                }
                let (messages, more) = step?;
                next = more;
                let is_late = started.passed_ms() >= PAGE_MS_MAX;
                for (index, it) in messages.iter().enumerate() {
                    page.scanned += 1;
                    let state = || death_of(it, &queue).map_or(it.state.as_str(), |_| "dead");
                    let has_state = find.state.as_ref().is_none_or(|wanted| wanted == state());
                    if has_state && is_match(it, by, &text, id) {
                        page.items.push(session.found(&queue, it, by).await);
                        if by == FindBy::Id {
                            let (first, now_ms) = (it.first_id().seq, session.now_ms());
                            session.shard.lock().history.note_new_seq(first, it.id.seq, now_ms);
                        }
                    }
                    let items_max = if by == FindBy::Result { 1 } else { PAGE_ITEMS_MAX };
                    if page.items.len() == items_max || is_late && index + 1 == messages.len() {
                        let next = Some(format!("{shard}:{}:{queue}", it.id.seq));
                        return Ok(Found { next, ..page });
                    }
                }
            }
        }
        Ok(page)
    }
}

/// Returns why a message was dead-lettered into this queue, if it is waiting there.
fn death_of(it: &BrowsedMessage, queue: &str) -> Option<LastDeath> {
    let waits = matches!(it.state, MessageState::Ready | MessageState::Blocked);
    let death = LastDeath::read(&it.body).filter(|death| waits && death.queue != queue);
    // A message that has expired into a work queue was only delayed.
    death.filter(|death| death.cause != "expired" || queue.ends_with("/dead"))
}

fn is_match(it: &BrowsedMessage, by: FindBy, text: &Finder<'_>, id: Option<MessageId>) -> bool {
    let (wanted, mut headers) = (text.needle(), Vec::new());
    let properties = it.properties(&mut headers);
    let is = |part| by == part || by == FindBy::Any;
    let fits = |value: &[u8]| value == wanted || by == FindBy::Any && text.find(value).is_some();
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
    is(FindBy::Id) && id.is_some_and(|id| id == it.id || id == it.first_id())
        || (is(FindBy::CorrelationId) || by == FindBy::Result) && is_correlated
        || is(FindBy::DedupKey) && properties.dedup_key.is_some_and(fits)
        || is(FindBy::OrderingKey) && properties.ordering_key.is_some_and(fits)
        || is(FindBy::Header) && properties.headers.iter().any(fits_header)
        || is(FindBy::Any)
            && (fits(it.reason.as_bytes()) || !it.exchange().is_empty() && fits(it.key()))
        || is(FindBy::Body) && text.find(it.payload()).is_some()
}
