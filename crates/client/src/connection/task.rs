//! The connection task, which reads, writes and reconnects.
//!
//! The task waits for the socket, commands and timers, but never for application code. Requests
//! that arrive together are sent in one write.
//!
//! 1. SETTLE frames are sent first, as their callers encoded them ([`crate::connection::outbox`]).
//! 2. Messages follow, one PUBLISH per batch, while the write buffer has space and the broker has
//!    no resource alarm. The [`Flight`] holds them until the broker responds.
//! 3. After a disconnect, delivery handles are stale, pending requests fail, and unconfirmed
//!    messages are queued again. On the next connection, subscriptions are restored first.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use courant_wire::Handle;
use courant_wire::binary::{Get, Retry, Verdict, request};
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::MissedTickBehavior;

use crate::client::{Answer, Settled, Shared};
use crate::connection::accept::{Acceptor, Rejected};
use crate::connection::dial::{self, jittered};
use crate::connection::flight::Flight;
use crate::connection::link::Link;
use crate::connection::requests::{Pending, Requests};
use crate::connection::subscriptions::Subscriptions;
use crate::connection::watchdog::Watchdog;
use crate::destination::Destination;
use crate::error::{ConnectError, LEADER_CHANGED, Lost, NO_LEADER, Refusal, RequestError};
use crate::event::Event;
use crate::limits::{
    AGAIN_AFTER, CLUSTER_PAUSE_MAX, COMMAND_BATCH_MAX, COMMANDS_MAX, PAUSE_MAX, PAUSE_MIN,
    SILENT_TICKS_MAX, WATCHED_READ_MIN,
};
use crate::message::Delivered;
use crate::subscription::Inbox;
use crate::transaction::Transaction;

/// The channel for a command's response.
pub(crate) type Responder<T> = oneshot::Sender<Result<T, RequestError>>;

/// A command for the connection task.
#[derive(Debug)]
pub(crate) enum Command {
    Settle { verdict: Verdict, reason: String, handles: Vec<Handle>, answer: Responder<Settled> },
    Release { handle: Handle },
    Subscribe { sub: u32, inbox: Arc<Inbox>, answer: Responder<()> },
    Unsubscribe { sub: u32, answer: Option<Responder<()>> },
    Claim { queue: Destination, count: u16, answer: Responder<Vec<Delivered>> },
    Line { line: String, answer: Responder<Answer> },
    Commit { transaction: Transaction, answer: Responder<Answer> },
    Admin { json: Vec<u8>, answer: Responder<Vec<u8>> },
    Ping { answer: Responder<()> },
    Close { answer: oneshot::Sender<()> },
}

/// Starts the task on its first connection. Later ones come from the acceptor, if there is one.
pub(crate) fn start(
    shared: Arc<Shared>,
    link: Link,
    acceptor: Option<Acceptor>,
) -> (mpsc::Sender<Command>, AbortHandle) {
    shared.set_connected(&link);
    let (sender, commands) = mpsc::channel(COMMANDS_MAX);
    let task = Task {
        commands,
        shared,
        flight: Flight::default(),
        requests: Requests::default(),
        subscriptions: Subscriptions::default(),
        live_lost: BTreeMap::new(),
        close_reason: None,
        is_blocked: false,
        may_resume: false,
        silent_ticks: 0,
        end: End::Open,
    };
    let task = tokio::spawn(task.run(link, acceptor));
    (sender, task.abort_handle())
}

/// The state of the connection task.
#[derive(Debug)]
pub(crate) struct Task {
    commands: mpsc::Receiver<Command>,
    pub(crate) shared: Arc<Shared>,
    pub(crate) flight: Flight,
    pub(crate) requests: Requests,
    pub(crate) subscriptions: Subscriptions,
    /// The number of dropped messages per live subscription that have not been reported yet.
    pub(crate) live_lost: BTreeMap<u32, u64>,
    /// Why the broker is about to close the connection.
    pub(crate) close_reason: Option<Refusal>,
    /// The broker has sent BLOCKED, and will send UNBLOCKED when the alarm clears.
    pub(crate) is_blocked: bool,
    /// The alarm may have cleared, so postponed messages can be resent.
    pub(crate) may_resume: bool,
    /// The number of ticks since the last frame from the broker.
    pub(crate) silent_ticks: u32,
    pub(crate) end: End,
}

