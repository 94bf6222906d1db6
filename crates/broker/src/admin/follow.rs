//! Follows a message by the ID that its publisher got, and cancels or retries it where it is.
//!
//! Each shard's history leads from that ID to the current ones. If it has no answer, a search
//! by ID finds the message in the index, and adds it to the history again.

use crate::admin::browse::BrowsedMessage;
use crate::admin::convert::{input, object};
use crate::admin::moving::MoveMessages;
use crate::clock::{EngineTime, Stopwatch, WallTime};
use crate::error::Refused;
use crate::message::dead_letter::{LastDeath, QUEUE};
use crate::message::destination::Destination;
use crate::message::envelope;
use crate::session::Session;
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use crate::stats::alarm::AlarmSet;
use courant_engine::collections::OrderBy as _;
use courant_engine::internal::DELAYED;
use courant_engine::internal::role::results_queue;
use courant_engine::partition::shard_of_seq;
use courant_engine::{MessageId, Refusal};
use courant_wire::admin::{
    Failure, Find, FindBy, FoundMessage, KEY_PREFIX, MessageEvent, MessageStatus,
};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// The most IDs of one message that a shard follows, counted from the newest.
const IDS_MAX: usize = 100;
/// The longest search for one message.
pub(super) const SEARCH_MS_MAX: u64 = 10_000;
/// The longest time for which a moved message can be in neither of its queues.
const MOVE_MS_MAX: u64 = 1000;
/// How long a status waits for a message to leave its queue.
const LEAVING_MS_MAX: u64 = 200;

/// The result of an operation on several messages.
type PerMessage = Result<Vec<Result<(), Refusal>>, Refusal>;

/// Why the status of a message is needed.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Purpose {
    Status,
    Result,
    Cancel,
    Retry,
}

/// Returns the name if it stands for one queue. A delayed exchange has a queue on each bound shard,
/// and each of their names stands for all of them.
fn ordinary_queue(name: Option<&str>) -> Option<&str> {
    name.filter(|it| !it.starts_with(DELAYED))
}

impl Session {
    /// Returns the status of a message in all readable queues, or `only` in one.
    pub(super) async fn message_status(
        &mut self,
        text: &str,
        only: Option<&str>,
        purpose: Purpose,
    ) -> Result<MessageStatus, Refused> {
        let (id, started) = (self.resolve_id(text, only).await?, Stopwatch::start());
        let (mut status, is_old) = self.locate(id, only).await?;
        while status.state == "leaving" && started.passed_ms() < LEAVING_MS_MAX {
            tokio::time::sleep(Duration::from_millis(10)).await;
            status = self.locate(id, only).await?.0;
        }
        let (text, is_unknown) = (object::message_id(id), status.state == "unknown");
        let find = |by, queue| Find { text: text.clone(), by, queue, ..Find::default() };
        let (wants_result, events) = (purpose == Purpose::Result, status.events.iter());
        let acks = events.filter(|it| it.event == "acked" && wants_result);
        for queue in acks.map(|it| results_queue(&it.queue)).collect::<Vec<_>>() {
            status.result = self.search(find(FindBy::Result, Some(queue))).await?;
            if status.result.is_some() {
                return Ok(status);
            }
        }
        // A copy may have been moved or completed before the history begins.
        let is_action = matches!(purpose, Purpose::Cancel | Purpose::Retry);
        let is_routed = status.copies.iter().any(|it| !it.listed.exchange.is_empty());
        let mut scanned = Ok(None);
        // Callers poll for a result, so that request does not scan for copies of a pending job.
        if is_unknown || is_old && (is_action || is_routed && !wants_result || !status.is_pending())
        {
            scanned = self.search(find(FindBy::Id, ordinary_queue(only).map(str::to_owned))).await;
            status = self.locate(id, only).await?.0;
        }
        if wants_result && (is_unknown || is_old) {
            let find = find(FindBy::Result, only.map(results_queue));
            status.result = self.forgotten_result(id, &status, find).await?;
        }
        let mut has_result = status.result.is_some();
        if purpose == Purpose::Status && status.state == "unknown" && scanned.is_ok() {
            has_result =
                self.search(find(FindBy::Result, only.map(results_queue))).await?.is_some();
        }
        if status.state == "unknown" && has_result {
            "acked".clone_into(&mut status.state);
        } else if status.state == "unknown" || is_action {
            scanned?;
        }
        Ok(status)
    }

