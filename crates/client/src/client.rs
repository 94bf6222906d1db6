//! The public client handle, which is cheap to clone.

use std::net::IpAddr;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use courant_wire::binary::Verdict;
use courant_wire::limits::LINE_BYTES_MAX;
use courant_wire::{BATCH_MAX, Handle, Limits};
use tokio::sync::{Semaphore, broadcast, mpsc, oneshot, watch};
use tokio::task::AbortHandle;
use tokio::time::{Instant, sleep};

use crate::buffered::{BufferOptions, BufferedPublisher, Buffers};
use crate::connection::accept::Acceptor;
use crate::connection::dial;
use crate::connection::link::Link;
use crate::connection::outbox::{Outbox, Settling};
use crate::connection::task::{self, Command};
use crate::connection::ticket::Ticket;
use crate::destination::Destination;
use crate::error::{
    ConnectError, Lost, PublishError, Refusal, ReplyError, RequestError, SettleError,
};
use crate::event::{Event, Events};
use crate::limits::{CLAIM_MAX, EVENTS_MAX, REQUESTS_MAX, RESULT_POLLS_MAX};
use crate::message::{Message, Origin};
use crate::new_message::NewMessage;
use crate::options::{Listen, ListenError, Options};
use crate::publisher::{Confirm, Publisher, PublisherOptions, Receipt, Sent, Window};
use crate::requester::{PendingReplies, Requester};
use crate::subscription::{Inbox, Subscribe, Subscription};
use crate::trace;
use crate::transaction::Transaction;
use crate::worker::Worker;
use crate::worker::outputs::{Output, Outputs};

/// How long [`Client::close`] waits for outstanding confirms and a clean shutdown.
const CLOSE_WITHIN: Duration = Duration::from_secs(10);
/// The pause before a rejected commit is sent again.
const COMMIT_PAUSE: Duration = Duration::from_millis(500);
/// How long a commit waits for capacity, if the client has no timeout.
const COMMIT_WAIT: Duration = Duration::from_secs(30);

/// A client of a Courant broker.
///
/// Clones share one connection. The client shuts down when you call [`Client::close`], or when all
/// of its clones, subscriptions, publishers and messages have been dropped.
///
/// The client reconnects automatically. See the crate documentation for its guarantees.
#[derive(Clone, Debug)]
pub struct Client {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    commands: mpsc::Sender<Command>,
    shared: Arc<Shared>,
    window: Window,
    requests: Semaphore,
    polls: Semaphore,
    last_sub: AtomicU32,
    requester: Requester,
    task: AbortHandle,
    buffers: Buffers,
}

/// State shared by the client handles and the connection task.
#[derive(Debug)]
pub(crate) struct Shared {
    /// The number of connections that have ended.
    pub(crate) epoch: AtomicU64,
    pub(crate) events: broadcast::Sender<Event>,
    /// Outgoing messages and acknowledgments.
    pub(crate) outbox: Outbox,
    /// Why the client stopped, if it does not reconnect.
    pub(crate) lost: OnceLock<Lost>,
    pub(crate) options: Arc<Options>,
    pub(crate) status: watch::Sender<Status>,
}

/// The state of the connection.
#[derive(Clone, Copy, Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "each is a flag")]
pub(crate) struct Status {
    pub(crate) is_connected: bool,
    /// The broker has a resource alarm.
    pub(crate) is_blocked: bool,
    /// The connection task has exited.
    pub(crate) is_closed: bool,
    /// See [`Link::has_fallback_delay`].
    pub(crate) has_fallback_delay: bool,
    /// See [`Link::can_keep`].
    pub(crate) can_keep: bool,
    /// See [`Link::supports_details`].
    pub(crate) supports_details: bool,
    /// The index of the latest connection's address.
    address: usize,
    /// This side's address on the latest connection.
    pub(crate) local_ip: Option<IpAddr>,
}

impl Shared {
    pub(crate) fn set_connected(&self, link: &Link) {
        self.status.send_replace(Status {
            is_connected: true,
            has_fallback_delay: link.has_fallback_delay,
            can_keep: link.can_keep,
            supports_details: link.supports_details,
            address: link.address,
            local_ip: link.transport.local_ip(),
            ..Status::default()
        });
    }
}

/// The connection task has exited.
#[derive(Debug)]
pub(crate) struct Ended;

