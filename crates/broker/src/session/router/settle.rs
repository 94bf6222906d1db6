//! Acks, nacks and rejects on other shards. A message's sequence number names its shard.

use super::Router;
use crate::delivery::link::frame::Fields;
use crate::delivery::link::{Link, decode_reply, put_handles};
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use courant_engine::partition::{ShardSet, shard_of_seq};
use courant_engine::{Handle, Lease, Refusal, Selector, Verdict};
use courant_storage::Ticket;
use serde::{Deserialize, Serialize};
use serde_bytes::Bytes;

/// The most nacks that can wait to be sent with the retry delay of their queue.
const FALLBACKS_MAX: usize = 100_000;

/// A verdict, its reason, and whether it prefers the retry delay of its queue.
pub(crate) type Sent<'a> = (Selector, Verdict, &'a str, bool);

/// Applies verdicts in order.
#[derive(Serialize, Deserialize)]
pub(crate) struct Settle<'a> {
    #[serde(borrow)]
    verdicts: Vec<Sent<'a>>,
}

impl Call for Settle<'_> {
    const NAME: &'static str = "settle_at";
    type Reply = Vec<Result<u32, Refusal>>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        // `run` applies this to each result.
        Repeat::MissingIsDone
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { verdicts } = self;
        let mut results = Vec::new();
        let verdicts = session.with_retry_delays(verdicts);
        session.settle_with_reason(&verdicts, &mut results);
        for (result, (_, verdict, _)) in results.iter_mut().zip(verdicts) {
            if !matches!(verdict, Verdict::Extend(_)) {
                *result = session.unless_repeated(*result);
            }
        }
        results
    }
}

/// Like [`Settle`], for the contents of an `ACKS` frame. It omits the last results if they are
/// successful.
#[derive(Serialize, Deserialize)]
pub(crate) struct Acknowledge<'a> {
    #[serde(borrow)]
    handles: &'a Bytes,
}

impl Call for Acknowledge<'_> {
    const NAME: &'static str = "acknowledge_at";
    type Reply = Vec<Result<u32, Refusal>>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        // `run` applies this to each result.
        Repeat::MissingIsDone
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { handles } = self;
        let mut results = session.acknowledge_all(Fields(handles));
        for result in &mut results {
            *result = session.unless_repeated(*result);
        }
        while results.pop_if(|it| *it == Ok(1)).is_some() {}
        results
    }
}

fn seq_of(selector: Selector) -> u64 {
    match selector {
        Selector::One(handle) | Selector::UpTo(handle) => handle.seq,
        Selector::Message(seq) => seq,
    }
}

/// Returns the deliveries that these verdicts end.
pub(super) fn ended_by(verdicts: &[Sent<'_>]) -> Vec<Selector> {
    verdicts.iter().filter(|it| !matches!(it.1, Verdict::Extend(_))).map(|it| it.0).collect()
}

/// Requeues deliveries that the client has not seen.
pub(super) fn snooze(link: &Link, handles: Vec<Handle>) {
    let verdict = Verdict::Snooze(0);
    let to_send = |it| (link.note_verdict(Selector::One(it), verdict), verdict, "", false);
    let verdicts: Vec<_> = handles.into_iter().map(to_send).collect();
    let ended = ended_by(&verdicts);
    link.settle(&Settle { verdicts }.request(), ended, false);
}

/// Returns the handles of verdicts, if each of them acks one delivery.
fn as_acks<'a>(
    verdicts: impl Iterator<Item = &'a (Selector, Verdict, &'a str)> + Clone,
) -> Option<impl Iterator<Item = Handle> + Clone> {
    let handle = |it: &(Selector, Verdict, &str)| match *it {
        (Selector::One(handle), Verdict::Ack, _) => Some(handle),
        _ => None,
    };
    verdicts.clone().all(|it| handle(it).is_some()).then(|| verdicts.filter_map(handle))
}

impl Router {
    /// Returns the other shard that has delivered a message to this session.
    pub(crate) fn delivered_by(&self, selector: Selector) -> Option<u16> {
        let shard = shard_of_seq(seq_of(selector));
        let open = self.role.links()?.open.contains_key(&shard).then_some(shard);
        // A single shard can use the sequence numbers of all.
        open.or_else(|| (self.is_at_home() && self.local.shards().len() == 1).then_some(0))
    }

    /// Returns true if a delivery is from another shard.
    #[inline]
    pub(crate) fn is_elsewhere(&self, selector: Selector) -> bool {
        self.has_links() && self.delivered_by(selector).is_some()
    }

