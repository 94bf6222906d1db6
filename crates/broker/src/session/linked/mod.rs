//! The part of a session that uses other shards.
//!
//! A client's session runs on its *home* shard, and opens a link to another shard when it first
//! needs it. The session at the other end is an ordinary one that never routes further.
//!
//! - `spread.rs` publishes a batch on its shards. `part.rs` publishes one shard's part, and
//!   `batch.rs` encodes it for a link.
//! - `consume.rs` subscribes and claims, and `settle.rs` acknowledges.
//! - `commit.rs` runs a transaction on one shard.
//! - `restore.rs` restores the leader's session for a node's home after a leader change.

pub(crate) mod batch;
pub(crate) mod commit;
pub(crate) mod consume;
pub(crate) mod part;
mod restore;
pub(crate) mod settle;
mod spread;

use super::Session;
use super::call::{Call, Place};
use super::links::{Connection, Links, Spread};
use crate::delivery::link::{Ending, Hello, Link, Reply, Request, decode_reply};
use crate::delivery::outbox::Outbox;
use crate::session::linked::consume::BeginDeliveries;
use crate::session::linked::consume::Configure;
use crate::sharding::partition::{Boxed, Partition};
use courant_engine::Refusal;
use courant_engine::internal::{DELAYED, RECEIPTS};
use courant_engine::partition::ShardSet;
use courant_storage::Ticket;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, OnceLock};

impl Links {
    /// Returns the link to a shard, which is opened if necessary.
    pub(crate) fn to(&mut self, shard: u16, outbox: &Arc<Outbox>) -> &Arc<Link> {
        let Self { partition, hello, streams, connection, credit, counts_every_return, .. } = self;
        self.open.entry(shard).or_insert_with(|| {
            let hello = Hello { connection: connection.get().map(|it| it.id), ..hello.clone() };
            let partition = &*partition;
            let open = |first: Option<&Link>, outbox: &Arc<Outbox>| match &*streams {
                Some(all) => all[usize::from(shard)].open(hello.clone(), first, outbox.clone()),
                None => Link::open(partition, shard, &hello, Some(outbox.clone())),
            };
            let mut anchors = connection.get().map(|it| (it.anchors.lock(), &it.outbox));
            let anchor = anchors.as_mut().and_then(|(anchors, outbox)| {
                Some(&*anchors.as_mut()?.entry(shard).or_insert_with(|| open(None, outbox)))
            });
            let link = Arc::new(open(anchor, outbox));
            if *credit != (None, None) || *counts_every_return {
                link.configure(
                    &Configure { credit: *credit, counts_every_return: *counts_every_return }
                        .request(),
                );
            }
            link
        })
    }

    /// Passes changed settings on to the open links.
    pub(super) fn configure(&self) {
        let request =
            Configure { credit: self.credit, counts_every_return: self.counts_every_return }
                .request();
        self.open.values().for_each(|link| link.configure(&request));
    }
}

impl Session {
    /// Lets the session use other shards, if there are any. `first` is the first session of its
    /// connection, if it is a further one.
    pub(crate) fn enable_links(&mut self, first: Option<&Self>) {
        let Some(partition) = self.shard.partition.get().cloned() else { return };
        let Some(mut hello) = self.hello() else { return };
        hello.channel = self.outbox.channel;
        hello.carriers = [self.outbox.carriers(), &[partition.shards.node()]].concat();
        let streams = self.shard.home_streams.get().cloned();
        let shared = first.and_then(|first| {
            let start = || {
                let random = RandomState::new();
                let (id, outbox) = ((random.hash_one(0), random.hash_one(1)), first.outbox.clone());
                Arc::new(Connection { id, outbox, anchors: Mutex::new(Some(BTreeMap::new())) })
            };
            Some(Arc::clone(first.links.as_ref()?.connection.get_or_init(start)))
        });
        let consuming = first.and_then(|it| Some(Arc::clone(&it.links.as_ref()?.consuming)));
        self.links = Some(Box::new(Links {
            partition,
            hello,
            streams,
            open: BTreeMap::new(),
            connection: shared.map_or_else(OnceLock::new, OnceLock::from),
            consuming: consuming.unwrap_or_default(),
            published: Ticket::default(),
            unsynced: ShardSet::NONE,
            begun: ShardSet::NONE,
            spread: Spread::default(),
            shard_count: 0,
            fallbacks: Mutex::default(),
            credit: (None, None),
            counts_every_return: false,
            ignores_orphans: false,
            publishes_locally: false,
        }));
    }

    /// Opens the link of a home's client to shard 0, which lists and limits the connections.
    pub(crate) fn open_client_link(&mut self, first: Option<&Self>) {
        let Some(links) = &mut self.links else { return };
        let Some(stream) = links.streams.as_ref().and_then(|all| all.first()) else { return };
        let handshake = self.outbox.handshake.clone();
        let hello = Hello { is_connection: first.is_none(), handshake, ..links.hello.clone() };
        let first = first.and_then(Self::link_of_home).map(|it| &**it);
        links.open.insert(0, Arc::new(stream.open(hello, first, Arc::clone(&self.outbox))));
    }

