//! The outlet of a link's session, which sends its events to the home.

use crate::delivery::client_info::{Client, LinkedNames};
use crate::delivery::link::frame::{WINDOW_STEP_BYTES, Writer, event, put, stream};
use crate::delivery::link::repeats::LastLive;
use crate::delivery::link::{Hello, encode};
use crate::delivery::outbox::carrier::Carrier;
use crate::delivery::outbox::linked::Linked;
use crate::delivery::outlet::{Flush, Message, Outlet, Tag};
use crate::session::Session;
use crate::shard::phase::Phase;
use crate::stats::alarm::Alarm;
use courant_engine::{Cause, Engine, MessageId, Refusal, SessionId};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

/// The buffer that an idle link keeps.
pub(super) const KEPT_BYTES: usize = 512;

/// The way to the home.
#[derive(Debug, Default)]
pub(super) struct Window {
    pub(super) writer: Arc<Writer>,
    /// Set if other links share the writer.
    shared: Option<OnStream>,
    /// The number of bytes that the home has passed on to its client.
    pub(super) passed: AtomicU64,
}

#[derive(Debug)]
struct OnStream {
    link: u64,
    phase: watch::Receiver<Phase>,
    /// Whether the link continues at the next leader.
    is_kept: AtomicBool,
    home: Arc<OfHome>,
}

/// The state that the links of a home share.
#[derive(Debug)]
pub(super) struct OfHome {
    /// `None` for release 0.4.0, which knows no direct or repeated live messages.
    pub(super) node: Option<u64>,
    /// Limits the links that stay only for their claims.
    pub(super) claim_places: Arc<Semaphore>,
    pub(super) last_live: LastLive,
}

impl Window {
    /// Returns the window of a home's link.
    pub(super) fn on_stream(
        writer: Arc<Writer>,
        link: u64,
        phase: watch::Receiver<Phase>,
        home: Arc<OfHome>,
    ) -> Self {
        let shared = Some(OnStream { link, phase, is_kept: AtomicBool::new(false), home });
        Self { writer, shared, passed: AtomicU64::new(0) }
    }

    pub(super) fn send(&self, frames: &[u8]) {
        match &self.shared {
            Some(it) if *it.phase.borrow() == Phase::Ended => {}
            Some(it) if it.home.node.is_some() => {
                it.home.last_live.send(&self.writer, it.link, frames);
            }
            Some(it) => stream::send(&self.writer, it.link, frames),
            None => self.writer.append(|out| out.extend_from_slice(frames)),
        }
    }

    /// Returns the right of a home's link to stay for its claims, unless too many do.
    pub(super) fn place_for_claims(&self) -> Option<OwnedSemaphorePermit> {
        Arc::clone(&self.shared.as_ref()?.home.claim_places).try_acquire_owned().ok()
    }

    /// Makes [`Self::end`] do nothing, so that the home keeps the link.
    pub(super) fn keep_link(&self) {
        self.shared.as_ref().inspect(|it| it.is_kept.store(true, Ordering::Relaxed));
    }

    /// Tells the home that the session has ended.
    pub(super) fn end(&self) {
        match &self.shared {
            Some(it)
                if it.is_kept.load(Ordering::Relaxed) || *it.phase.borrow() == Phase::Ended => {}
            Some(it) => {
                self.writer.frame(stream::UNLINKED, |out| out.extend(it.link.to_le_bytes()));
            }
            None => self.writer.close(),
        }
    }
}

pub(super) struct LinkOutlet {
    window: Arc<Window>,
    client: (Client, u16),
    handshake: Option<Arc<str>>,
    out: Vec<u8>,
    /// The number of bytes that have been given to the writer.
    sent: u64,
    /// The size of the previous flush, which predicts that of the next one. The buffer shrinks
    /// after each flush, and would otherwise grow in many steps.
    last_bytes: usize,
}

impl LinkOutlet {
    /// Lets `attach` start the session of a link with such an outlet.
    pub(super) fn attach(
        window: &Arc<Window>,
        hello: &Hello,
        attach: impl FnOnce(Box<dyn Outlet>) -> Result<Session, Refusal>,
    ) -> Result<Session, Refusal> {
        let (names, is_resumable) = (Arc::<LinkedNames>::default(), window.shared.is_some());
        let client = (Client { names: Arc::clone(&names) as _, ..hello.client() }, hello.channel);
        let address = window.shared.as_ref().and_then(|it| Some((it.home.node?, it.link)));
        let window = Arc::clone(window);
        let handshake = hello.handshake.clone();
        let outlet = Self { window, client, handshake, out: Vec::new(), sent: 0, last_bytes: 0 };
        let mut session = attach(Box::new(outlet))?;
        Arc::make_mut(&mut session.local_mut().reporter.party)
            .credential
            .clone_from(&hello.credential);
        let linked = Linked {
            home: hello.home,
            names,
            is_resumable,
            address,
            lag_at_home: 0.into(),
            has_left: false.into(),
        };
        let _ = session.outbox().linked.set(Box::new(linked));
        Carrier::new(hello.carriers.clone()).add(session.outbox());
        Ok(session)
    }
}