/// The progress of a shutdown.
#[derive(Debug)]
pub(crate) enum End {
    /// No shutdown has been requested.
    Open,
    /// New commands are not accepted, and outstanding confirms are awaited.
    Draining(Option<oneshot::Sender<()>>),
    /// QUIT was sent with this request number.
    Quitting(u32, Option<oneshot::Sender<()>>),
    /// The broker has responded to QUIT.
    Quit,
}

impl Task {
    async fn run(mut self, mut link: Link, mut acceptor: Option<Acceptor>) {
        loop {
            let lost = match self.serve(&mut link).await {
                Ok(()) => return,
                Err(lost) => self.close_reason.take().map_or(lost, Lost::Refused),
            };
            if matches!(self.end, End::Quitting(..)) {
                return;
            }
            let cause = lost.to_string();
            if self.shared.options.is_once {
                // This is the only place that sets it, and it runs once.
                let _ = self.shared.lost.set(lost);
            }
            self.disconnected(cause);
            if self.shared.options.is_once {
                return;
            }
            let previous = link.address;
            drop(link);
            let next = match &mut acceptor {
                Some(acceptor) => self.accept_again(acceptor).await,
                None => self.connect_again(previous).await,
            };
            let Some(next) = next else { return };
            link = next;
            self.shared.set_connected(&link);
            self.subscribe_again(&mut link);
            self.tell(Event::Connected);
        }
    }

    pub(crate) fn tell(&self, event: Event) {
        // There may be no receivers.
        let _ = self.shared.events.send(event);
    }

    fn disconnected(&mut self, cause: String) {
        self.shared.epoch.fetch_add(1, Ordering::AcqRel);
        (self.is_blocked, self.may_resume) = (false, false);
        self.silent_ticks = 0;
        self.flight.take_back();
        self.requests.fail();
        self.subscriptions.clear();
        self.shared.status.send_modify(|it| (it.is_connected, it.is_blocked) = (false, false));
        self.tell(Event::Disconnected { cause });
    }

    /// Retries until connected. Returns `None` once all client handles have been dropped.
    ///
    /// The `previous` address is tried last, because its node is the most likely to be down.
    async fn connect_again(&mut self, previous: usize) -> Option<Link> {
        let options = Arc::clone(&self.shared.options);
        let pause_max = if options.addresses().len() > 1 { CLUSTER_PAUSE_MAX } else { PAUSE_MAX };
        let (mut pause, mut reported) = (PAUSE_MIN, BTreeSet::new());
        loop {
            tokio::time::sleep(jittered(pause)).await;
            pause = (pause * 2).min(pause_max);
            if self.commands.is_closed() && self.commands.is_empty() {
                return None;
            }
            match dial::try_each(&options, previous + 1).await {
                Ok(link) => return Some(link),
                Err(ConnectError::Refused(refusal)) => {
                    match refusal.number {
                        // The node has done the waiting, and a leader can be elected at any moment.
                        NO_LEADER | LEADER_CHANGED => pause = PAUSE_MIN,
                        _ if refusal.retry != Retry::Later => pause = PAUSE_MAX,
                        _ => {}
                    }
                    self.tell(Event::Refused(refusal));
                }
                // Network errors are expected during an outage, which has been reported already.
                Err(ConnectError::Io(error)) if error.kind() != ErrorKind::InvalidData => {}
                Err(ConnectError::TimedOut) => {}
                Err(error) => {
                    // The error for an expired certificate includes the current time.
                    if reported.insert(error.to_string().replace(char::is_numeric, "")) {
                        self.tell(Event::Disconnected { cause: error.to_string() });
                    }
                }
            }
        }
    }

    /// Waits until the broker has dialed again. Returns `None` once all client handles have been
    /// dropped.
    async fn accept_again(&mut self, acceptor: &mut Acceptor) -> Option<Link> {
        while !self.commands.is_closed() {
            match tokio::time::timeout(CLUSTER_PAUSE_MAX, acceptor.next()).await {
                Ok(Ok(link)) => return Some(link),
                Ok(Err(Rejected::Login(ConnectError::Refused(refusal)))) => {
                    self.tell(Event::Refused(refusal));
                }
                Ok(Err(rejected)) => self.tell(Event::Disconnected { cause: rejected.to_string() }),
                Err(_) => {}
            }
        }
        None
    }

