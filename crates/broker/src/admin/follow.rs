//! Follows a message by the ID that its publisher got, and cancels or retries it where it is.
//!
//! Each shard's history leads from that ID to the current ones. If it has no answer, a search
//! finds the message and adds it to the history again.

use crate::admin::convert::{input, object};
use crate::clock::Stopwatch;
use crate::error::Refused;
use crate::message::destination::Destination;
use crate::session::Session;
use courant_engine::{MessageId, Operation, Refusal};
use courant_wire::admin::{Find, FindBy, FoundMessage, MessageEvent, MessageStatus};
use std::collections::BTreeSet;
use std::time::Duration;

/// The most IDs of one message that a shard follows, counted from the newest.
const IDS_MAX: usize = 100;
/// The longest search for one message.
const SEARCH_MS_MAX: u64 = 10_000;
/// The longest time for which a moved message can be in neither of its queues.
const MOVE_MS_MAX: u64 = 1000;
/// How long a status waits for a message to leave its queue.
const LEAVING_MS_MAX: u64 = 200;

impl Session {
    /// Returns the status of a message in all readable queues, or `only` in one.
    pub(super) async fn message_status(
        &mut self,
        id: &str,
        only: Option<&str>,
        with_result: bool,
    ) -> Result<MessageStatus, Refused> {
        let (id, started) = (input::id(id)?, Stopwatch::start());
        let mut status = self.locate(id, only).await?;
        while status.state == "leaving" && started.passed_ms() < LEAVING_MS_MAX {
            tokio::time::sleep(Duration::from_millis(10)).await;
            status = self.locate(id, only).await?;
        }
        if with_result && !status.is_pending() {
            status.result = self.search(id, FindBy::Result, None).await?;
        }
        if status.result.is_some() {
            "acked".clone_into(&mut status.state);
        } else if status.state == "unknown" {
            self.search(id, FindBy::Id, only).await?;
            status = self.locate(id, only).await?;
        }
        Ok(status)
    }

    /// Searches for the first result of a message, or for all its copies. Returns the last match.
    async fn search(
        &mut self,
        id: MessageId,
        by: FindBy,
        only: Option<&str>,
    ) -> Result<Option<FoundMessage>, Refused> {
        let (text, queue) = (object::message_id(id), only.map(str::to_owned));
        let (mut find, started) = (Find { text, by, queue, ..Find::default() }, Stopwatch::start());
        while started.passed_ms() < SEARCH_MS_MAX {
            let mut page = self.find(&find).await?;
            if page.next.is_none() || by == FindBy::Result && !page.items.is_empty() {
                return Ok(page.items.pop());
            }
            find.after = page.next;
        }
        let advice = format!("name its queue, or run `courant find {} --by id` first", find.text);
        Err(Refused::bad_option(format!("the search for the message takes too long; {advice}")))
    }

    /// Combines what the shards know about a message.
    async fn locate(
        &mut self,
        id: MessageId,
        only: Option<&str>,
    ) -> Result<MessageStatus, Refused> {
        let (mut all, owner) = (MessageStatus::default(), only.map(|it| self.owner(it)));
        for shard in self.shards().iter().filter(|it| owner.is_none_or(|owner| owner == *it)) {
            let part = self.locate_at(shard, id, only).await?;
            let part = part.map_err(|it| Refused::about(it, only.unwrap_or_default()))?;
            all.copies.extend(part.copies);
            all.events.extend(part.events);
            all.since = all.since.max(part.since);
        }
        let finished = ["leaving", "dead", "retained"];
        all.copies.sort_by_key(|it| finished.iter().position(|state| *state == it.listed.state));
        all.events.sort_by_key(|it| it.time);
        let mut events = all.events.iter().map(|it| &*it.event);
        let end = events.rfind(|it| matches!(*it, "acked" | "canceled" | "discarded"));
        let is_moving = all.events.last().is_some_and(|it| it.time + MOVE_MS_MAX > self.now_ms());
        all.state = String::from(match all.copies.first().map(|it| &*it.listed.state).or(end) {
            Some("retained") => "acked",
            Some(state) => state,
            None if is_moving => "leaving",
            None => "unknown",
        });
        Ok(all)
    }

    /// Cancels or else retries the copies of a message, and returns how many have changed.
    pub(super) async fn control_message(
        &mut self,
        id: &str,
        only: Option<&str>,
        is_cancel: bool,
    ) -> Result<u64, Refused> {
        let (status, mut count) = (self.message_status(id, only, false).await?, 0);
        for FoundMessage { queue, listed, .. } in &status.copies {
            let (ids, shard) = ([input::id(&listed.id)?], self.owner(queue));
            let results = match &*listed.state {
                _ if is_cancel => {
                    self.cancel_at(shard, queue, ids[0].seq).await?.map(|it| vec![it])
                }
                "dead" => self.move_messages(queue, &ids, None).await,
                "delayed" => self.end_delay_at(shard, queue, ids[0]).await?,
                _ => continue,
            };
            match results.as_deref() {
                Ok([Err(Refusal::NoSuchMessage)]) => continue,
                Ok([Err(refusal)]) => return Err(Refused::about(*refusal, "")),
                _ => count += 1,
            }
            self.moved((if is_cancel { "remove" } else { "move" }, queue), &ids, results).await?;
        }
        Ok(count)
    }
}

crate::delivery::link::calls! {
    /// Returns the copies and the events that one shard has of a message.
    async fn locate_at(session, id: MessageId, only: Option<&str>)
        -> Result<MessageStatus, Refusal>
    {
        let mut status = MessageStatus::default();
        let mut seqs: BTreeSet<_> = session.shard.lock().history.new_seqs(id.seq).collect();
        seqs.insert(id.seq);
        seqs.retain(|_| id.shard == session.shard.number);
        for &seq in seqs.iter().rev().take(IDS_MAX).rev() {
            for queue in session.candidates(only, seq..=seq) {
                let (next, _) = session.browse_more(&queue, seq.saturating_sub(1), 1, true).await?;
                for it in next.iter().filter(|it| it.id.seq == seq) {
                    status.copies.push(session.found(&queue, it, FindBy::Id).await);
                }
            }
            // The events are read last, so that they explain why a copy is missing.
            let state = session.shard.lock();
            status.events.extend(state.history.events(seq).filter_map(|(queue, event)| {
                let queue = state.engine.readable_queue(session.id, queue)?.to_string();
                only.is_none_or(|it| it == queue).then(|| MessageEvent { queue, ..event })
            }));
        }
        status.since = session.shard.lock().history.since_ms();
        Ok(status)
    }

    async fn cancel_at(session, queue: &str, seq: u64) -> Result<Result<(), Refusal>, Refusal> {
        session.reject_repetition()?;
        let id = session.shard.lock().engine.queue_of(session.id, Operation::Consume, queue)?;
        let step = session.step_with_pages(|it, effects| Ok(it.cancel_message(id, seq, effects)));
        Ok(if step.await? { session.sync_settles().await } else { Err(Refusal::NoSuchMessage) })
    }

    /// The delay that a publisher has set is stored with the message, so only a move ends it.
    async fn end_delay_at(session, queue: &str, message: MessageId)
        -> Result<Vec<Result<(), Refusal>>, Refusal>
    {
        session.reject_repetition()?;
        let id = session.shard.lock().engine.queue_of(session.id, Operation::Consume, queue)?;
        if session.step(|engine, effects| engine.end_retry_delay(id, message.seq, effects))? {
            return Ok(vec![Ok(())]);
        }
        session.move_messages(queue, &[message], Some(Destination::Queue(queue))).await
    }
}
