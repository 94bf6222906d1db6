//! The stream from a home to the leader of a shard, which carries the links of all its sessions.
//!
//! When the stream ends, the home opens one to the next leader, and sends it the state of every
//! link and the unanswered requests. A home resumes completely or ends. The stored outcomes of an
//! ended home are gone, so it closes its links instead, and joins again under a new ID. Only
//! dormant links stay, because they have nothing to lose. They start over at the next leader.

use super::frame::{self, Fields, Reader, Writer, stream};
use super::journal::{Journal, LinkState};
use super::{Hello, Link, Shared, encode, events};
use crate::delivery::outbox::Outbox;
use crate::delivery::partition::{Partition, Tunnel};
use crate::error::Refused;
use crate::platform::tasks;
use crate::stats::losses::Losses;
use bytes::Bytes;
use courant_engine::Refusal;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, timeout_at};

/// How long connections stay open without a leader.
pub(crate) const PATIENCE: Duration = Duration::from_secs(10);
/// The shortest time between two reports of denials and drops.
const REPORT_INTERVAL: Duration = Duration::from_millis(10);
/// The pause between two streams.
const RETRY: Duration = Duration::from_millis(5);
/// The same while the cluster has a node that does not support homes.
const UNSUPPORTED_RETRY: Duration = Duration::from_secs(1);

/// Where the transient queues of a home's clients are kept.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransientQueues {
    /// In the log, so they survive a leader change, and are confirmed like durable queues.
    #[default]
    Replicated,
    /// In the leader's memory. A leader change ends them, and the connections that use them.
    Memory,
}

/// The first frame of a stream.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Open {
    pub(crate) home: u64,
    pub(crate) node: u64,
    pub(crate) transient_queues: TransientQueues,
    /// `None` if the home is joining.
    pub(crate) links: Option<Vec<LinkState>>,
}

/// Whether a home can take new connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Status {
    /// It has no leader at the moment.
    Waiting,
    Connected,
    /// A node of the cluster runs an earlier release.
    Unsupported,
    Closed,
}

/// The reports that a home and the leader of shard 0 send to each other.
pub(crate) struct Reports {
    /// The denials and drops of the home's clients, which only a leader's metrics show.
    pub(crate) losses: Arc<Losses>,
    /// Receives the leader's engine time.
    pub(crate) adopt_time: Box<dyn Fn(u64) + Send + Sync>,
}

pub(crate) struct Stream {
    partition: Partition,
    shard: u16,
    transient_queues: TransientQueues,
    /// Set for shard 0.
    reports: Option<Reports>,
    state: Mutex<State>,
    pub(crate) status: watch::Sender<Status>,
}

#[derive(Default)]
struct State {
    last_link: u64,
    links: BTreeMap<u64, Entry>,
    /// Set while new links can open at once.
    connection: Option<Connection>,
    is_closing: bool,
}

struct Entry {
    link: Arc<Shared>,
    /// Passes events to the link's task.
    events: Option<mpsc::Sender<Bytes>>,
}

#[derive(Clone)]
struct Connection {
    writer: Arc<Writer>,
    /// Each link's task holds a clone until it has handled all events.
    running: mpsc::Sender<()>,
}

impl Stream {
    /// Starts to look for the leader.
    pub(crate) fn start(
        partition: Partition,
        shard: u16,
        transient_queues: TransientQueues,
        reports: Option<Reports>,
    ) -> Arc<Self> {
        let (state, status) = (Mutex::default(), watch::Sender::new(Status::Waiting));
        let this = Arc::new(Self { partition, shard, transient_queues, reports, state, status });
        tasks::spawn_on(&this.partition.runtime, Arc::clone(&this).run());
        this
    }

    /// Opens the link of a session. `first` is that of its connection, if it is a further one.
    pub(crate) fn open(
        self: &Arc<Self>,
        hello: Hello,
        first: Option<&Link>,
        outbox: Arc<Outbox>,
    ) -> Link {
        let beside = first.and_then(|it| it.0.with_journal(|journal| journal.id));
        let state = &mut *self.state.lock();
        state.last_link += 1;
        let id = state.last_link;
        let link = Shared::new(self.shard, Some(outbox));
        {
            let mut own = link.state.lock();
            own.is_quiet = hello.is_connection;
            own.journal = Some(Box::new(Journal::new(id, Hello { beside, ..hello })));
        }
        let mut entry = Entry { link: Arc::clone(&link), events: None };
        if let Some(connection) = &state.connection {
            self.attach(id, &mut entry, connection, false);
        }
        state.links.insert(id, entry);
        Link(link)
    }

