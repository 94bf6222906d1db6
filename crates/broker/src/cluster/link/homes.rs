//! The leader's side of the homes. A term starts by waiting for all that have joined, and restores
//! their sessions before it delivers anything.

use super::server::append;
use super::stream::{Attached, Links};
use crate::broker::Broker;
use crate::clock::Stopwatch;
use crate::delivery::link::decode;
use crate::delivery::link::frame::{self, Reader, Writer, stream};
use crate::delivery::link::journal::{LinkState, Unacked};
use crate::delivery::link::stream::Open;
use crate::delivery::partition::Tunnel;
use crate::platform::tasks;
use crate::session::local::outcome_log::home_record;
use crate::shard::Shard;
use crate::shard::phase::Phase;
use bytes::Bytes;
use courant_engine::{HOME_FORMAT, Home, HomeChange, Record, Refusal};
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{sleep, timeout};

/// How long a new leader waits for the home of a node that is offline.
const OFFLINE_WAIT_MS: u64 = 250;
/// The same for a node that is running.
const RUNNING_WAIT_MS: u64 = 5_000;
const POLL: Duration = Duration::from_millis(2);

/// Serves the homes of a cluster for one leadership term.
pub struct Homes {
    broker: Broker,
    /// `None` once no more homes can resume.
    waiting: Mutex<Option<Waiting>>,
    news: Notify,
}

#[derive(Default)]
struct Waiting {
    arrivals: BTreeMap<u64, Arrival>,
    /// The nodes whose earlier homes have ended by themselves.
    joining: BTreeSet<u64>,
}

/// A home that is ready to resume.
struct Arrival {
    links: Links,
    states: Vec<LinkState>,
    done: oneshot::Sender<(Links, Vec<Attached>)>,
}

/// Keeps only the last delivery of each message. A snooze does not raise the attempt number.
fn drop_earlier_deliveries(arrivals: &mut BTreeMap<u64, Arrival>) {
    let key = |it: &Unacked| (it.holder.queue, it.handle.seq);
    let rank = |it: &Unacked| (it.attempt, !it.is_snoozed);
    let mut latest = HashMap::new();
    for it in arrivals.values().flat_map(|it| &it.states).flat_map(|it| &it.unacked) {
        let best = latest.entry(key(it)).or_default();
        *best = rank(it).max(*best);
    }
    for state in arrivals.values_mut().flat_map(|it| &mut it.states) {
        state.unacked.retain(|it| latest.get(&key(it)) == Some(&rank(it)));
    }
}

impl Homes {
    /// Prepares to accept streams. The broker delivers nothing until [`Self::resume`] has returned.
    pub fn new(broker: Broker) -> Arc<Self> {
        let waiting = (broker.shard().phase() == Phase::Resuming).then(Waiting::default);
        Arc::new(Self { broker, waiting: Mutex::new(waiting), news: Notify::new() })
    }

    fn shard(&self) -> &Shard {
        self.broker.shard()
    }

    /// Waits for the homes of earlier terms, restores their sessions, and ends those that do not
    /// come. `is_running` tells whether the process with an ID still responds.
    pub async fn resume(&self, is_running: &(dyn Fn(u64) -> bool + Sync)) {
        let (joined, watch) = (self.shard().lock().engine.homes().clone(), Stopwatch::start());
        let is_awaited = |waiting: &Waiting, home: &u64, node: u64| {
            let limit_ms = if is_running(node) { RUNNING_WAIT_MS } else { OFFLINE_WAIT_MS };
            !waiting.arrivals.contains_key(home)
                && !waiting.joining.contains(&node)
                && watch.passed_ms() < limit_ms
        };
        let is_open =
            |waiting: &Waiting| joined.iter().any(|it| is_awaited(waiting, it.0, it.1.node));
        while self.waiting.lock().as_ref().is_some_and(is_open) {
            let _ = timeout(10 * POLL, self.news.notified()).await;
        }
        let Some(Waiting { mut arrivals, .. }) = self.waiting.lock().take() else { return };
        let absent = joined.keys().filter(|home| !arrivals.contains_key(home));
        let mut records: Vec<_> = absent.map(|id| home_record(*id, HomeChange::Ended)).collect();
        let (has_absent, mut may_load) = (!records.is_empty(), true);
        drop_earlier_deliveries(&mut arrivals);
        let mut resumed = Vec::new();
        for (home, Arrival { mut links, states, done }) in arrivals {
            let Home { handled: mut stored, owners, .. } =
                joined.get(&home).cloned().unwrap_or_default();
            let mut owned = HashMap::<_, Vec<_>>::new();
            for (queue, link) in owners {
                owned.entry(link).or_default().push(queue);
            }
            let mut restored = Vec::new();
            for state in states {
                let (stored, owned) = (stored.remove(&state.id), owned.remove(&state.id));
                let link = links.restore(state, stored, owned.unwrap_or_default(), &mut may_load);
                restored.extend(link.await);
            }
            records
                .extend(stored.into_keys().map(|it| home_record(home, HomeChange::Unlinked(it))));
            resumed.push((done, (links, restored)));
        }
        if has_absent || !may_load {
            records.push(Record::CutShort { below: self.shard().lock().engine.next_seq() });
        }
        if !records.is_empty() {
            let _ = self.commit(&records).await;
        }
        // No new message may enter an abandoned queue, or follow a binding that has been revoked.
        let has_changes = self.shard().update(|state| {
            state.engine.end_abandoned_queues(!resumed.is_empty());
            let has_changes = state.engine.has_settles();
            self.shard().flush_settles(state);
            has_changes
        });
        if has_changes == Ok(true) {
            let _ = self.commit(&[]).await;
        }
        self.shard().enter(Phase::Serving);
        let now_ms = self.shard().clock.now_ms();
        let _ = self.shard().update(|state| {
            // The previous leader may have confirmed a purge without logging its removals.
            while state.engine.work(now_ms, &mut state.effects) {}
            state.is_resuming = false;
        });
        for (done, result) in resumed {
            drop(done.send(result));
        }
    }