/// The response to a command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// The fields of the OK reply, in text protocol syntax.
    pub fields: String,
    /// The ITEM replies that preceded the OK, in text protocol syntax.
    pub items: Vec<String>,
}

/// The result of applying a verdict, such as ack or nack, to a set of deliveries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settled {
    /// The number of deliveries that the verdict was applied to.
    pub count: u32,
    /// The errors for the remaining deliveries, which were no longer unacked.
    pub refused: Vec<Refusal>,
}

impl Client {
    /// Connects to the broker and authenticates. After that, the client reconnects automatically.
    ///
    /// Each address is tried once, except that the client keeps trying while a cluster has no
    /// leader, for up to [`Options::leader_timeout`].
    ///
    /// This function must be called within a Tokio runtime.
    pub async fn connect(options: Options) -> Result<Self, ConnectError> {
        let options = Arc::new(options);
        let link = dial::connect(&options).await?;
        Ok(Self::start(options, link, None))
    }

    /// Creates a client whose connection the broker opens (dial-back), and waits for it.
    ///
    /// This connects once to set the push subscription, which stays until it is deleted. The
    /// broker's `push.allow` must permit the address. After a disconnect, the client waits for the
    /// broker to dial again, and otherwise works as one from [`Client::connect`].
    ///
    /// The client sends its credentials to whichever program connects. It therefore accepts only
    /// the broker's addresses in `options`, and those of [`Listen::accept_from`]. Other programs on
    /// those hosts pass that check, so enable TLS to verify the broker's certificate too.
    pub async fn listen(options: Options, listen: Listen) -> Result<Self, ListenError> {
        let options = Arc::new(options);
        let (acceptor, link) = Box::pin(Acceptor::start(&options, listen)).await?;
        Ok(Self::start(options, link, Some(acceptor)))
    }

    pub(crate) fn shared_options(&self) -> Arc<Options> {
        Arc::clone(&self.inner.shared.options)
    }

    fn start(options: Arc<Options>, link: Link, acceptor: Option<Acceptor>) -> Self {
        let window = Window::new(options.window);
        let shared = Arc::new(Shared {
            epoch: AtomicU64::new(0),
            events: broadcast::Sender::new(EVENTS_MAX),
            outbox: Outbox::default(),
            lost: OnceLock::new(),
            options,
            status: watch::Sender::new(Status::default()),
        });
        let (commands, task) = task::start(Arc::clone(&shared), link, acceptor);
        let [requests, polls] = [REQUESTS_MAX, RESULT_POLLS_MAX].map(Semaphore::new);
        let last_sub = AtomicU32::new(0);
        let requester = Requester::default();
        let buffers = Buffers::default();
        let inner =
            Inner { commands, shared, window, requests, polls, last_sub, requester, task, buffers };
        Self { inner: Arc::new(inner) }
    }

    /// Publishes a message and waits for its confirm.
    ///
    /// By default, the broker confirms a message once it is on disk in all of its queues. An
    /// unconfirmed message is resent after a disconnect, which can cause a duplicate. If the
    /// options or the message have a timeout, the call can fail with [`PublishError::TimedOut`].
    pub async fn publish(
        &self,
        to: &Destination,
        message: impl Into<NewMessage>,
    ) -> Result<Confirm, PublishError> {
        self.publish_with_receipt(to, message).await.map(Confirm::from)
    }

    /// Publishes a message as [`Client::publish`] does, and also reports whether the broker
    /// discarded it as a duplicate.
    pub async fn publish_with_receipt(
        &self,
        to: &Destination,
        message: impl Into<NewMessage>,
    ) -> Result<Receipt, PublishError> {
        let mut message = message.into();
        trace::propagate(&mut message);
        let _output = Output::begin(self.options(), &mut message);
        let Some(timeout) = message.timeout.or(self.options().timeouts.request) else {
            return self.send_with(to, &message, None).await?.receipt().await;
        };
        let ticket = Arc::new(Ticket::new(u32::MAX));
        let sent = self.send_with(to, &message, Some(Arc::clone(&ticket)));
        let confirmed = tokio::time::timeout(timeout, async { sent.await?.receipt().await }).await;
        confirmed.unwrap_or_else(|_| Err(PublishError::TimedOut { was_sent: ticket.withdraw() }))
    }

