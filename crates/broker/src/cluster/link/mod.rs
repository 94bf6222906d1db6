//! Serves a link: runs the requests of another shard's session on a session of this shard.
//!
//! Requests run in order, except that later ones overtake a publish that waits for capacity,
//! because the acks among them may be what frees it.

mod dispatch;
mod outlet;
mod requests;

use crate::broker::Broker;
use crate::delivery::client_info::{Client, LinkedNames};
use crate::delivery::link::frame::{Fields, Reader, event, put, put_field, request};
use crate::delivery::link::{Ending, Hello, decode, encode};
use crate::delivery::outbox::carrier::Carrier;
use crate::delivery::outbox::linked::Linked;
use crate::message::confirm::ConfirmLevel;
use crate::options::partition::Tunnel;
use crate::session::Session;
use crate::session::linked::batch::{Received, put_outcomes};
use crate::session::links::{Outcome, Wait};
use crate::session::publish_mode::PublishMode;
use bytes::Bytes;
use courant_storage::Ticket;
use outlet::{LinkOutlet, Window, put_closed};
use requests::Requests;
use std::sync::Arc;
use tokio::sync::mpsc;

/// The chunks that wait in each direction.
const CHUNKS: usize = 4;

impl Broker {
    /// Serves one link from another shard, and returns its end of the connection.
    #[doc(hidden)]
    pub fn accept_link(&self) -> Tunnel {
        let ((requests, incoming), (outgoing, responses)) =
            (mpsc::channel(CHUNKS), mpsc::channel(CHUNKS));
        let (broker, window) = (self.clone(), Arc::<Window>::default());
        self.runtime().spawn(async move {
            let work = async {
                serve(broker, Requests::new(Reader::new(incoming), Arc::clone(&window)), &window)
                    .await;
                window.writer.close();
            };
            tokio::join!(work, window.writer.run(outgoing));
        });
        Tunnel { requests, responses }
    }
}

async fn serve(broker: Broker, mut requests: Requests, window: &Arc<Window>) -> Option<()> {
    let (_, hello) = requests.next().await.filter(|(kind, _)| *kind == request::HELLO)?;
    let hello: Hello = decode(&hello)?;
    let names = Arc::<LinkedNames>::default();
    let client = Client { names: Arc::clone(&names) as _, ..hello.client() };
    let outlet = LinkOutlet::new(Arc::clone(window), client, hello.channel);
    let attached = broker.attach_link(&hello, Box::new(outlet));
    drop(broker);
    let report = |refusal: &_| window.writer.append(|out| put_closed(out, *refusal, false));
    let (session, connection) = attached.inspect_err(report).ok()?;
    let outbox = Arc::clone(session.outbox());
    let _ = outbox.linked.set(Box::new(Linked { home: hello.home, names }));
    Carrier::new(hello.carriers.clone()).add(&outbox);
    requests.outbox = Some(Arc::clone(&outbox));
    let mut server = Server { session, requests, blocked: None, out: Vec::new() };
    let ending = tokio::select! {
        biased;
        () = outbox.closed() => None,
        ending = server.run() => ending,
    };
    outbox.flush();
    let mut session = server.session;
    match ending {
        Some(Ending::CloseLost) => session.close_lost(),
        Some(Ending::Leave) => session.leave(),
        Some(Ending::Close) => session.close(),
        None if outbox.refusal().is_some() => session.close(),
        Some(Ending::Interrupted) | None => session.close_interrupted(),
    }
    outbox.release();
    drop(connection);
    Some(())
}

struct Server {
    session: Session,
    requests: Requests,
    /// The publish that waits for capacity, its outcomes so far, and what it waits for.
    blocked: Option<(Bytes, Vec<Outcome>, Wait)>,
    out: Vec<u8>,
}