    /// Searches for a result that was stored before the history begins. A pending job can have one
    /// from another copy. Most polls skip that search, because a new ack is in the history.
    async fn forgotten_result(
        &mut self,
        id: MessageId,
        status: &MessageStatus,
        find: Find,
    ) -> Result<Option<FoundMessage>, Refused> {
        let is_sole_copy =
            |it: &FoundMessage| it.listed.exchange.is_empty() && it.first_id == it.listed.id;
        let user = self.local().reporter.party.user.clone();
        if !status.is_pending() {
            return self.search(find).await;
        } else if find.queue.is_some()
            || status.copies.iter().all(is_sole_copy)
            || self.local().shard.lock().history.has_searched(id.seq, &user, self.now_ms())
        {
            return Ok(None);
        }
        match self.search(find).await {
            // A search that takes too long must not end the wait for the pending copy.
            Ok(None) | Err(Refused { refusal: Refusal::BadOption, .. }) => {
                self.local().shard.lock().history.note_search(id.seq, user, self.now_ms());
                Ok(None)
            }
            found => found,
        }
    }

    /// Searches up to the first result of a job, or else to the end. Returns the last match.
    async fn search(&mut self, mut find: Find) -> Result<Option<FoundMessage>, Refused> {
        let started = Stopwatch::start();
        while started.passed_ms() < SEARCH_MS_MAX {
            let mut page = self.find(&find).await?;
            if page.next.is_none() || find.by == FindBy::Result && !page.items.is_empty() {
                return Ok(page.items.pop());
            }
            find.after = page.next;
        }
        let advice = format!("name its queue, which `courant find {}` prints", find.text);
        Err(Refused::bad_option(format!("the search for the message takes too long; {advice}")))
    }

    /// Combines what the shards know about a message. Also returns whether their history may have
    /// forgotten a copy. Any shard can have a copy, so all of them must respond.
    async fn locate(
        &mut self,
        id: MessageId,
        named: Option<&str>,
    ) -> Result<(MessageStatus, bool), Refused> {
        let only = ordinary_queue(named);
        let parts = self.ask_each(self.shards_to_search(only), Locate { id, only }).await?;
        let (mut all, mut published_ms, now) = (MessageStatus::default(), 0, self.now());
        for (shard, part) in parts {
            let (part, time_ms) =
                part?.map_err(|it| Refused::about(it, only.unwrap_or_default()))?;
            all.copies.extend(part.copies);
            all.alarm |= part.alarm;
            let offset = self.local().shard.clock.offset_to(shard).reversed();
            let wall_ms = |ms| now.to_wall(EngineTime(offset.add_to(ms))).0;
            let events = part.events.into_iter();
            all.events.extend(events.map(|it| MessageEvent { time: wall_ms(it.time), ..it }));
            all.failures.extend(part.failures.into_iter().map(|mut it| {
                it.time = it.time.map(wall_ms);
                it
            }));
            all.published = all.published.or(part.published);
            all.since = all.since.max(wall_ms(part.since));
            published_ms = published_ms.max(wall_ms(time_ms));
        }
        if let Some(name) = named.filter(|_| only.is_none()) {
            let is_known = all.copies.iter().any(|it| it.queue == name)
                || all.events.iter().any(|it| it.queue == name);
            all.copies.retain(|it| is_known && it.queue.starts_with(DELAYED));
            all.events.retain(|it| is_known && it.queue.starts_with(DELAYED));
        }
        let finished = ["leaving", "dead", "retained"];
        all.copies.order_by_key(|it| finished.iter().position(|state| *state == it.listed.state));
        all.events.order_by_key(|it| it.time);
        all.failures.order_by_key(|it| it.time);
        // A delayed exchange holds a copy on each bound shard, and only some of them may match.
        if all.events.iter().any(|it| it.event == "moved") {
            all.events.retain(|it| it.event == "moved" || !it.queue.starts_with(DELAYED));
        }
        let mut events = all.events.iter().map(|it| &*it.event);
        let end = events.rfind(|it| matches!(*it, "acked" | "canceled" | "discarded"));
        let is_move = |it: &&MessageEvent| matches!(&*it.event, "moved" | "dead_lettered");
        let last_move = all.events.last().filter(is_move).filter(|_| named.is_none());
        all.state = String::from(match all.copies.first().map(|it| &*it.listed.state) {
            Some("retained") => "acked",
            Some(state) => state,
            None if last_move.is_some_and(|it| it.time + MOVE_MS_MAX > now.wall().0) => "leaving",
            None => end.unwrap_or("unknown"),
        });
        let is_old = published_ms <= all.since && only.is_none();
        Ok((all, is_old))
    }

