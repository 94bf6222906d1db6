//! Transactions of a session that can open links. An atomic commit is one append to one log, so
//! all its messages and acks must concern the same shard.

use super::Router;
use super::settle::{Sent, ended_by};
use super::split_commit::Split;
use crate::delivery::link::Reply;
use crate::delivery::link::frame::Fields;
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use crate::session::local::batch::{Received, put_messages, put_outcomes, read_outcome};
use crate::session::local::output::Confirms;
use crate::session::local::publish::{DestinationId, Outgoing, Published};
use crate::session::local::transaction::{Targets, TransactionError, With};
use crate::session::local::way::{Outcome, Way};
use courant_engine::partition::ShardSet;
use courant_engine::{Handle, Properties, Refusal, RouteBy, Selector, Verdict};
use serde::{Deserialize, Serialize};
use serde_bytes::{ByteBuf, Bytes};
use std::sync::atomic::Ordering::Relaxed;

/// The encoded outcomes of a transaction, and the rejected operation if there is one.
type CommitReply = (ByteBuf, Result<(), (usize, Refusal)>);

impl Reply for CommitReply {}

/// Commits a transaction, with the deliveries of `queue` or else those of the session.
#[derive(Serialize, Deserialize)]
pub(crate) struct Commit<'a> {
    #[serde(borrow)]
    messages: &'a Bytes,
    #[serde(borrow)]
    queue: Option<&'a str>,
    #[serde(borrow)]
    verdicts: Vec<Sent<'a>>,
    ignores_orphans: bool,
}

impl Call for Commit<'_> {
    const NAME: &'static str = "commit_at";
    type Reply = CommitReply;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::FromStoredOutcome
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session
            .commit_received(
                self.messages,
                (self.queue, self.verdicts, self.ignores_orphans),
                false,
            )
            .await
    }
}

/// Like [`Commit`], but changes nothing.
#[derive(Serialize, Deserialize)]
pub(crate) struct CheckCommit<'a> {
    #[serde(borrow)]
    messages: &'a Bytes,
    #[serde(borrow)]
    verdicts: Vec<Sent<'a>>,
    ignores_orphans: bool,
}

impl Call for CheckCommit<'_> {
    const NAME: &'static str = "check_commit_at";
    type Reply = CommitReply;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session
            .commit_received(self.messages, (None, self.verdicts, self.ignores_orphans), true)
            .await
    }
}

/// Like [`CheckCommit`], with the deliveries of a queue.
#[derive(Serialize, Deserialize)]
pub(crate) struct CheckCommitIn<'a> {
    queue: &'a str,
    #[serde(borrow)]
    messages: &'a Bytes,
    #[serde(borrow)]
    verdicts: Vec<Sent<'a>>,
}

impl Call for CheckCommitIn<'_> {
    const NAME: &'static str = "check_commit_in_at";
    type Reply = CommitReply;

    fn place(&self) -> Place<'_> {
        Place::OwnerOf(self.queue)
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        session.commit_received(self.messages, (Some(self.queue), self.verdicts, false), true).await
    }
}

/// Tells which recipients a shard has for some messages.
#[derive(Serialize, Deserialize)]
pub(crate) struct FindRecipients<'a> {
    #[serde(borrow)]
    messages: &'a Bytes,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Recipients {
    has_queue: bool,
    has_live: bool,
}

impl Call for FindRecipients<'_> {
    const NAME: &'static str = "find_recipients_at";
    type Reply = Option<Recipients>;

    fn place(&self) -> Place<'_> {
        Place::Chosen
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let received = Received::read(session, self.messages)?;
        let mut headers = received.header_buffers();
        let (properties, mut found) = (received.properties(&mut headers), Recipients::default());
        for message in received.messages(&properties) {
            let (known, shard) = (session.known.get(message.to.0 as usize)?, &session.shard);
            let route = known.resolve(&shard.lock().engine, session.id, Some(message.properties));
            // The commit reports the error of a route.
            let Ok(route) = route else { continue };
            let names = (known.text.exchange(), known.text.key());
            found.has_queue |= route.reach() > 0;
            found.has_live |= !shard.router.targets(&route, names).is_empty();
        }
        Some(found)
    }

    async fn run_for_link(self, session: &mut ShardSession) -> Self::Reply {
        let found = self.run(session).await;
        session.forget_destinations();
        found
    }
}