    fn hello(&self) -> Option<Hello> {
        let engine = &self.shard.lock().engine;
        let (principal, _, namespace) = engine.principal_of(self.id)?;
        let mut hello = Hello::of(namespace.as_str(), &principal, self.outbox.client());
        hello.credential.clone_from(&self.reporter.party.credential);
        let (mut connection, partition) =
            (engine.connection_of(self.id), self.shard.partition.get()?);
        if partition.is_home() {
            // The lists of several shards need an ID that no other node uses.
            connection.0.generation ^= u32::try_from(partition.shards.node() >> 32).unwrap_or(0);
        }
        hello.home = Some((self.local_shard(), connection));
        Some(hello)
    }

    /// Returns true if the broker is one of several shards.
    pub fn is_sharded(&self) -> bool {
        self.shard.partition.get().is_some()
    }

    /// Returns true if the session is on the home of a node, so that the leaders have all its data.
    #[doc(hidden)]
    pub fn is_at_home(&self) -> bool {
        self.shard.home_streams.get().is_some()
    }

    /// Returns the link to shard 0, if this is the session of a home's client.
    pub(crate) fn link_of_home(&self) -> Option<&Arc<Link>> {
        self.links.as_ref().filter(|it| it.streams.is_some())?.open.get(&0)
    }

    /// Returns the shard that lists the session's connection.
    pub(crate) fn local_shard(&self) -> u16 {
        if self.is_at_home() { 0 } else { self.here() }
    }

    /// Waits until the leader has started its session for one on a home.
    pub(crate) fn admitted(&self) -> impl Future<Output = Result<(), Refusal>> + Send {
        let link = self.link_of_home();
        async move {
            let Some(link) = link else { return Err(Refusal::Closing) };
            link.call(BeginDeliveries.request()).await?;
            link.end_handshake()
        }
    }

    /// Returns true if the session serves a link from another shard.
    pub(crate) fn is_link(&self) -> bool {
        self.links.is_none() && self.is_sharded()
    }

    /// Returns the number of the session's own shard.
    pub fn here(&self) -> u16 {
        self.shard.partition.get().map_or(0, |it| it.shard)
    }

    /// Returns all shards.
    #[doc(hidden)]
    pub fn shards(&self) -> ShardSet {
        ShardSet::all(self.shard.partition.get().map_or(1, Partition::count))
    }

    /// Returns false if this node knows of no leader of a shard.
    #[doc(hidden)]
    pub fn has_leader(&self, shard: u16) -> bool {
        self.shard.partition.get().is_none_or(|it| it.shards.has_leader(shard))
    }

    /// Returns the shard that a name belongs to.
    pub(crate) fn shard_of(&self, name: &str) -> u16 {
        match self.shard.partition.get() {
            Some(it) if name.starts_with(DELAYED) || name.starts_with(RECEIPTS) => it.shard,
            Some(it) => it.owner(&self.reporter.party.namespace, name),
            None => 0,
        }
    }

    /// Returns true if a name belongs to this shard. It is false for the copy of an exchange.
    pub fn is_own(&self, name: &str) -> bool {
        self.shard_of(name) == self.here()
    }

    /// Returns the owner of a name if an operation on it has to be sent there.
    #[inline]
    pub(crate) fn other_shard(&self, name: &str) -> Option<u16> {
        self.links.as_ref()?;
        Some(self.shard_of(name)).filter(|shard| *shard != self.here())
    }

    /// Returns the shard on which an operation on a name runs.
    pub fn owner(&self, name: &str) -> u16 {
        self.other_shard(name).unwrap_or_else(|| self.here())
    }

    /// Returns the link to another shard, or `None` if the session cannot use that shard.
    pub(crate) fn link(&mut self, shard: u16) -> Option<&Arc<Link>> {
        let links = self.links.as_mut().filter(|_| self.is_open)?;
        links.partition.others().has(shard).then(|| links.to(shard, &self.outbox))
    }

    /// Calls a method on shard 0 without waiting. It is repeated until its effect is committed.
    pub(crate) fn notify_until_committed<R>(&mut self, request: &Request<R>) {
        self.links.iter_mut().for_each(|links| links.unsynced = links.unsynced.with(0));
        self.link(0).map(|link| link.settle(request, Vec::new(), false));
    }