    /// Publishes a message and returns a future that resolves to its confirm.
    ///
    /// Waits for capacity in the window that all clones of this client share. The messages of each
    /// caller stay in order.
    pub async fn send(
        &self,
        to: &Destination,
        message: impl Into<NewMessage>,
    ) -> Result<Sent, PublishError> {
        let mut message = message.into();
        trace::propagate(&mut message);
        let output = Output::begin(self.options(), &mut message);
        Ok(self.send_with(to, &message, None).await?.tracked(output))
    }

    /// Creates a publisher, which sends many messages and tracks their confirms in the background.
    pub fn publisher(&self, to: &Destination, options: PublisherOptions) -> Publisher {
        Publisher::new(self.clone(), to.clone(), options)
    }

    /// Creates a publisher that queues messages in memory and sends them in the background, with a
    /// choice of what happens when its queue is full. It fails only if it cannot open the
    /// additional connections that the options request.
    pub async fn buffered_publisher(
        &self,
        options: BufferOptions,
    ) -> Result<BufferedPublisher, ConnectError> {
        BufferedPublisher::start(self, options).await
    }

    /// Creates a worker, which runs a handler for each message of a queue or topic.
    pub fn worker(&self, from: &Destination) -> Worker {
        self.worker_for([from.clone()])
    }

    /// Creates a worker for several queues or topics, which share its handlers.
    pub fn worker_for(&self, sources: impl IntoIterator<Item = Destination>) -> Worker {
        Worker::new(self.clone(), sources.into_iter().collect())
    }

    /// Creates a subscription and waits until the broker has accepted it.
    pub async fn subscribe(&self, subscribe: Subscribe) -> Result<Subscription, RequestError> {
        subscribe.check()?;
        let sub = self.inner.last_sub.fetch_add(1, Ordering::Relaxed) + 1;
        let inbox = Inbox::new(subscribe, None);
        // Create this first, so that dropping it unsubscribes if the caller stops waiting.
        let origin = Origin::new(self, inbox.subscribe.queue());
        let subscription = Subscription::new(origin, sub, Arc::clone(&inbox));
        self.request_of_task(|answer| Command::Subscribe { sub, inbox, answer }).await?;
        Ok(subscription)
    }

    /// Creates the subscription that passes replies to the pending requests.
    pub(crate) async fn subscribe_replies(
        &self,
        subscribe: Subscribe,
        pending: &Arc<PendingReplies>,
    ) -> Result<Arc<Inbox>, RequestError> {
        let sub = self.inner.last_sub.fetch_add(1, Ordering::Relaxed) + 1;
        let replies = Inbox::new(subscribe, Some(Arc::clone(pending)));
        let inbox = Arc::clone(&replies);
        self.request_of_task(|answer| Command::Subscribe { sub, inbox, answer }).await?;
        Ok(replies)
    }

    /// Publishes a request and waits for a single reply. The consumer responds with
    /// [`Message::reply`].
    ///
    /// Unless the message sets a confirm level, the request is transient and does not wait for the
    /// disk. An unroutable request fails immediately. A reply that arrives after the timeout
    /// `within` is discarded.
    pub async fn request(
        &self,
        to: &Destination,
        message: impl Into<NewMessage>,
        within: Duration,
    ) -> Result<Message, ReplyError> {
        let reply = self.inner.requester.ask(self, to, message.into());
        tokio::time::timeout(within, reply).await.unwrap_or_else(|_| {
            if self.current_status().is_blocked {
                Outputs::note_trouble();
            }
            Err(ReplyError::TimedOut)
        })
    }

    /// Fetches up to `count` ready messages (1 to 1,024) from a queue. It does not wait for
    /// messages to arrive, so it may return fewer or none.
    pub async fn claim(
        &self,
        queue: &Destination,
        count: u16,
    ) -> Result<Vec<Message>, RequestError> {
        let origin = Origin::new(self, Some(queue.name().to_owned()));
        let (queue, count) = (queue.clone(), count.clamp(1, CLAIM_MAX));
        let taken = self.request_of_task(|answer| Command::Claim { queue, count, answer }).await?;
        let message = |delivered| Message::new(delivered, Arc::clone(&origin));
        Ok(taken.into_iter().map(message).collect())
    }