    fn subscribe_again(&mut self, link: &mut Link) {
        for sub in self.subscriptions.numbers() {
            let req = self.requests.add(Pending::Subscribe(sub));
            self.subscriptions.write(sub, req, link);
        }
    }

    /// Runs until the client shuts down or the connection is lost.
    async fn serve(&mut self, link: &mut Link) -> Result<(), Lost> {
        let mut tick = tokio::time::interval(self.shared.options.timeouts.read / SILENT_TICKS_MAX);
        // Time during which this process was blocked is not silence on the broker's part.
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        tick.reset();
        let mut watchdog = Watchdog::default();
        let (mut again, mut tries_again) = (tokio::time::interval(AGAIN_AFTER), false);
        let mut batch = Vec::with_capacity(COMMAND_BATCH_MAX);
        let shared = Arc::clone(&self.shared);
        self.flight.supports_output = link.supports_output;
        // Process any frames that arrived with the response to CONNECT.
        self.take_replies(link)?;
        loop {
            self.take_outbox(link);
            self.quit_if_done(link);
            if matches!(self.end, End::Quit) {
                return Ok(());
            }
            let has_room = link.has_room();
            let takes_more = matches!(self.end, End::Open) && has_room;
            let waits =
                self.flight.is_waiting() && !self.is_blocked || self.flight.has_postponed_output;
            if waits && !std::mem::replace(&mut tries_again, waits) {
                again.reset();
            }
            tries_again = waits;
            tokio::select! {
                turned = link.turn() => {
                    turned?;
                    self.take_replies(link)?;
                }
                count = self.commands.recv_many(&mut batch, COMMAND_BATCH_MAX), if takes_more => {
                    if count == 0 {
                        self.end = End::Draining(None);
                    }
                    // Acks that were issued before these commands must be sent first.
                    shared.outbox.take_settles(self.epoch(), &mut link.out);
                    for command in batch.drain(..) {
                        self.take_command(command, link);
                    }
                }
                () = shared.outbox.news(), if has_room => {}
                _ = again.tick(), if tries_again => self.may_resume = true,
                _ = tick.tick() => self.look(link, &mut watchdog)?,
            }
        }
    }

    /// Moves data from the outbox to the write buffer while it has space.
    fn take_outbox(&mut self, link: &mut Link) {
        if !link.has_room() {
            return;
        }
        let shared = Arc::clone(&self.shared);
        shared.outbox.take_settles(self.epoch(), &mut link.out);
        // Resend rejected messages first, once no further rejections can arrive.
        if self.may_resume && self.flight.is_answered() {
            self.may_resume = false;
            self.flight.resume();
        }
        let is_short = self.is_blocked || self.flight.is_waiting();
        while link.has_room() {
            let req = self.requests.number();
            if !self.flight.send(&shared.outbox, is_short, req, &mut link.out) {
                break;
            }
        }
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.shared.epoch.load(Ordering::Acquire)
    }

    fn quit_if_done(&mut self, link: &mut Link) {
        if let End::Draining(answer) = &mut self.end
            && self.flight.is_empty()
            && !self.shared.outbox.has_batches()
        {
            let answer = answer.take();
            let req = self.requests.number();
            request::quit(&mut link.out, req);
            self.end = End::Quitting(req, answer);
        }
    }

    /// Pings a silent broker, disconnects from one that does not respond, and ends subscriptions
    /// that have no reader.
    fn look(&mut self, link: &mut Link, watchdog: &mut Watchdog) -> Result<(), Lost> {
        self.silent_ticks += 1;
        let options = &self.shared.options;
        let is_frozen = options.addresses().len() > 1
            && options.timeouts.read >= WATCHED_READ_MIN
            && watchdog.tick(self.silent_ticks == 1, options, link, self.requests.number());
        if is_frozen || self.silent_ticks >= SILENT_TICKS_MAX {
            return Err(Lost::Silent);
        }
        if self.silent_ticks == SILENT_TICKS_MAX / 2 {
            request::ping(&mut link.out, self.requests.number());
        }
        for sub in self.subscriptions.left() {
            self.unsubscribe(sub, None, link);
        }
        Ok(())
    }

