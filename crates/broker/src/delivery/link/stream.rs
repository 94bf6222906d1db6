//! The stream from a home to the leader of a shard, which carries the links of all its sessions.
//!
//! A stream lasts for a term, and *continues* on a new connection after a break. When it ends, the
//! home *resumes* at the next leader: it sends the state of every link and the unanswered requests.
//! A home resumes completely or ends. The stored outcomes of an ended home are gone, so it closes
//! its links instead, and joins again under a new ID. Only dormant links stay, because they have
//! nothing to lose. They start over at the next leader.

use super::frame::{Fields, Reader, Writer, stream};
use super::journal::{Journal, LinkState};
use super::line::{self, Connection, Line};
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

/// The shortest time between two reports of denials and drops.
const REPORT_INTERVAL: Duration = Duration::from_millis(10);
/// The pause between two streams.
const RETRY: Duration = Duration::from_millis(5);
/// The same after [`stream::UNSUPPORTED`].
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

/// The first frame of a connection.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Open {
    pub(crate) home: u64,
    pub(crate) node: u64,
    pub(crate) transient_queues: TransientQueues,
    /// `None` if the home is joining.
    pub(crate) links: Option<Vec<LinkState>>,
    /// The number of the stream among those of its node, from 1. Release 0.4.0 sends none.
    #[serde(default)]
    pub(crate) stream: u64,
    /// Set to continue that stream, of which the home has received this many bytes.
    #[serde(default)]
    pub(crate) received: Option<u64>,
}

/// Whether a home can take new connections.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Status {
    /// It has no leader at the moment.
    Waiting,
    Connected,
    /// The leader runs release 0.4.0, and has not heard from all nodes.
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
    current: Option<Current>,
    is_closing: bool,
}

struct Entry {
    link: Arc<Shared>,
    /// Passes events to the link's task.
    events: Option<mpsc::Sender<Bytes>>,
}

/// The stream to the current leader.
#[derive(Clone)]
struct Current {
    writer: Arc<Writer>,
    /// Each link's task holds a clone until it has handled all events.
    running: mpsc::Sender<()>,
}