    #[inline]
    pub(crate) fn is_any_elsewhere(&self, mut selectors: impl Iterator<Item = Selector>) -> bool {
        self.has_links() && selectors.any(|selector| self.is_elsewhere(selector))
    }

    /// Notes that a nack for another shard prefers the retry delay of its queue.
    pub(crate) fn note_fallback(&self, selector: Selector) {
        let Some(mut fallbacks) = self.role.links().map(|it| it.fallbacks.lock()) else { return };
        if fallbacks.len() >= FALLBACKS_MAX {
            fallbacks.clear();
        }
        fallbacks.insert(seq_of(selector));
    }

    /// Prepares a verdict for another shard.
    pub(super) fn to_send<'a>(
        &self,
        (selector, verdict, text): (Selector, Verdict, &'a str),
    ) -> Sent<'a> {
        let links = self.role.links().filter(|_| matches!(verdict, Verdict::NackFor(_)));
        let is_fallback = links.is_some_and(|it| it.fallbacks.lock().remove(&seq_of(selector)));
        let link = self.delivered_by(selector).and_then(|it| self.role.links()?.open.get(&it));
        let selector = link.map_or(selector, |link| link.note_verdict(selector, verdict));
        (selector, verdict, text, is_fallback)
    }

    /// Applies the verdicts for this shard. The others get a successful result for now, and their
    /// shards are returned.
    fn settle_own(
        &mut self,
        verdicts: &[(Selector, Verdict, &str)],
        results: &mut Vec<Result<u32, Refusal>>,
    ) -> ShardSet {
        let (mut own, mut others, mut own_results) = (Vec::new(), ShardSet::NONE, Vec::new());
        for (selector, verdict, text) in verdicts {
            match self.delivered_by(*selector) {
                Some(shard) => others = others.with(shard),
                None => own.push((*selector, (*verdict, courant_engine::excerpt(text)))),
            }
        }
        self.local.outbox.note_progress();
        if !own.is_empty() {
            self.local.settle_each(own.into_iter(), &mut own_results);
        }
        let mut own_results = own_results.into_iter();
        results.extend(verdicts.iter().map(|(selector, ..)| {
            if self.is_elsewhere(*selector) { None } else { own_results.next() }.unwrap_or(Ok(1))
        }));
        if let Some(links) = self.role.links_mut() {
            links.unsynced = links.unsynced.union(others);
        }
        others
    }

    /// Applies verdicts on the shards that have delivered their messages, without waiting.
    pub(crate) fn settle_with_reason(
        &mut self,
        verdicts: &[(Selector, Verdict, &str)],
        results: &mut Vec<Result<u32, Refusal>>,
    ) {
        if !self.has_links() {
            return self.local.settle_with_reason(verdicts, results);
        } else if !self.local.outbox.admit_acks() {
            return self.local.ignore_verdicts(verdicts.len(), results);
        }
        for shard in self.settle_own(verdicts, results).iter() {
            let Some(link) = self.role.links().and_then(|it| it.open.get(&shard)) else {
                continue;
            };
            let part = verdicts.iter().filter(|it| self.delivered_by(it.0) == Some(shard));
            if let Some(handles) = as_acks(part.clone()) {
                link.acknowledge(handles);
            } else {
                let sent: Vec<_> = part.map(|it| self.to_send(*it)).collect();
                let ended = ended_by(&sent);
                link.settle(&Settle { verdicts: sent }.request(), ended, false);
            }
        }
    }

    pub(crate) async fn settle_checked(
        &mut self,
        verdicts: &[(Selector, Verdict, &str)],
        results: &mut Vec<Result<u32, Refusal>>,
    ) {
        if !self.local.outbox.admit_acks() {
            return self.local.ignore_verdicts(verdicts.len(), results);
        }
        let start = results.len();
        let others = self.settle_own(verdicts, results);
        let mut replies = Vec::new();
        for shard in others.iter() {
            let part = verdicts.iter().filter(|it| self.delivered_by(it.0) == Some(shard));
            // The leader of a shard's link may run an earlier release, which has only `settle_at`.
            let (ended, request) =
                if let Some(handles) = as_acks(part.clone()).filter(|_| self.is_at_home()) {
                    let mut bytes = Vec::new();
                    put_handles(&mut bytes, handles.clone());
                    (
                        handles.map(Selector::One).collect(),
                        Acknowledge { handles: Bytes::new(&bytes) }.request(),
                    )
                } else {
                    let sent: Vec<_> = part.map(|it| self.to_send(*it)).collect();
                    (ended_by(&sent), Settle { verdicts: sent }.request())
                };
            let link = self.role.links().and_then(|links| links.open.get(&shard));
            replies
                .extend(link.and_then(|link| Some((shard, link.settle(&request, ended, true)?))));
        }
        for (shard, pending) in replies {
            let reply = pending.reply().await.and_then(|bytes| decode_reply(&bytes));
            let mut reply = reply.map(Vec::into_iter);
            for ((selector, ..), result) in verdicts.iter().zip(&mut results[start..]) {
                if self.delivered_by(*selector) == Some(shard) {
                    let next = reply.as_mut().map_err(|refusal| *refusal).map(Iterator::next);
                    // Only `acknowledge_at` omits results, and only its last successes.
                    *result = next.and_then(|it| it.unwrap_or(Ok(1)));
                }
            }
        }
    }

    /// Returns a ticket that covers `here` and the acks that were sent to other shards.
    pub(crate) fn sync_linked(&mut self, here: Ticket) -> Ticket {
        let Some(links) = self.role.links_mut() else { return here };
        let unsynced = std::mem::take(&mut links.unsynced);
        let open =
            links.open.iter().filter(|(shard, it)| unsynced.has(**shard) && !it.is_dormant());
        let parts: Vec<_> = open.map(|(_, link)| link.barrier(true)).collect();
        self.local.outbox.join(Some(here), &parts)
    }

    #[inline]
    pub(crate) fn settle(
        &mut self,
        verdicts: &[(Selector, Verdict)],
        results: &mut Vec<Result<u32, Refusal>>,
    ) {
        if !self.has_links() {
            return self.local.settle(verdicts, results);
        }
        let verdicts: Vec<_> = verdicts.iter().map(|it| (it.0, it.1, "")).collect();
        self.settle_with_reason(&verdicts, results);
    }

    pub(crate) fn prefer_retry_delay(&self, verdicts: &mut [(Selector, Verdict)]) {
        if !self.has_links() {
            return self.local.prefer_retry_delay(verdicts);
        }
        for it in verdicts.iter_mut().filter(|it| matches!(it.1, Verdict::NackFor(_))) {
            if self.is_elsewhere(it.0) {
                self.note_fallback(it.0);
            } else {
                self.local.prefer_retry_delay(std::slice::from_mut(it));
            }
        }
    }

    pub(crate) fn is_unacked(&self, handle: Handle) -> bool {
        self.is_elsewhere(Selector::One(handle)) || self.local.is_unacked(handle)
    }

    pub(crate) fn is_orphan(&self, handle: Handle) -> bool {
        !self.is_elsewhere(Selector::One(handle)) && self.local.is_orphan(handle)
    }

    pub(crate) fn settles_synced(&mut self) -> Result<Ticket, Refusal> {
        self.local.settles_synced().map(|ticket| self.sync_linked(ticket))
    }

    pub(crate) async fn settles_logged(&mut self) -> Result<Ticket, Refusal> {
        self.local.settles_logged().await.map(|ticket| self.sync_linked(ticket))
    }

    pub(crate) async fn sync_settles(&mut self) -> Result<(), Refusal> {
        let ticket = self.settles_logged().await?;
        self.local.outbox.committed(ticket).await
    }
}