    async fn commit(&self, records: &[Record<'_>]) -> Result<(), Refusal> {
        let ticket = append(self.shard(), records).await?;
        while self.shard().lock().applied < ticket {
            if self.shard().phase() == Phase::Ended {
                return Err(Refusal::Closing);
            }
            sleep(POLL).await;
        }
        Ok(())
    }

    /// Serves one stream from a home, and returns its end of the connection.
    pub fn accept(self: &Arc<Self>) -> Tunnel {
        let ((requests, incoming), (outgoing, responses)) =
            (mpsc::channel(super::CHUNKS), mpsc::channel(super::CHUNKS));
        let (this, writer) = (Arc::clone(self), Arc::<Writer>::default());
        let mut phase = self.shard().phase.subscribe();
        let sender = Arc::clone(&writer);
        tasks::spawn_on(self.broker.runtime(), async move { sender.run(outgoing).await });
        tasks::spawn_on(self.broker.runtime(), async move {
            let serve = AssertUnwindSafe(this.serve(Reader::new(incoming), &writer));
            tokio::select! {
                _ = serve.catch_unwind() => {}
                () = async { drop(phase.wait_for(|it| *it == Phase::Ended).await) } => {}
            }
            writer.close();
        });
        Tunnel { requests, responses }
    }

    async fn serve(&self, mut reader: Reader, writer: &Arc<Writer>) -> Option<()> {
        let mut frames: Bytes = reader.next().await?;
        let (_, open) = frame::take(&mut frames).filter(|(kind, _)| *kind == stream::OPEN)?;
        let open = decode(&open)?;
        let links = Links::new(self.broker.clone(), &open, Arc::clone(writer));
        let Open { home, node, links: states, .. } = open;
        let admitted = match states {
            Some(states) => self.wait_for_resume((home, node), links, states).await,
            None => self.join(home, node).await.map(|()| (links, Vec::new())),
        };
        let tell = |verdict| writer.frame(verdict, |_| {});
        let (mut links, restored) = match admitted {
            Ok(admitted) => admitted,
            Err(verdict) => return verdict.map(tell),
        };
        links.run(restored, frames, reader).await;
        // This precedes the deletion of its queues, so that it cannot resume without them.
        let is_ended = self.shard().phase() == Phase::Serving
            && links.during(self.commit(&[home_record(home, HomeChange::Ended)])).await.is_ok();
        links.close().await;
        is_ended.then(|| tell(stream::ENDED))
    }

    /// Waits until the sessions of a home are restored. The error is the frame for the home, or
    /// `None` if it should try again.
    async fn wait_for_resume(
        &self,
        (home, node): (u64, u64),
        links: Links,
        states: Vec<LinkState>,
    ) -> Result<(Links, Vec<Attached>), Option<u8>> {
        let is_known =
            self.shard().lock().engine.homes().get(&home).is_some_and(|it| it.node == node);
        let (done, restored) = oneshot::channel();
        match self.waiting.lock().as_mut().filter(|_| is_known) {
            Some(waiting) => drop(waiting.arrivals.insert(home, Arrival { links, states, done })),
            None if self.shard().phase() > Phase::Serving && is_known => return Err(None),
            None => return Err(Some(stream::ENDED)),
        }
        self.news.notify_one();
        restored.await.map_err(|_| None)
    }

    /// Commits a new home. The error is as for [`Self::wait_for_resume`].
    async fn join(&self, home: u64, node: u64) -> Result<(), Option<u8>> {
        let shard = self.shard();
        let check = shard.pushes.format_check.get();
        let is_in_use = shard.lock().engine.has_home_format();
        if !is_in_use && check.is_some_and(|check| check(HOME_FORMAT).is_err()) {
            return Err(Some(stream::UNSUPPORTED));
        }
        self.waiting.lock().as_mut().map(|it| it.joining.insert(node));
        self.news.notify_one();
        drop(shard.phase.subscribe().wait_for(|it| *it >= Phase::Serving).await);
        if shard.phase() != Phase::Serving {
            return Err(None);
        }
        self.commit(&[home_record(home, HomeChange::Joined(node))]).await.map_err(|_| None)
    }
}
