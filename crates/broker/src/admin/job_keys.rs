//! Finds a message by its deduplication key, and frees the key of a canceled message.

use crate::admin::convert::input;
use crate::admin::follow::SEARCH_MS_MAX;
use crate::clock::Stopwatch;
use crate::error::Refused;
use crate::limits::SHARD;
use crate::message::dead_letter::{EXCHANGE, KEY};
use crate::session::Session;
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use crate::session::local::dedup::hash_in_queue;
use courant_engine::internal::role::results_queue;
use courant_engine::partition::shard_of_seq;
use courant_engine::{MessageId, Refusal};
use courant_wire::admin::{Find, FindBy, FoundMessage, KEY_PREFIX};
use courant_wire::envelope::HeaderValue;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The most messages with one key that are compared.
const MATCHES_MAX: usize = 1000;
/// An ID that no message has.
const UNKNOWN: MessageId = MessageId { shard: SHARD, seq: 0 };

impl Session {
    /// Parses an ID, or finds the newest message with the key in `key:KEY`.
    pub(super) async fn resolve_id(
        &mut self,
        text: &str,
        only: Option<&str>,
    ) -> Result<MessageId, Refused> {
        let Some(key) = text.strip_prefix(KEY_PREFIX) else { return input::id(text) };
        let mut found = BTreeMap::new();
        for (_, part) in self.ask_each(self.shards_to_search(only), FindKey { key, only }).await? {
            match part.flatten() {
                // The scan finds the key on a node of an earlier release.
                Err(Refusal::NotSupported) => {}
                part => {
                    found.extend(part.map_err(|it| Refused::about(it, only.unwrap_or_default()))?);
                }
            }
        }
        if found.is_empty() {
            found = self.scan_for_key(key, only).await?;
        }
        if found.values().collect::<BTreeSet<_>>().len() > 1 {
            let sentence = format!(
                "several destinations have a message with the key {key}; name its queue, as with \
                 --queue"
            );
            return Err(Refused { refusal: Refusal::Ambiguous, sentence });
        }
        Ok(found.into_values().next().map_or(UNKNOWN, |seq| MessageId { shard: SHARD, seq }))
    }

    /// Returns the first seq of the newest queued message with a key, for each destination. If
    /// there is none, it returns those of the jobs whose results are stored.
    async fn scan_for_key(
        &mut self,
        key: &str,
        only: Option<&str>,
    ) -> Result<BTreeMap<String, u64>, Refused> {
        let mut all = self.find_by_key(key, only.map(str::to_owned)).await?;
        if let Some(queue) = only.filter(|_| all.is_empty()) {
            all = self.find_by_key(key, Some(results_queue(queue))).await.unwrap_or_default();
        }
        let is_job = |it: &FoundMessage| it.listed.message.dedup_key.is_some();
        let (has_jobs, mut found) = (all.iter().any(is_job), BTreeMap::new());
        for it in all.iter().filter(|it| is_job(it) == has_jobs) {
            let result_of = it.listed.message.correlation_id.as_deref().filter(|_| !has_jobs);
            let id = result_of.map_or(it.first_id.as_str().into(), String::from_utf8_lossy);
            let (Ok(id), (exchange, key)) = (input::id(&id), destination_of(it)) else { continue };
            let name = if exchange.is_empty() { key } else { exchange };
            let newest = found.entry(name.to_owned()).or_insert(id.seq);
            *newest = id.seq.max(*newest);
        }
        Ok(found)
    }

    /// Returns the last matches of a scan for a key.
    async fn find_by_key(
        &mut self,
        key: &str,
        queue: Option<String>,
    ) -> Result<Vec<FoundMessage>, Refused> {
        let mut find =
            Find { text: key.to_owned(), by: FindBy::DedupKey, queue, ..Find::default() };
        let (started, mut found) = (Stopwatch::start(), Vec::new());
        while started.passed_ms() < SEARCH_MS_MAX {
            let page = self.find(&find).await?;
            found.extend(page.items);
            found.drain(..found.len().saturating_sub(MATCHES_MAX));
            if page.next.is_none() {
                return Ok(found);
            }
            find.after = page.next;
        }
        Err(Refused::bad_option(format!(
            "the search for the key {key} takes too long; name its queue, or raise the queue's \
             dedup_window, during which a key is found without a search"
        )))
    }

    /// Lets a new message use the key of a copy that has been canceled. Other queues rely on the
    /// key of a topic or an exchange, so only its publishers can free that, for all copies.
    pub(super) async fn free_dedup_key(
        &mut self,
        copy: &FoundMessage,
        are_all_canceled: bool,
    ) -> Result<(), Refused> {
        let (exchange, _) = destination_of(copy);
        let may_publish = || self.view().is_ok_and(|it| it.may_publish(exchange));
        let is_permitted = exchange.is_empty() || are_all_canceled && may_publish();
        if copy.listed.message.dedup_key.is_none() || !is_permitted {
            return Ok(());
        }
        let seqs = [input::id(&copy.listed.id)?.seq, input::id(&copy.first_id)?.seq];
        for seq in BTreeSet::from(seqs) {
            self.free_key_of(seq).await?;
        }
        Ok(())
    }

    pub(super) async fn free_key_of(&mut self, seq: u64) -> Result<(), Refused> {
        match self.router.call_on(shard_of_seq(seq), ReleaseKey { seq }).await.flatten() {
            Ok(()) | Err(Refusal::NotSupported) => Ok(()),
            Err(refusal) => Err(refusal.into()),
        }
    }
}

/// Returns the exchange and the routing key with which a message was first published.
fn destination_of(it: &FoundMessage) -> (&str, &str) {
    let header = |name| match it.listed.message.headers.get(name) {
        Some(HeaderValue::Text(text)) => Some(text.as_str()),
        _ => None,
    };
    header(EXCHANGE).zip(header(KEY)).unwrap_or((&it.listed.exchange, &it.listed.key))
}

/// Returns each readable queue that remembers a key, with the seq of its message.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct FindKey<'a> {
    key: &'a str,
    #[serde(borrow)]
    only: Option<&'a str>,
}

impl Call for FindKey<'_> {
    const NAME: &'static str = "find_key_at";
    type Reply = Result<Vec<(String, u64)>, Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let ids: Vec<_> = {
            let engine = &session.shard.lock().engine;
            match self.only {
                Some(name) => vec![engine.queue_to_read(session.id, name)?],
                None => engine.each_queue().map(|(_, id, _)| id).collect(),
            }
        };
        let hashes: Vec<_> = ids.into_iter().map(|id| (id, hash_in_queue(id, self.key))).collect();
        let now_ms = session.now_ms();
        let engine = &session.shard.lock().engine;
        let found = hashes.into_iter().filter_map(|(id, hash)| {
            let seq = engine.last_use_of(hash, now_ms)?;
            Some((engine.readable_queue(session.id, id)?.to_string(), seq))
        });
        Ok(found.collect())
    }
}

/// Frees the key that a message has used. Its caller has canceled that message.
#[derive(Serialize, Deserialize)]
pub(crate) struct ReleaseKey {
    seq: u64,
}

impl Call for ReleaseKey {
    const NAME: &'static str = "release_key_at";
    type Reply = Result<(), Refusal>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::RunAgain
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let release = |session: &mut ShardSession| {
            let (shard, now_ms) = (&session.shard, session.now_ms());
            let state = &mut *shard.lock_intact()?;
            let record = state.engine.free_dedup_key(self.seq, now_ms);
            record.map_or(Ok(()), |record| shard.log(state, &record).map(drop))
        };
        session.retry_append(release).await?;
        session.sync_settles().await
    }
}