    /// Returns the connections that wait for a reply.
    pub(crate) fn waiting_connections(&self) -> Vec<usize> {
        let state = self.state.lock();
        let waiting = state.links.values().filter(|it| it.link.state.lock().is_waiting());
        waiting.filter_map(|it| Some(it.link.outbox.as_ref()?.connection_key())).collect()
    }

    /// Ends the home once all its links have ended.
    pub(crate) async fn close(&self) {
        let mut status = self.status.subscribe();
        {
            let state = &mut *self.state.lock();
            state.is_closing = true;
            state.close_if_empty();
        }
        let _ = status.wait_for(|it| matches!(it, Status::Closed | Status::Unsupported)).await;
    }

    async fn run(self: Arc<Self>) {
        self.partition.layout.wait_for(self.shard).await;
        let (mut home, mut deadline) = (None, Instant::now() + PATIENCE);
        while home.is_some() || !self.state.lock().is_closing {
            let shards = &self.partition.shards;
            let last = match timeout_at(deadline, shards.connect_home(self.shard)).await {
                Ok(Ok(tunnel)) => self.converse(tunnel, &mut home).await,
                Ok(Err(refused)) if refused.refusal == Refusal::NotSupported => {
                    Some(stream::UNSUPPORTED)
                }
                Ok(Err(_)) => None,
                Err(_) => {
                    self.end(&mut home, &shards.no_leader(self.shard).sentence);
                    deadline = Instant::now() + PATIENCE;
                    continue;
                }
            };
            if last.is_some() {
                deadline = Instant::now() + PATIENCE;
            }
            if matches!(last, Some(stream::ENDED | stream::UNSUPPORTED)) {
                let cause = "this node has lost contact with the leader for too long; reconnect";
                self.end(&mut home, cause);
            }
            let is_supported = last != Some(stream::UNSUPPORTED);
            self.status.send_replace(if is_supported {
                Status::Waiting
            } else {
                Status::Unsupported
            });
            sleep(if is_supported { RETRY } else { UNSUPPORTED_RETRY }).await;
        }
        self.status.send_replace(Status::Closed);
    }

    /// Closes the connections that wait for the shard or hold something on it.
    fn end(&self, home: &mut Option<u64>, sentence: &str) {
        *home = None;
        let is_lost =
            |_: &_, it: &mut Entry| !it.link.is_dormant() || it.link.state.lock().is_ended;
        let links: Vec<_> = self.state.lock().links.extract_if(.., is_lost).collect();
        let sessions = links.iter().filter(|it| !it.1.link.state.lock().is_ended).count();
        if sessions > 0 {
            let (shard, cause) = (self.shard, sentence);
            tracing::warn!(shard, sessions, cause, "closing the connections that need a shard");
        }
        for (_, Entry { link, .. }) in links {
            let is_new = link.state.lock().is_quiet;
            let refusal = if is_new { Refusal::NoLeader } else { Refusal::LeaderChanged };
            link.fail_because(Refused { refusal, sentence: sentence.to_owned() });
        }
    }

    /// Uses one stream until it ends. Returns the last verdict of the leader, if it has sent any.
    async fn converse(self: &Arc<Self>, tunnel: Tunnel, home: &mut Option<u64>) -> Option<u8> {
        let (running, mut stopped) = mpsc::channel(1);
        let connection = Connection { writer: Arc::default(), running };
        let id = home.unwrap_or_else(|| RandomState::new().hash_one(0));
        self.begin(&connection, id, home.is_some());
        let (mut reader, mut verdict) = (Reader::new(tunnel.responses), None);
        let read = async {
            while let Some(mut frames) = reader.next().await {
                while let Some((kind, contents)) = frame::take(&mut frames) {
                    match kind {
                        stream::LINK | stream::UNLINKED => self.pass_on(kind, &contents),
                        stream::CLOCK => {
                            if let Some((it, ms)) =
                                self.reports.as_ref().zip(Fields(&contents).u64())
                            {
                                (it.adopt_time)(ms);
                            }
                        }
                        stream::ACCEPTED => {
                            (*home, verdict) = (Some(id), Some(kind));
                            self.attach_all(&mut self.state.lock(), &connection, false);
                            self.status.send_replace(Status::Connected);
                        }
                        stream::ENDED | stream::UNSUPPORTED => verdict = Some(kind),
                        _ => {}
                    }
                }
            }
        };
        let write = async {
            tokio::join!(connection.writer.run(tunnel.requests), self.report(&connection.writer));
        };
        tokio::select! { biased; () = write => {}, () = read => {} }
        if *self.status.borrow() == Status::Connected {
            self.status.send_replace(Status::Waiting);
        }
        {
            let mut state = self.state.lock();
            state.connection = None;
            state.links.values_mut().for_each(|entry| entry.events = None);
        }
        drop(connection);
        stopped.recv().await;
        self.detach_all();
        verdict
    }