    /// Cancels or retries the copies of a message, and returns how many have changed.
    pub(super) async fn cancel_or_retry(
        &mut self,
        id: &str,
        only: Option<&str>,
        purpose: Purpose,
    ) -> Result<u64, Refused> {
        let (is_cancel, mut count, started) = (purpose == Purpose::Cancel, 0, Stopwatch::start());
        let (is_by_key, first) = (id.starts_with(KEY_PREFIX), self.resolve_id(id, only).await?);
        let id = &object::message_id(first);
        loop {
            let is_last = started.passed_ms() > MOVE_MS_MAX;
            let status = self.message_status(id, only, purpose).await?;
            // An earlier cancel may have been interrupted before it freed the key.
            if is_cancel && is_by_key && status.state == "canceled" {
                self.free_key_of(first.seq).await?;
            }
            if !is_cancel && has_repeated_dead_letter(&status.copies) {
                let text = "several queues have this dead letter; choose one, as with --queue";
                return Err(Refused { refusal: Refusal::Ambiguous, sentence: text.into() });
            }
            let (mut is_moving, mut unmatched) = (status.state == "leaving", Vec::new());
            let mut canceled = Vec::new();
            for copy @ FoundMessage { queue, listed, .. } in &status.copies {
                let id = input::id(&listed.id)?;
                let results = match (&*listed.state, shard_of_seq(id.seq)) {
                    ("retained", _) => continue,
                    (_, shard) if is_cancel => {
                        self.router.call_on(shard, CancelCopy { queue, seq: id.seq }).await?
                    }
                    ("dead", _) => self.move_messages(queue, &[id], None).await,
                    ("delayed", shard) => {
                        self.router.call_on(shard, EndDelay { queue, message: id }).await?
                    }
                    _ => continue,
                };
                match results.as_deref() {
                    Ok([Err(Refusal::NoSuchMessage)]) => is_moving = true,
                    Ok([Err(Refusal::NoSuchTopic)]) if queue.starts_with(DELAYED) => {
                        unmatched.push((queue, id.seq));
                    }
                    Ok([Err(it)]) => return Err(Refused::about(*it, "the message's destination")),
                    _ => count += 1,
                }
                let is_canceled = is_cancel && matches!(results.as_deref(), Ok([Ok(())]));
                self.moved((if is_cancel { "remove" } else { "move" }, queue), &[id], results)
                    .await?;
                canceled.extend(is_canceled.then_some(copy));
            }
            // The copies can share a key, which must outlast the last of them.
            for copy in canceled {
                self.free_dedup_key(copy, ordinary_queue(only).is_none()).await?;
            }
            // A delayed exchange's copy is redundant if another shard has routed its own.
            for (queue, seq) in unmatched {
                if count == 0 {
                    let sentence = format!("no binding matches message {id}; bind a queue first");
                    return Err(Refused { refusal: Refusal::NoSuchBinding, sentence });
                }
                self.router.call_on(shard_of_seq(seq), CancelCopy { queue, seq }).await??;
            }
            if !is_moving || !is_cancel {
                return Ok(count);
            } else if is_last {
                let sentence = format!(
                    "message {id} is moving, and waits for a full queue or disk; try again"
                );
                return Err(Refused { refusal: Refusal::QueueFull, sentence });
            }
        }
    }
}

/// Returns true if several copies are dead letters from the same queue.
fn has_repeated_dead_letter(copies: &[FoundMessage]) -> bool {
    let dead = copies.iter().filter(|it| it.listed.state == "dead");
    let sources: Vec<_> = dead.map(|it| it.listed.message.headers.get(QUEUE)).collect();
    (1..sources.len()).any(|at| sources[..at].contains(&sources[at]))
}

/// Returns the copies and the events that one shard has of a message. The time is at most that
/// of its publish, or 0 if that was not on this shard and in this run. That time, the events
/// and `since` are in the shard's engine time.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Locate<'a> {
    id: MessageId,
    #[serde(borrow)]
    only: Option<&'a str>,
}