/// What a home remembers from one stream to the next.
struct Progress {
    /// The ID of the home, once a leader has accepted it.
    home: Option<u64>,
    /// The number of the latest stream.
    stream: u64,
    /// The end of the wait for a leader.
    deadline: Instant,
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
        if let Some(current) = &state.current {
            self.attach(id, &mut entry, current, false);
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
        let mut progress = Progress { home: None, stream: 0, deadline: self.next_deadline() };
        while progress.home.is_some() || !self.state.lock().is_closing {
            let shards = &self.partition.shards;
            let last = match timeout_at(progress.deadline, shards.connect_home(self.shard)).await {
                Ok(Ok(tunnel)) => self.converse(tunnel, &mut progress).await,
                Ok(Err(refused)) if refused.refusal == Refusal::NotSupported => {
                    Some(stream::UNSUPPORTED)
                }
                Ok(Err(_)) => None,
                Err(_) => {
                    self.end(&mut progress, &shards.no_leader(self.shard).sentence);
                    continue;
                }
            };
            if matches!(last, Some(stream::ENDED | stream::UNSUPPORTED)) {
                let cause = "this node has lost contact with the leader for too long; reconnect";
                self.end(&mut progress, cause);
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

    fn next_deadline(&self) -> Instant {
        Instant::now() + self.partition.shards.timers().patience()
    }

    /// Closes the connections that wait for the shard or hold something on it.
    fn end(&self, progress: &mut Progress, sentence: &str) {
        (progress.home, progress.deadline) = (None, self.next_deadline());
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
    async fn converse(self: &Arc<Self>, tunnel: Tunnel, progress: &mut Progress) -> Option<u8> {
        let (line, (running, mut stopped)) = (Line::of_home(), mpsc::channel(1));
        let current = Current { writer: Arc::clone(&line.writer), running };
        progress.stream += 1;
        let mut verdict = None;
        tokio::select! {
            biased;
            () = self.carry(line, tunnel, &current, (progress, &mut verdict)) => {}
            () = self.report(&current.writer) => {}
        }
        self.state.lock().links.values_mut().for_each(|entry| entry.events = None);
        drop(current);
        stopped.recv().await;
        self.detach_all();
        verdict
    }

    /// Opens a stream, and passes on its frames over as many connections as it takes.
    async fn carry(
        self: &Arc<Self>,
        mut line: Line,
        tunnel: Tunnel,
        current: &Current,
        (progress, verdict): (&mut Progress, &mut Option<u8>),
    ) {
        let id = progress.home.unwrap_or_else(|| RandomState::new().hash_one(0));
        let mut connection = Connection::new(tunnel.requests, tunnel.responses);
        connection.send_first(stream::OPEN, &self.begin(current, id, progress)).await;
        loop {
            let Connection { mut reader, frames, chunks } = connection;
            let mut handle = |kind, contents: Bytes| match kind {
                stream::LINK | stream::UNLINKED => self.pass_on(kind, &contents),
                stream::CLOCK => {
                    if let Some((it, ms)) = self.reports.as_ref().zip(Fields(&contents).u64()) {
                        (it.adopt_time)(ms);
                    }
                }
                stream::ACCEPTED => {
                    (progress.home, *verdict) = (Some(id), Some(kind));
                    self.attach_all(&mut self.state.lock(), current, false);
                    self.status.send_replace(Status::Connected);
                }
                stream::ROLL_CALL => current.writer.frame(kind, |out| out.extend(&contents)),
                stream::ENDED | stream::UNSUPPORTED => *verdict = Some(kind),
                _ => {}
            };
            let write = async {
                current.writer.run(chunks).await;
                std::future::pending::<()>().await;
            };
            tokio::select! {
                biased;
                () = write => {}
                () = line.read((&mut reader, frames), &mut handle) => {}
            }
            drop(reader);
            let was_open = self.note_break();
            if verdict.is_some() {
                progress.deadline = self.next_deadline();
            }
            let next = timeout_at(progress.deadline, self.reconnect(&line, progress.stream)).await;
            let Ok(Some(next)) = next else { return };
            connection = next;
            self.note_continued(was_open.then_some(current));
            if *verdict == Some(stream::ACCEPTED) {
                self.status.send_replace(Status::Connected);
            }
        }
    }

    /// Returns a new connection for a stream, or `None` if that has ended.
    async fn reconnect(&self, line: &Line, stream: u64) -> Option<Connection> {
        let (node, transient_queues) = (self.partition.shards.node(), self.transient_queues);
        // Release 0.4.0 takes this for an unknown home, and also replies with `ENDED`.
        let (home, links, received) = (0, Some(Vec::new()), Some(line.received));
        let open = encode(&Open { home, node, transient_queues, links, stream, received })?;
        while line.can_continue() {
            if let Ok(tunnel) = self.partition.shards.connect_home(self.shard).await {
                let mut connection = Connection::new(tunnel.requests, tunnel.responses);
                connection.send_first(stream::OPEN, &open).await;
                if let Some((kind, contents)) = connection.read_first().await {
                    let received = Fields(&contents).u64().filter(|_| kind == stream::CONTINUED)?;
                    return line.writer.rewind(received).then_some(connection);
                }
            }
            sleep(RETRY).await;
        }
        None
    }

    /// Notes that no further request leaves this node for now. Returns true if links could open.
    fn note_break(&self) -> bool {
        if *self.status.borrow() == Status::Connected {
            self.status.send_replace(Status::Waiting);
        }
        let state = &mut *self.state.lock();
        for entry in state.links.values() {
            let own = &mut *entry.link.state.lock();
            own.journal.iter_mut().for_each(|journal| journal.broken_after = Some(own.last_id));
        }
        state.current.take().is_some()
    }

    /// Undoes [`Self::note_break`], and opens the links that have waited if `current` is given.
    fn note_continued(self: &Arc<Self>, current: Option<&Current>) {
        let state = &mut *self.state.lock();
        for entry in state.links.values() {
            entry.link.with_journal(|journal| journal.broken_after = None);
        }
        current.inspect(|current| self.attach_all(state, current, false));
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

    /// Returns the first frame of a stream. A home that resumes also sends its requests.
    fn begin(self: &Arc<Self>, current: &Current, home: u64, progress: &Progress) -> Vec<u8> {
        let state = &mut *self.state.lock();
        let all = state.links.values().filter_map(|it| it.link.with_journal(|it| it.state()));
        let open = Open {
            home,
            node: self.partition.shards.node(),
            transient_queues: self.transient_queues,
            links: progress.home.map(|_| all.collect()),
            stream: progress.stream,
            received: None,
        };
        if progress.home.is_some() {
            self.attach_all(state, current, true);
        }
        encode(&open).unwrap_or_default()
    }

    fn attach_all(self: &Arc<Self>, state: &mut State, current: &Current, is_resumed: bool) {
        for (id, entry) in state.links.iter_mut().filter(|it| it.1.events.is_none()) {
            self.attach(*id, entry, current, is_resumed);
        }
        state.current = Some(current.clone());
        state.close_if_empty();
    }

    fn attach(self: &Arc<Self>, id: u64, entry: &mut Entry, to: &Current, is_resumed: bool) {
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
    /// Tells the leader that a closing home has nothing more to send. Its claims stay there.
    fn close_if_empty(&self) {
        let has_left = |it: &Entry| it.link.state.lock().has_left;
        let is_done = self.is_closing && self.links.values().all(has_left);
        self.current.as_ref().filter(|_| is_done).inspect(|it| line::close(&it.writer));
    }
}