/// Tells the home if the queue use of a connection has changed. `first` is the connection's first
/// session, whose `link` outlasts those of its channels.
pub(super) fn report_queue_use(engine: &mut Engine, first: SessionId, link: u64, to: &Writer) {
    if let Some(queue_use) = engine.take_queue_use_change(first) {
        let mut frame = Vec::new();
        put(&mut frame, event::QUEUE_USE, |out| out.extend(encode(&queue_use).unwrap_or_default()));
        stream::send(to, link, &frame);
    }
}

/// Appends the frame that ends a link with an error.
pub(super) fn put_closed(out: &mut Vec<u8>, refusal: Refusal, is_by_admin: bool) {
    put(out, event::CLOSED, |out| out.extend(encode(&(refusal, is_by_admin)).unwrap_or_default()));
}

impl Outlet for LinkOutlet {
    fn client(&self) -> Client {
        self.client.0.clone()
    }

    fn channel(&self) -> u16 {
        self.client.1
    }

    fn handshake(&self) -> Option<Arc<str>> {
        self.handshake.clone()
    }

    fn deliver(&mut self, tag: Tag, message: &Message<'_>) {
        if self.out.is_empty() {
            self.out.reserve(self.last_bytes);
        }
        put(&mut self.out, event::DELIVERY, |out| {
            out.extend_from_slice(&tag.to_le_bytes());
            out.extend_from_slice(&message.id.seq.to_le_bytes());
            out.extend_from_slice(&message.lease.0.to_le_bytes());
            out.extend_from_slice(&message.attempt.to_le_bytes());
            out.push(message.is_suspect.into());
            message.envelope().put(out);
        });
    }

    fn cancelled(&mut self, tag: Tag, cause: Cause) {
        put(&mut self.out, event::CANCELLED, |out| {
            out.extend_from_slice(&tag.to_le_bytes());
            out.extend(encode(&cause).unwrap_or_default());
        });
    }

    fn job_canceled(&mut self, tag: Tag, id: MessageId) {
        put(&mut self.out, event::JOB_CANCELED, |out| {
            out.extend_from_slice(&tag.to_le_bytes());
            out.extend_from_slice(&id.seq.to_le_bytes());
        });
    }

    fn blocked(&mut self, alarm: Alarm) {
        put(&mut self.out, event::ALARM, |out| out.push(alarm as u8 + 1));
    }

    fn unblocked(&mut self) {
        put(&mut self.out, event::ALARM, |out| out.push(0));
    }

    fn refused(&mut self, refusal: Refusal) {
        put_closed(&mut self.out, refusal, false);
    }

    fn closed_by_admin(&mut self) {
        put_closed(&mut self.out, Refusal::Closing, true);
    }

    fn bytes(&mut self, bytes: &mut Vec<u8>) {
        self.out.extend_from_slice(bytes);
    }

    fn send_borrowed(&mut self, frames: &[u8]) -> bool {
        let is_next = self.out.is_empty();
        if is_next {
            self.window.send(frames);
            self.sent += frames.len() as u64;
        }
        is_next
    }

    fn reserve(&mut self, bytes: usize) {
        self.out.reserve(bytes);
    }

    /// The home reports in steps, so less than a step never counts.
    fn held_bytes(&self) -> usize {
        let passed = self.window.passed.load(Ordering::Acquire) + WINDOW_STEP_BYTES;
        usize::try_from(self.sent.saturating_sub(passed)).unwrap_or(usize::MAX)
    }

    fn flush(&mut self) -> Flush {
        if !self.out.is_empty() {
            self.window.send(&self.out);
            self.sent += self.out.len() as u64;
            self.last_bytes = self.out.len();
            self.out.clear();
        }
        self.out.shrink_to(KEPT_BYTES);
        Flush::Done
    }

    fn writable(&self) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        Box::pin(std::future::ready(()))
    }
}