    /// Acknowledges several messages at once. Any that were received before a disconnect are
    /// redelivered instead.
    pub async fn ack_all(&self, messages: &[Message]) -> Result<(), SettleError> {
        self.settle_all(Settling { verdict: Verdict::Ack, is_upto: false }, messages).await
    }

    pub(crate) async fn settle_all(
        &self,
        settling: Settling,
        messages: &[Message],
    ) -> Result<(), SettleError> {
        let epoch = self.epoch();
        let open = messages.iter().filter(|message| message.delivered.open().is_some());
        let fresh = open.clone().filter(|message| message.delivered.epoch == epoch);
        let handles = fresh.clone().filter_map(|message| message.delivered.open());
        let settled = self.outbox().settle(settling, epoch, handles).await;
        settled.map_err(|Ended| SettleError::Closed)?;
        if fresh.count() == open.count() { Ok(()) } else { Err(SettleError::Stale) }
    }

    /// Applies a verdict to deliveries by handle without waiting for the broker, as
    /// [`Message::ack`] does. Deliveries that are no longer unacked are reported as
    /// [`Event::Refused`].
    pub async fn settle_soon(
        &self,
        verdict: Verdict,
        handles: &[Handle],
    ) -> Result<(), SettleError> {
        let settling = Settling { verdict, is_upto: false };
        let settled = self.outbox().settle(settling, self.epoch(), handles.iter().copied()).await;
        settled.map_err(|Ended| SettleError::Closed)
    }

    /// Applies a verdict to deliveries by handle, and waits until the result is on disk.
    ///
    /// Deadline extensions are never written to disk. [`Message::ack`] and the related methods are
    /// faster because they do not wait for the broker.
    pub async fn settle(
        &self,
        verdict: Verdict,
        handles: &[Handle],
    ) -> Result<Settled, RequestError> {
        self.settle_because(verdict, "", handles).await
    }

    /// Applies a verdict as `settle` does, and attaches a human-readable reason.
    ///
    /// If the message was not processed, the broker stores up to 512 bytes of the reason with it.
    /// The reason appears in the dead letter.
    pub async fn settle_because(
        &self,
        verdict: Verdict,
        reason: &str,
        handles: &[Handle],
    ) -> Result<Settled, RequestError> {
        let mut settled = Settled::default();
        for handles in handles.chunks(BATCH_MAX) {
            let (handles, reason) = (handles.to_vec(), reason.to_owned());
            let settle = |answer| Command::Settle { verdict, reason, handles, answer };
            let part = self.request_of_task(settle).await?;
            settled.count += part.count;
            settled.refused.extend(part.refused);
        }
        Ok(settled)
    }

    /// Commits a transaction atomically and waits until it is on disk.
    ///
    /// The whole transaction fails if any of its deliveries is no longer unacked. The response
    /// contains the IDs of the published messages.
    ///
    /// A commit without acks waits during an alarm, by default for 30 s. One that acks a handler's
    /// job waits that long for a full queue, and until the worker's timeout during an alarm.
    ///
    /// After [`RequestError::Unknown`], the transaction may or may not have been committed. Give
    /// each message a [`NewMessage::dedup_key`] so that it is safe to send again.
    pub async fn commit(&self, transaction: Transaction) -> Result<Answer, RequestError> {
        if transaction.frames.len() + 4 > Limits::DEFAULT.frame_bytes_max {
            return Err(RequestError::Unsayable);
        }
        let job = Outputs::current().filter(|_| transaction.has_verdicts);
        if let Some(outputs) = &job {
            outputs.confirmed().await.map_err(RequestError::after_failed_output)?;
        }
        let (start, limit) = (Instant::now(), self.options().timeouts.request);
        loop {
            let commit = |answer| Command::Commit { transaction: transaction.clone(), answer };
            let result = self.request_of_task(commit).await;
            let Err(RequestError::Refused(error)) = &result else { return result };
            let has_time = start.elapsed() < limit.unwrap_or(COMMIT_WAIT);
            let waits = match job {
                Some(_) if error.is_full() => has_time,
                Some(_) => error.is_alarm(),
                // Nothing extends a lease outside a worker.
                None => error.is_alarm() && has_time && !transaction.has_verdicts,
            };
            if let Some(outputs) = &job {
                outputs
                    .note_rejection(waits, transaction.epoch.is_some_and(|it| it != self.epoch()));
            }
            if !waits {
                return result;
            }
            sleep(dial::jittered(COMMIT_PAUSE)).await;
        }
    }

