//! Finds a message by its deduplication key, and frees the key of a canceled message.

use crate::admin::convert::input;
use crate::admin::follow::SEARCH_MS_MAX;
use crate::clock::Stopwatch;
use crate::error::Refused;
use crate::limits::SHARD;
use crate::session::Session;
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use crate::session::local::dedup::hash_in_queue;
use courant_engine::internal::role::dead_letter_queue;
use courant_engine::partition::shard_of_seq;
use courant_engine::{MessageId, Refusal};
use courant_wire::admin::{Find, FindBy, FoundMessage, KEY_PREFIX};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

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
                    found.extend(part.map_err(|it| Refused::about(it, only.unwrap_or_default()))?)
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

    /// Returns the first seq of the newest queued message with a key, for each destination.
    async fn scan_for_key(
        &mut self,
        key: &str,
        only: Option<&str>,
    ) -> Result<BTreeMap<String, u64>, Refused> {
        let (by, queue) = (FindBy::DedupKey, only.map(str::to_owned));
        let mut find = Find { text: key.to_owned(), by, queue, ..Find::default() };
        let (started, mut found) = (Stopwatch::start(), BTreeMap::new());
        while started.passed_ms() < SEARCH_MS_MAX {
            let page = self.find(&find).await?;
            for it in &page.items {
                let seq = input::id(&it.first_id)?.seq;
                let newest = found.entry(destination_of(it)).or_insert(seq);
                *newest = seq.max(*newest);
            }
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

    /// Lets a new message use the key of a copy that has been canceled.
    pub(super) async fn release_key(&mut self, copy: &FoundMessage) -> Result<(), Refused> {
        if copy.listed.message.dedup_key.is_none() {
            return Ok(());
        }
        let seqs = [input::id(&copy.listed.id)?.seq, input::id(&copy.first_id)?.seq];
        for seq in BTreeSet::from(seqs) {
            match self.router.call_on(shard_of_seq(seq), ReleaseKey { seq }).await.flatten() {
                Ok(()) | Err(Refusal::NotSupported) => {}
                Err(refusal) => return Err(refusal.into()),
            }
        }
        Ok(())
    }
}

/// Returns the exchange or the queue that a message was published to. A dead letter in `NAME/dead`
/// belongs to `NAME`.
fn destination_of(it: &FoundMessage) -> String {
    match &*it.listed.exchange {
        "" => dead_letter_queue(it.queue.strip_suffix("/dead").unwrap_or(&it.queue)),
        exchange => exchange.to_owned(),
    }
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
            let seq = engine.first_with(hash, now_ms)?;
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
            let record = state.engine.release_key(self.seq, now_ms);
            record.map_or(Ok(()), |record| shard.log(state, &record).map(drop))
        };
        session.retry_append(release).await?;
        session.sync_settles().await
    }
}