impl Router {
    /// Makes a transaction on another shard skip the acks of deliveries whose queue has been
    /// deleted.
    pub(crate) fn commit_ignores_orphans(&mut self) {
        if let Some(links) = self.role.links_mut() {
            links.ignores_orphans = true;
        }
    }

    /// Commits a transaction on the shard that it concerns.
    pub(crate) async fn commit_linked(
        &mut self,
        batch: &[Outgoing<'_>],
        queue: Option<&str>,
        verdicts: &[(Selector, Verdict)],
        split: Split,
    ) -> Result<(), TransactionError> {
        let rejected = |(place, refusal)| TransactionError { place, refusal };
        self.local.buffers.is_partly_committed = false;
        if self.role.links().is_none_or(|links| links.publishes_locally) {
            return self.local.commit_here(batch, queue, verdicts, false).await;
        }
        let ways = self.ways_of(batch).await.map_err(|refusal| rejected((0, refusal)))?;
        let whole: Vec<_> = batch.iter().copied().zip(&ways).collect();
        let (mut skipped, mut live) = (ShardSet::NONE, ShardSet::NONE);
        let spans = self.shard_of_transaction(&ways, queue, verdicts, skipped).is_err();
        if spans && split == Split::Native {
            (skipped, live) = self.shards_without_queues(&whole).await;
        }
        let may_split = split != Split::Native || self.local.shard.splits_commits.load(Relaxed);
        let shard = match self.shard_of_transaction(&ways, queue, verdicts, skipped) {
            Err(_) if may_split => {
                return self.commit_parts((batch, &ways), (queue, verdicts), split).await;
            }
            found => found.map_err(rejected)?,
        };
        // The committing shard must not count a message that others deliver as unroutable.
        let live = live.without(shard);
        let is_live = |way: &Way| live.iter().any(|it| way.shards.has(it));
        let shared = |way: &Way| Way { shards: way.shards.with(shard), ..way.clone() };
        let ways: Vec<_> =
            ways.iter().map(|it| if is_live(it) { shared(it) } else { it.clone() }).collect();
        let whole: Vec<_> = batch.iter().copied().zip(&ways).collect();
        self.commit_on(shard, &whole, (queue, verdicts), false).await?;
        // Live messages are at most once, so they need not be part of the commit.
        let mut outcomes = std::mem::take(&mut self.local.buffers.outcomes);
        for (message, outcome) in whole.iter().zip(outcomes.iter_mut().flatten()) {
            for other in live.iter().filter(|it| message.1.shards.has(*it)) {
                let sent = self.commit_on(other, &[*message], (None, &[]), false).await;
                let there = sent.ok().and_then(|()| self.local.outcomes().first()?.ok());
                outcome.is_unroutable &= there.is_none_or(|it| it.is_unroutable);
            }
        }
        self.local.buffers.outcomes = outcomes;
        Ok(())
    }

    /// Returns the shards that get messages of a batch for their subscribers, but have no queue for
    /// any of them. Also returns those among them that have a live subscriber for one.
    async fn shards_without_queues(
        &mut self,
        batch: &[(Outgoing<'_>, &Way)],
    ) -> (ShardSet, ShardSet) {
        let certain = |way: &Way| way.plan.as_ref().map_or(way.shards, |it| it.certain_shards());
        let union = |of: &dyn Fn(&Way) -> ShardSet| {
            batch.iter().fold(ShardSet::NONE, |all, (_, way)| all.union(of(way)))
        };
        let (all, certain) = (union(&|way| way.shards), union(&certain));
        let (mut without, mut live) = (ShardSet::NONE, ShardSet::NONE);
        for shard in all.iter().filter(|it| !certain.has(*it)) {
            let part: Vec<_> = batch.iter().copied().filter(|it| it.1.shards.has(shard)).collect();
            let messages = self.encode_for(shard, &part);
            let found =
                self.call_on(shard, FindRecipients { messages: Bytes::new(&messages) }).await;
            if let Ok(Some(Recipients { has_queue: false, has_live })) = found {
                without = without.with(shard);
                live = if has_live { live.with(shard) } else { live };
            }
        }
        (without, live)
    }

    fn encode_for(&self, shard: u16, batch: &[(Outgoing<'_>, &Way)]) -> ByteBuf {
        let (mut messages, shares) = (ByteBuf::new(), batch.iter().map(|it| (&it.0, it.1, None)));
        let ShardSession { known, shard: own, .. } = &self.local;
        put_messages(&mut messages, known, &own.clock, (shard, |_: &str| true), shares);
        messages
    }

    /// Commits operations on one shard. A dry run only checks them.
    pub(crate) async fn commit_on(
        &mut self,
        shard: u16,
        batch: &[(Outgoing<'_>, &Way)],
        (queue, verdicts): (Option<&str>, &[(Selector, Verdict)]),
        is_dry_run: bool,
    ) -> Result<(), TransactionError> {
        let rejected = |(place, refusal)| TransactionError { place, refusal };
        if shard == self.local.here() {
            let batch: Vec<_> = batch.iter().map(|it| self.local.own_part(&it.0, it.1)).collect();
            return self.local.commit_here(&batch, queue, verdicts, is_dry_run).await;
        }
        let messages = self.encode_for(shard, batch);
        let verdicts: Vec<_> = verdicts.iter().map(|it| self.to_send((it.0, it.1, ""))).collect();
        let ended = ended_by(&verdicts);
        let ignores_orphans = self.role.links().is_some_and(|links| links.ignores_orphans);
        let messages = Bytes::new(&messages);
        let reply = match (is_dry_run, queue) {
            (true, None) => {
                self.call_on(shard, CheckCommit { messages, verdicts, ignores_orphans })
            }
            (true, Some(queue)) => self.call(CheckCommitIn { queue, messages, verdicts }),
            _ => self.call_on(shard, Commit { messages, queue, verdicts, ignores_orphans }),
        };
        let (outcomes, done) = reply.await.map_err(|refusal| rejected((0, refusal)))?;
        self.link(shard).filter(|_| done.is_ok() && !is_dry_run).inspect(|it| it.forget(&ended));
        let mut fields = Fields(&outcomes);
        self.local.buffers.partial.clear();
        self.local.buffers.outcomes.clear();
        self.local
            .buffers
            .outcomes
            .extend(std::iter::from_fn(|| Some(read_outcome(&mut fields)?.result)));
        if let Err((place, Refusal::NotAllowed)) = done
            && let Some((message, _)) = batch.get(place)
        {
            self.local.recall_denial(message.to);
        }
        done.map_err(rejected)
    }

    /// Returns the one shard of a transaction, or the first operation that needs another. The
    /// `skipped` shards do not count as recipients.
    fn shard_of_transaction(
        &self,
        ways: &[Way],
        queue: Option<&str>,
        verdicts: &[(Selector, Verdict)],
        skipped: ShardSet,
    ) -> Result<u16, (usize, Refusal)> {
        let here = self.local.here();
        // Any shard can check a message that has no recipient.
        let messages = ways.iter().map(|it| it.plan.as_ref().map_or(it.shards, |it| it.shards()));
        let messages = messages.map(|all| all.iter().filter(|it| !skipped.has(*it)).collect());
        let of_queue = queue.map(|name| self.owner(name));
        let of_verdict = |it: &(Selector, Verdict)| {
            ShardSet::of(of_queue.or_else(|| self.delivered_by(it.0)).unwrap_or(here))
        };
        // The acks come first, so that the error names a destination if there is one.
        let acks = (ways.len()..).zip(verdicts.iter().map(of_verdict));
        let mut all = ShardSet::NONE;
        for (place, shards) in acks.chain(messages.enumerate()) {
            all = all.union(shards);
            if all.len() > 1 {
                return Err((place, Refusal::CrossShard));
            }
        }
        Ok(all.iter().next().or(of_queue).or(ways.first().map(|it| it.first)).unwrap_or(here))
    }

    /// Returns the queues that a message would enter now.
    pub(crate) fn find_targets(
        &self,
        to: DestinationId,
        properties: &Properties<'_>,
    ) -> Result<Targets, Refusal> {
        let known = self.local.known.get(to.0 as usize).ok_or(Refusal::NoSuchQueue)?;
        let is_local = self.stays_here(known);
        let engine = &self.local.shard.lock().engine;
        let targets = if is_local {
            known
                .resolve(engine, self.local.id, Some(properties))
                .map(|it| Targets(it.queues().collect()))
        } else if known.is_routed() && self.local.shard.can_route() {
            // The routing table can at least tell whether the exchange accepts messages. The
            // engine of a home has no namespaces, so it cannot make this plan by itself.
            let (to, by) = (known.publish(), RouteBy::default());
            let plan = engine.plan(&self.local.reporter.party.namespace, to, by);
            let route = engine.resolve_by(self.local.id, to, RouteBy { plan: plan.as_ref(), ..by });
            route.and(Err(Refusal::CrossShard))
        } else {
            Err(Refusal::CrossShard)
        };
        // A denial is reported when the message is published.
        engine.last_denial(self.local.id).take();
        targets
    }

    /// Atomically publishes messages and acks, nacks or rejects deliveries.
    pub(crate) async fn commit(
        &mut self,
        batch: &[Outgoing<'_>],
        verdicts: &[(Selector, Verdict)],
    ) -> Result<(), TransactionError> {
        if self.has_links() {
            return Box::pin(self.commit_linked(batch, None, verdicts, Split::Native)).await;
        }
        self.local.commit_here(batch, None, verdicts, false).await
    }

    /// Like `commit`, but may return before the sync.
    pub(crate) async fn start_commit(
        &mut self,
        batch: &[Outgoing<'_>],
        verdicts: &[(Selector, Verdict)],
        split: Split,
    ) -> Result<(), TransactionError> {
        self.local.set_confirms(Confirms::Awaited);
        if self.has_links() {
            return Box::pin(self.commit_linked(batch, None, verdicts, split)).await;
        }
        let appended =
            self.local.append_commit(batch, verdicts, With::Settles(verdicts.to_vec())).await;
        appended.map(|()| self.local.outbox.hold_replies(self.local.last_ticket))
    }

    /// Like `commit`, for the unacked deliveries of a queue, whichever session holds them.
    pub(crate) async fn commit_in(
        &mut self,
        batch: &[Outgoing<'_>],
        queue: &str,
        verdicts: &[(Handle, Verdict)],
    ) -> Result<(), TransactionError> {
        let verdicts: Vec<_> = verdicts.iter().map(|it| (Selector::One(it.0), it.1)).collect();
        if self.has_links() {
            return Box::pin(self.commit_linked(batch, Some(queue), &verdicts, Split::Native))
                .await;
        }
        self.local.commit_here(batch, Some(queue), &verdicts, false).await
    }
}

impl ShardSession {
    async fn commit_received(
        &mut self,
        messages: &[u8],
        (queue, verdicts, ignores_orphans): (Option<&str>, Vec<Sent<'_>>, bool),
        is_dry_run: bool,
    ) -> CommitReply {
        let Some(received) = Received::read(self, messages) else {
            return (ByteBuf::new(), Err((0, Refusal::NotSupported)));
        };
        let mut headers = received.header_buffers();
        let properties = received.properties(&mut headers);
        let batch = received.messages(&properties);
        let verdicts = self.with_retry_delays(verdicts).into_iter().map(|it| (it.0, it.1));
        let is_moot = |it| matches!(it, Selector::One(handle) if self.is_orphan(handle));
        let verdicts: Vec<_> = verdicts.filter(|it| !(ignores_orphans && is_moot(it.0))).collect();
        let mut encoded = Vec::new();
        let (outcome_log, stored) = self.begin_outcome_log(batch.len());
        self.buffers.outcome_log = outcome_log;
        if let Some(outcomes) = stored {
            // The previous leader has committed this, but a reject only starts a move.
            if queue.is_none() {
                self.settle(&verdicts, &mut Vec::new());
            }
            put_outcomes(&mut encoded, &outcomes);
            return (encoded.into(), Ok(()));
        }
        let done = self.commit_here(&batch, queue, &verdicts, is_dry_run).await;
        let outcome = |result: &Result<Published, Refusal>| Outcome {
            result: result.map(|it| Published { after: None, ..it }),
            is_partial: false,
        };
        put_outcomes(&mut encoded, &self.outcomes().iter().map(outcome).collect::<Vec<_>>());
        self.forget_destinations();
        (encoded.into(), done.map_err(|it| (it.place, it.refusal)))
    }
}