    /// Keeps sending the counts of denials and drops.
    async fn report(&self, writer: &Writer) {
        let Some(Reports { losses, .. }) = &self.reports else {
            return std::future::pending().await;
        };
        drop(self.status.subscribe().wait_for(|it| *it == Status::Connected).await);
        loop {
            let totals = encode(&losses.take_totals().await).unwrap_or_default();
            writer.frame(stream::LOSSES, |out| out.extend(totals));
            sleep(REPORT_INTERVAL).await;
        }
    }

    /// Sends the first frame. A home that resumes also sends its requests.
    fn begin(self: &Arc<Self>, connection: &Connection, home: u64, is_resuming: bool) {
        let state = &mut *self.state.lock();
        let all = state.links.values().filter_map(|it| it.link.with_journal(|it| it.state()));
        let (node, links) = (self.partition.shards.node(), is_resuming.then(|| all.collect()));
        let open = encode(&Open { home, node, transient_queues: self.transient_queues, links })
            .unwrap_or_default();
        connection.writer.frame(stream::OPEN, |out| out.extend(open));
        if is_resuming {
            self.attach_all(state, connection, true);
        }
    }

    fn attach_all(self: &Arc<Self>, state: &mut State, connection: &Connection, is_resumed: bool) {
        for (id, entry) in state.links.iter_mut().filter(|it| it.1.events.is_none()) {
            self.attach(*id, entry, connection, is_resumed);
        }
        state.connection = Some(connection.clone());
        state.close_if_empty();
    }

    fn attach(self: &Arc<Self>, id: u64, entry: &mut Entry, to: &Connection, is_resumed: bool) {
        let (events, reader) = Reader::unbounded();
        entry.events = Some(events);
        entry.link.with_journal(|journal| journal.attach(Arc::clone(&to.writer), is_resumed));
        let (this, link, running) = (Arc::clone(self), Arc::clone(&entry.link), to.running.clone());
        tasks::spawn_on(&self.partition.runtime, async move {
            events::run(&link, reader).await;
            if !this.state.lock().links.contains_key(&id) {
                link.fail(Refusal::LeaderChanged, false);
            } else if let Some(outbox) = &link.outbox {
                // A leader reports only the changes of its own alarms.
                outbox.set_alarm_of(link.shard, None);
                outbox.flush_news();
            }
            drop(running);
        });
    }

    /// Passes events to their link, or removes a link that has ended.
    fn pass_on(&self, kind: u8, contents: &Bytes) {
        let (mut fields, state) = (Fields(contents), &mut *self.state.lock());
        let Some(id) = fields.u64() else { return };
        if kind == stream::UNLINKED {
            state.links.remove(&id);
            state.close_if_empty();
        } else if let Some(events) = state.links.get(&id).and_then(|it| it.events.as_ref()) {
            let _ = events.try_send(contents.slice_ref(fields.0));
        }
    }

    /// Notes the end of a stream, and closes the connections that cannot resume.
    fn detach_all(&self) {
        let (mut state, mut lost) = (self.state.lock(), BTreeSet::new());
        // A channel follows the first session of its connection.
        let is_lost = |id: &u64, entry: &mut Entry| {
            let own = &mut *entry.link.state.lock();
            let Some(journal) = &mut own.journal else { return true };
            journal.detach(own.last_id);
            let is_lost = journal.queue_use.memory
                || journal.hello.beside.is_some_and(|first| lost.contains(&first));
            is_lost && lost.insert(*id)
        };
        let links: Vec<_> = state.links.extract_if(.., is_lost).collect();
        drop(state);
        for (_, entry) in links {
            entry.link.fail(Refusal::LeaderChanged, false);
        }
    }
}

impl State {
    /// Tells the leader that a closing home has nothing more to send.
    fn close_if_empty(&self) {
        let is_done = self.is_closing && self.links.is_empty();
        self.connection.as_ref().filter(|_| is_done).inspect(|it| it.writer.close());
    }
}