impl ShardSession {
    /// Hides the error for a delivery that the previous leader may have ended for this request.
    fn unless_repeated(&self, result: Result<u32, Refusal>) -> Result<u32, Refusal> {
        if result == Err(Refusal::NotOpen) && self.may_be_repeated() { Ok(1) } else { result }
    }

    /// Completes the verdicts that a link has brought.
    pub(super) fn with_retry_delays<'a>(
        &self,
        sent: Vec<Sent<'a>>,
    ) -> Vec<(Selector, Verdict, &'a str)> {
        let complete = |(selector, verdict, text, is_fallback)| {
            let selector = self.current_selector(selector);
            let mut one = [(selector, verdict)];
            if is_fallback {
                self.prefer_retry_delay(&mut one);
            }
            (selector, one[0].1, text)
        };
        sent.into_iter().map(complete).collect()
    }

    /// Applies the acks that a link has brought.
    pub(crate) fn acknowledge_all(&mut self, mut fields: Fields<'_>) -> Vec<Result<u32, Refusal>> {
        let next = || Some(Handle { seq: fields.u64()?, lease: Lease(fields.u64()?) });
        let ack = |it| (self.current_selector(Selector::One(it)), (Verdict::Ack, ""));
        let verdicts: Vec<_> = std::iter::from_fn(next).map(ack).collect();
        let mut results = Vec::with_capacity(verdicts.len());
        self.settle_each(verdicts.into_iter(), &mut results);
        results
    }
}