    /// Runs a call in its place. The error means that the link to that shard has failed.
    pub(crate) fn call<'a, C: Call + 'a>(
        &'a mut self,
        call: C,
    ) -> Boxed<'a, Result<C::Reply, Refusal>> {
        self.call_on(self.shard_for(call.place()), call)
    }

    /// Like [`Self::call`], on a shard that the caller has chosen.
    pub(crate) fn call_on<'a, C: Call + 'a>(
        &'a mut self,
        shard: u16,
        call: C,
    ) -> Boxed<'a, Result<C::Reply, Refusal>> {
        if shard == self.here() {
            return Box::pin(async move { Ok(call.run(self).await) });
        }
        self.send_call(shard, call.request())
    }

    /// Like [`Self::call`], for a call that can create a name. While shards are being added, it
    /// waits until that name has an owner.
    pub(crate) fn call_retrying<'a, C: Call + Clone + 'a>(
        &'a mut self,
        call: C,
    ) -> Boxed<'a, Result<C::Reply, Refusal>> {
        Box::pin(async move {
            let mut retries = 0;
            loop {
                let reply = self.call(call.clone()).await?;
                let Some(refusal) = reply.error() else { return Ok(reply) };
                if !self.retries_after(refusal, &mut retries).await {
                    return Ok(reply);
                }
            }
        })
    }

    fn shard_for(&self, place: Place<'_>) -> u16 {
        match place {
            Place::OwnerOf(name) => self.owner(name),
            Place::Shard(shard) => shard,
            Place::Connection => self.local_shard(),
            Place::Each => self.here(),
        }
    }

    /// Sends a call over the session's link to another shard.
    fn send_call<R: Reply>(
        &mut self,
        shard: u16,
        request: Request<R>,
    ) -> Boxed<'static, Result<R, Refusal>> {
        if let Some(links) = &mut self.links {
            links.unsynced = links.unsynced.with(shard);
        }
        let failure = if self.is_open { Refusal::CrossShard } else { Refusal::Closing };
        let (stake, job_queues) = (self.linked_stake, self.job_queues.clone());
        let link = self.link(shard).inspect(|link| link.set_stake(stake, &job_queues));
        let reply = link.map(|link| link.call(request));
        Box::pin(async move { reply.ok_or(failure)?.await })
    }

    /// Calls a method on all other shards as this user. A shard that does not respond in time has
    /// an error as its result, and does not close the session.
    pub(crate) fn gather<R: DeserializeOwned + Send + 'static>(
        &self,
        request: Request<R>,
    ) -> Boxed<'_, Vec<(u16, Result<R, Refusal>)>> {
        self.gather_from(self.shards(), request)
    }

    /// Like [`Self::gather`], for those of `shards` that are not this one.
    pub(crate) fn gather_from<R: DeserializeOwned + Send + 'static>(
        &self,
        shards: ShardSet,
        request: Request<R>,
    ) -> Boxed<'_, Vec<(u16, Result<R, Refusal>)>> {
        Box::pin(async move {
            let Some(Links { partition, hello, open, .. }) = self.links.as_deref() else {
                return Vec::new();
            };
            let hello = Hello { home: None, ..hello.clone() };
            let Request { name, arguments, .. } = request;
            let replies =
                partition.gather_encoded(shards, (hello, open), name, arguments.as_deref()).await;
            replies
                .into_iter()
                .map(|(shard, reply)| (shard, reply.and_then(|bytes| decode_reply(&bytes))))
                .collect()
        })
    }

    /// Waits until the other shards have handled all requests so far, and have sent the deliveries
    /// that came before. It returns early if the session ends.
    pub async fn sync_links(&mut self) {
        let Some(links) = &self.links else { return };
        let intact = links.open.values().filter(|link| !link.is_broken() && !link.is_dormant());
        let parts: Vec<_> = intact.map(|link| link.barrier(false)).collect();
        if self.is_open && !parts.is_empty() {
            let _ = Box::pin(self.outbox.committed(self.outbox.join(None, &parts))).await;
        }
    }

    /// Ends the sessions on other shards.
    pub(super) fn end_links(&mut self, ending: Ending) {
        let Some(links) = &self.links else { return };
        links.open.values().for_each(|link| link.end(ending));
        drop(self.take_anchors());
    }

    /// Takes the links that keep the exclusive queues, if this is the connection's first session.
    fn take_anchors(&self) -> Option<BTreeMap<u16, Link>> {
        let connection = self.links.as_ref()?.connection.get()?;
        Arc::ptr_eq(&connection.outbox, &self.outbox).then(|| connection.anchors.lock().take())?
    }

    /// Like [`Self::close`], but also waits until other shards have released what the session held.
    pub async fn close_and_wait(&mut self) {
        let anchors = self.take_anchors().unwrap_or_default();
        let routes_version = self.shard.routes.changes();
        self.close();
        for link in anchors.values() {
            link.end(Ending::Close);
        }
        Box::pin(self.report_ended_queues(routes_version)).await;
        let Some(links) = &self.links else { return };
        let all: Vec<_> = links.open.values().map(|it| &**it).chain(anchors.values()).collect();
        for link in all {
            Box::pin(link.released()).await;
        }
    }
}