    fn take_command(&mut self, command: Command, link: &mut Link) {
        match command {
            Command::Settle { verdict, reason, handles, answer } => {
                let so_far = Settled::default();
                let req = self.requests.add(Pending::Settle { answer, so_far });
                // Deadline extensions are never written to disk.
                let is_synced = !matches!(verdict, Verdict::Extend { .. });
                let flags = (is_synced, false);
                let out = &mut link.out;
                let open = request::begin_settle_saying(out, req, verdict, flags, &reason);
                for handle in handles {
                    request::handle(&mut link.out, handle);
                }
                open.end(&mut link.out);
            }
            Command::Release { handle } => self.release(handle, &mut link.out),
            Command::Subscribe { sub, inbox, answer } => {
                self.subscriptions.add(sub, inbox, answer);
                let req = self.requests.add(Pending::Subscribe(sub));
                self.subscriptions.write(sub, req, link);
            }
            Command::Unsubscribe { sub, answer } => self.unsubscribe(sub, answer, link),
            Command::Claim { queue, count, answer } => {
                let req = self.requests.add(Pending::Claim { answer, taken: Vec::new() });
                let get = Get { is_auto: false, count, destination: queue.wire() };
                // invariant: the name was validated when the destination was created.
                let _ = request::get(&mut link.out, req, &get);
            }
            Command::Line { line, answer } => {
                let pending = Pending::Line { answer, so_far: Answer::default(), bytes: 0 };
                let req = self.requests.add(pending);
                request::line(&mut link.out, req, line.as_bytes());
            }
            Command::Commit { transaction, answer } => {
                let pending = Pending::Line { answer, so_far: Answer::default(), bytes: 0 };
                let req = self.requests.add(pending);
                request::commit(&mut link.out, req, &transaction.frames);
            }
            // The caller has timed out, and would not expect the request to run now.
            Command::Admin { answer, .. } if answer.is_closed() => {}
            Command::Admin { json, answer } => {
                let req = self.requests.add(Pending::Admin(answer));
                request::admin(&mut link.out, req, &json);
            }
            Command::Ping { answer } => {
                let req = self.requests.add(Pending::Ping(answer));
                request::ping(&mut link.out, req);
            }
            Command::Close { answer } => {
                self.shared.outbox.end();
                self.end = End::Draining(Some(answer));
            }
        }
    }

    /// Snoozes a delivery for 0 ms. The request number keeps the expected error from being logged.
    fn release(&mut self, handle: Handle, out: &mut Vec<u8>) {
        let (answer, _) = oneshot::channel();
        let req = self.requests.add(Pending::Settle { answer, so_far: Settled::default() });
        let verdict = Verdict::Snooze { milliseconds: 0 };
        let frame = request::begin_settle(out, req, verdict, false, false);
        request::handle(out, handle);
        frame.end(out);
    }

    /// Ends a subscription and requeues its unread messages.
    fn unsubscribe(&mut self, sub: u32, answer: Option<Responder<()>>, link: &mut Link) {
        let req = answer.map_or(0, |answer| self.requests.add(Pending::Unsubscribe(answer)));
        let Some(unread) = self.subscriptions.remove(sub) else {
            // The broker has already canceled it.
            if let Some(Pending::Unsubscribe(answer)) = self.requests.take(req) {
                drop(answer.send(Ok(())));
            }
            return;
        };
        request::unsubscribe(&mut link.out, req, sub);
        let epoch = self.epoch();
        give_back(unread.into_iter().filter(|message| message.epoch == epoch), &mut link.out);
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.shared.outbox.give_up();
        self.shared.status.send_modify(|it| (it.is_connected, it.is_closed) = (false, true));
    }
}

/// Nacks messages, which returns them to their original positions.
pub(crate) fn give_back(messages: impl IntoIterator<Item = Delivered>, out: &mut Vec<u8>) {
    let mut handles = messages.into_iter().filter_map(|message| message.open()).peekable();
    while handles.peek().is_some() {
        let frame = request::begin_settle(out, 0, Verdict::Nack, false, false);
        handles.by_ref().take(COMMAND_BATCH_MAX).for_each(|handle| request::handle(out, handle));
        frame.end(out);
    }
}