impl Server {
    /// Runs requests until the home ends the session. Returns `None` if the link breaks first.
    async fn run(&mut self) -> Option<Ending> {
        loop {
            if !self.requests.has_more() {
                self.session.outbox().flush_news();
            }
            let wait = self.blocked.as_ref().map(|(.., wait)| *wait);
            let (kind, frame) = tokio::select! {
                next = self.requests.next() => next?,
                () = self.session.wait_here(wait.unwrap_or(Wait::Alarm)), if wait.is_some() => {
                    let (frame, outcomes, _) = self.blocked.take()?;
                    self.publish(&frame, outcomes)?;
                    continue;
                }
            };
            match kind {
                request::PUBLISH => self.publish(&frame, Vec::new())?,
                request::ACKS => self.session.acknowledge_all(Fields(&frame)),
                request::CALL => self.call(Fields(&frame)).await?,
                request::BARRIER => self.barrier(Fields(&frame)).await?,
                request::END => {
                    let endings =
                        [Ending::Close, Ending::CloseLost, Ending::Leave, Ending::Interrupted];
                    return endings.get(usize::from(Fields(&frame).u8()?)).copied();
                }
                // The call has already ended, or the type is from a later release.
                _ => {}
            }
        }
    }

    /// Publishes the messages of a batch that have no outcome yet.
    fn publish(&mut self, frame: &Bytes, mut outcomes: Vec<Outcome>) -> Option<()> {
        let mut fields = Fields(frame);
        let (id, (mode, wants_ids)) = (fields.u64()?, PublishMode::decode(fields.u8()?));
        self.session.mode = mode;
        let received = Received::read(&mut self.session, fields.0)?;
        let mut headers = received.header_buffers();
        let properties = received.properties(&mut headers);
        let batch = received.messages(&properties);
        let rest = batch.get(outcomes.len()..)?;
        let published = self.session.publish_part(rest, wants_ids, &mut outcomes);
        self.session.forget_destinations();
        if let Err(wait) = published {
            self.blocked = Some((frame.clone(), outcomes, wait));
            return Some(());
        }
        // The home finds the text of a denied message by itself.
        self.session.reporter.last.take();
        self.reply(id, |out| put_outcomes(out, &outcomes));
        self.done((request::PUBLISH, id), self.session.last_ticket);
        Some(())
    }

    async fn call(&mut self, mut fields: Fields<'_>) -> Option<()> {
        let (id, name) = (fields.u64()?, fields.text()?);
        // The call may wait, and must not hold back earlier replies meanwhile.
        self.session.outbox().flush_news();
        let reply = match dispatch::handler(name) {
            Some(handler) => tokio::select! {
                biased;
                reply = handler(&mut self.session, fields.0) => reply,
                () = self.requests.abandoned(id) => return Some(()),
            },
            None => None,
        };
        if id != 0 {
            self.reply(id, |out| out.extend(reply.unwrap_or_default()));
        }
        Some(())
    }

    async fn barrier(&mut self, mut fields: Fields<'_>) -> Option<()> {
        let (id, is_synced) = (fields.u64()?, fields.u8()? != 0);
        let mut after = Ticket::default();
        if is_synced {
            match self.session.settles_logged().await {
                Ok(ticket) => after = ticket,
                Err(refusal) => {
                    self.session.outbox().close(refusal);
                    return None;
                }
            }
        }
        self.done((request::BARRIER, id), after);
        Some(())
    }

    fn reply(&mut self, id: u64, write: impl FnOnce(&mut Vec<u8>)) {
        let denial = self.session.reporter.last.take().and_then(|denial| encode(&denial));
        let mut out = Vec::new();
        put(&mut out, event::REPLY, |out| {
            out.extend_from_slice(&id.to_le_bytes());
            put_field(out, &denial.unwrap_or_default());
            write(out);
        });
        self.session.outbox().notice(&out);
    }

    /// Reports the completion of a request once a ticket has been committed.
    fn done(&mut self, (kind, id): (u8, u64), after: Ticket) {
        self.out.clear();
        put(&mut self.out, event::DONE, |out| {
            out.push(kind);
            out.extend_from_slice(&id.to_le_bytes());
        });
        self.session.outbox().reply(&self.out, Some((after, ConfirmLevel::Committed)));
    }
}