    /// Runs an administrative command of the text protocol, such as DECLARE, DELETE, BIND, PURGE or
    /// LIST.
    pub async fn command(&self, line: &str) -> Result<Answer, RequestError> {
        if line.len() > LINE_BYTES_MAX || line.contains(['\r', '\n']) {
            return Err(RequestError::Unsayable);
        }
        let line = line.to_owned();
        self.request_of_task(|answer| Command::Line { line, answer }).await
    }

    /// Waits until the broker has responded to a ping, and has therefore received all earlier acks.
    pub async fn ping(&self) -> Result<(), RequestError> {
        self.request_of_task(|answer| Command::Ping { answer }).await
    }

    /// Returns the address of the broker that the client is connected to, or was last.
    pub fn address(&self) -> &str {
        self.options().addresses().get(self.current_status().address).map_or("", String::as_str)
    }

    /// Returns a receiver for the events that occur after this call.
    pub fn events(&self) -> Events {
        Events { receiver: self.inner.shared.events.subscribe() }
    }

    pub(crate) fn buffers(&self) -> &Buffers {
        &self.inner.buffers
    }

    pub(crate) fn window(&self) -> &Window {
        &self.inner.window
    }

    /// Closes the client after all published messages have been sent and confirmed, including those
    /// of its buffered publishers.
    ///
    /// Waits for at most ten seconds, and returns true if the shutdown was clean. Further
    /// operations on clones of this client fail.
    pub async fn close(self) -> bool {
        let (answer, ended) = oneshot::channel();
        let in_order = async {
            self.buffers().flush().await;
            let asked = self.send_command(Command::Close { answer }).await;
            asked.is_ok() && ended.await.is_ok()
        };
        let is_in_order = tokio::time::timeout(CLOSE_WITHIN, in_order).await.unwrap_or(false);
        self.inner.task.abort();
        is_in_order
    }

    /// Returns the reason that the connection ended, if the client does not reconnect
    /// ([`Options::once`]).
    pub fn lost(&self) -> Option<&Lost> {
        self.inner.shared.lost.get()
    }

    /// Sends a command to the connection task and waits for the response. The number of concurrent
    /// requests is limited.
    pub(crate) async fn request_of_task<T>(
        &self,
        command: impl FnOnce(oneshot::Sender<Result<T, RequestError>>) -> Command,
    ) -> Result<T, RequestError> {
        let closed = |_| RequestError::Closed;
        let _room = self.inner.requests.acquire().await.map_err(closed)?;
        let (sender, receiver) = oneshot::channel();
        self.send_command(command(sender)).await.map_err(|Ended| RequestError::Closed)?;
        receiver.await.unwrap_or(Err(RequestError::Closed))
    }

    pub(crate) async fn send_command(&self, command: Command) -> Result<(), Ended> {
        self.inner.commands.send(command).await.map_err(|_| Ended)
    }

    pub(crate) fn try_send_command(&self, command: Command) -> Result<(), Ended> {
        self.inner.commands.try_send(command).map_err(|_| Ended)
    }

    pub(crate) fn result_polls(&self) -> &Semaphore {
        &self.inner.polls
    }

    pub(crate) fn options(&self) -> &Options {
        &self.inner.shared.options
    }

    pub(crate) fn status(&self) -> watch::Receiver<Status> {
        self.inner.shared.status.subscribe()
    }

    pub(crate) fn current_status(&self) -> Status {
        *self.inner.shared.status.borrow()
    }

    /// Waits until a message would be sent at once, or would fail because the client is closed.
    pub(crate) async fn until_writable(&self) {
        // This cannot fail while the client exists.
        let _ =
            self.status().wait_for(|it| it.is_closed || it.is_connected && !it.is_blocked).await;
    }

    #[inline]
    pub(crate) fn outbox(&self) -> &Outbox {
        &self.inner.shared.outbox
    }

    /// Returns the number of connections that have ended.
    #[inline]
    pub(crate) fn epoch(&self) -> u64 {
        self.inner.shared.epoch.load(Ordering::Acquire)
    }
}