impl Call for Locate<'_> {
    const NAME: &'static str = "locate_at";
    type Reply = Result<(MessageStatus, u64), Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { id, only } = self;
        let (mut status, is_own) = (MessageStatus::default(), session.has_assigned(id));
        let mut seqs: BTreeSet<_> = session.shard.lock().history.new_seqs(id.seq).collect();
        seqs.extend(is_own.then_some(id.seq));
        let mut stored_failures = Vec::new();
        for &seq in seqs.iter().rev().take(IDS_MAX).rev() {
            for queue in session.candidates(only, seq..=seq)? {
                let (next, _) = session.scan_step(queue.as_str(), seq.saturating_sub(1), 1).await?;
                for it in next.iter().filter(|it| it.id.seq == seq) {
                    let copy = session.found(queue.as_str(), it, FindBy::Id).await;
                    status.published = status
                        .published
                        .or(copy.listed.enqueued.filter(|_| it.first_id() == it.id));
                    stored_failures.extend(session.last_failure(queue.as_str(), it));
                    status.copies.push(copy);
                }
            }
            // The events are read last, so that they explain why a copy is missing.
            let state = session.shard.lock();
            status.events.extend(state.history.events(seq).filter_map(|(queue, event)| {
                let queue = state.engine.readable_queue(session.id, queue)?.to_string();
                only.is_none_or(|it| it == queue).then_some(MessageEvent { queue, ..event })
            }));
            status.failures.extend(state.history.details(seq).filter_map(|(queue, failure)| {
                let mut failure = failure.clone();
                failure.queue = state.engine.readable_queue(session.id, queue)?.to_string();
                only.is_none_or(|it| it == failure.queue).then_some(failure)
            }));
        }
        if is_own
            && status.published.is_none()
            && !(status.events.is_empty() && status.copies.is_empty())
        {
            status.published = session.stored_time(id.seq).await;
        }
        for stored in stored_failures {
            let is_same = |it: &Failure| {
                (&it.stack, &it.host, it.duration_ms)
                    == (&stored.stack, &stored.host, stored.duration_ms)
            };
            if !status.failures.iter().any(is_same) {
                status.failures.push(stored);
            }
        }
        let state = session.shard.lock();
        status.since = state.history.since_ms();
        status.alarm = session.shard.alarms.on() != AlarmSet::default();
        let is_new = is_own && id.seq > state.history.start_seq;
        // The timeline can underestimate an age by up to 1/16.
        let error_ms = state.timeline.age_ms(id.seq) / 15;
        let time_ms = state.timeline.time_of(id.seq).saturating_sub(error_ms);
        Ok((status, if is_new { time_ms } else { 0 }))
    }
}

impl ShardSession {
    /// Returns the details that are stored with a message, which outlast the history.
    fn last_failure(&self, queue: &str, it: &BrowsedMessage) -> Option<Failure> {
        if let Some(mut failure) = Failure::parse(&it.details) {
            (failure.queue, failure.reason) = (queue.to_owned(), it.reason.clone());
            return Some(failure);
        }
        let details = envelope::stored_details(envelope::decode(&it.body)?.properties);
        let (mut failure, death) = (Failure::parse(details)?, LastDeath::read(&it.body)?);
        let time_ms = self.shard.clock.now().to_engine(WallTime(death.time_ms)).0;
        (failure.time, failure.queue, failure.reason) = (Some(time_ms), death.queue, death.error);
        Some(failure)
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct CancelCopy<'a> {
    queue: &'a str,
    seq: u64,
}

impl Call for CancelCopy<'_> {
    const NAME: &'static str = "cancel_at";
    type Reply = PerMessage;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::Fail
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { queue, seq } = self;
        let id = session.shard.lock().engine.queue_to_read(session.id, queue)?;
        let now_ms = session.now_ms();
        let step = session
            .step_with_pages(|it, effects| Ok(it.cancel_message((id, seq), now_ms, effects)));
        let result = step.await?.then_some(()).ok_or(Refusal::NoSuchMessage);
        session.sync_settles().await.map(|()| vec![result])
    }
}

/// The delay that a publisher has set is stored with the message, so only a move ends it.
#[derive(Serialize, Deserialize)]
pub(crate) struct EndDelay<'a> {
    queue: &'a str,
    message: MessageId,
}

impl Call for EndDelay<'_> {
    const NAME: &'static str = "end_delay_at";
    type Reply = PerMessage;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::Fail
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { queue, message } = self;
        let id = session.shard.lock().engine.queue_to_read(session.id, queue)?;
        let has_ended = session.step_with_pages(|engine, effects| {
            let is_loaded = engine.is_loaded(id, message.seq, effects);
            Ok(is_loaded.then(|| engine.end_retry_delay(id, message.seq, effects)))
        });
        if has_ended.await? {
            return Ok(vec![Ok(())]);
        }
        if queue.starts_with(DELAYED) {
            let leaving = session.take_to_move(queue, message).await?;
            return Ok(vec![session.route_early(leaving).await]);
        }
        let to = Some(Destination::Queue(queue));
        MoveMessages { queue, messages: vec![message], to }.run(session).await
    }
}
