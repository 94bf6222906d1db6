//! Publishes batches of valid PUB commands in a session of the configured user.

use super::counters::Cause;
use super::uncommitted::Uncommitted;
use super::{PROTOCOL, Shared};
use crate::native::text::publish::{add_message, destination_of, message};
use crate::publish::{self, Batch, Scratch};
use courant::cluster::Home;
use courant::mode::OnBlockingQueue;
use courant::{
    Broker, Client, ConfirmLevel, EmbeddedSession, Outgoing, Principal, Published, Refusal, Refused,
};
use courant_wire::Limits;
use courant_wire::text::{Command, Decoded, Publish, decode};
use std::sync::Arc;

pub(super) struct Publisher {
    broker: Broker,
    shared: Arc<Shared>,
    /// Whether the messages come from a follower, which counts those that are not committed.
    is_forwarded: bool,
    open: Option<Open>,
}

struct Open {
    session: EmbeddedSession,
    uncommitted: Uncommitted,
}

impl Publisher {
    /// Returns a publisher for the listener's broker, if it has one.
    pub(super) fn current(shared: &Arc<Shared>, is_forwarded: bool) -> Option<Self> {
        let broker = shared.broker.borrow().clone()?;
        Some(Self { broker, shared: Arc::clone(shared), is_forwarded, open: None })
    }

    /// Returns a publisher that continues through a leader change.
    pub(super) fn on(home: &Home, shared: &Arc<Shared>) -> Self {
        let (broker, shared) = (home.broker().clone(), Arc::clone(shared));
        Self { broker, shared, is_forwarded: false, open: None }
    }

    /// Publishes or counts every message. This waits only for capacity in the write-ahead log, for
    /// other shards and, briefly, for live subscribers.
    pub(super) async fn publish(&mut self, commands: &[u8]) {
        let commands = parse(commands);
        let mut open = match self.open() {
            Ok(open) => open,
            Err(Refused { refusal, sentence }) => {
                let (cause, count) = (self.cause(refusal), commands.len() as u64);
                return self.shared.counters.dropped(cause, count, || latest(cause, &sentence));
            }
        };
        if self.publish_in(&mut open, &commands).await {
            open.session.session().forget_destinations();
            self.open = Some(open);
        }
    }

    /// Waits for the next commit and counts its messages. Without any, this never returns.
    pub(super) async fn next_commit(this: Option<&mut Self>) {
        let Some(this) = this.filter(|this| this.has_uncommitted()) else {
            return std::future::pending().await;
        };
        if let Some(open) = &mut this.open
            && !open.uncommitted.next().await
        {
            this.open = None;
        }
    }

    /// Waits for all commits, and returns false if one has failed.
    pub(super) async fn all_commits(&mut self) -> bool {
        let was_open = self.open.is_some();
        while self.has_uncommitted() {
            Self::next_commit(Some(self)).await;
        }
        was_open == self.open.is_some()
    }

    fn has_uncommitted(&self) -> bool {
        self.open.as_ref().is_some_and(|open| !open.uncommitted.is_empty())
    }

    fn cause(&self, refusal: Refusal) -> Cause {
        match refusal {
            Refusal::Closing | Refusal::NoLeader | Refusal::LeaderChanged
                if self.shared.is_node =>
            {
                Cause::NoLeader
            }
            _ => Cause::Rejected,
        }
    }

    fn open(&mut self) -> Result<Open, Refused> {
        let options = &self.shared.options;
        let denied = |sentence| Refused { refusal: Refusal::NotAllowed, sentence };
        if options.user.is_none() && self.broker.has_credentials() {
            let sentence = "the broker has users, but udp.user is not set. Set it and restart";
            return Err(denied(sentence.to_owned()));
        }
        if let Some(mut open) = self.open.take() {
            // The session can be closed while it is idle, for example by a leader change.
            if !open.session.session().outbox().is_closed() {
                return Ok(open);
            }
        }
        let principal = match &options.user {
            Some(user) => self.broker.principal(user).ok_or_else(|| {
                denied(format!("the user {user:?} in udp.user does not exist. Add it to the users"))
            })?,
            None => Arc::new(Principal::unrestricted(PROTOCOL)),
        };
        let client = Client { door: PROTOCOL, ..Client::default() };
        let session = self.broker.internal_session(&options.namespace, &principal, client);
        let mut session = session.map_err(|it| Refused::about(it, &options.namespace))?;
        session.session().publish_mode_mut().on_blocking_queue = OnBlockingQueue::Reject;
        let cause = (!self.is_forwarded).then_some(self.cause(Refusal::Closing));
        let uncommitted =
            Uncommitted::new(session.session().outbox(), &self.shared.counters, cause);
        Ok(Open { session, uncommitted })
    }

    /// Returns false if the session has ended.
    async fn publish_in(&self, open: &mut Open, commands: &[Publish<'_>]) -> bool {
        let session = open.session.session();
        let (mut batch, mut valid) =
            (Batch::<(), _>::default(), Vec::with_capacity(commands.len()));
        for command in commands {
            let added = destination_of(session, command).and_then(|to| {
                let (level, is_durable) = (ConfirmLevel::Committed, true);
                let message = Outgoing { level, is_durable, ..message(to, command) };
                add_message(&mut batch, message, &command.options)
            });
            match added {
                Ok(()) => valid.push(command),
                Err(refused) => self.reject(command, refused.refusal, || refused.sentence),
            }
        }
        let (mut scratch, mut is_open) = (Scratch::default(), true);
        let messages = batch.messages(session, &mut scratch);
        publish::send_all(session, messages, false, |session, first, outcomes| {
            let mut published = 0;
            for (index, outcome) in (first..).zip(outcomes) {
                match *outcome {
                    Ok(Published { after: Some(ticket), .. }) => open.uncommitted.push(ticket),
                    Ok(_) => published += 1,
                    Err(refusal) => {
                        is_open &= !matches!(refusal, Refusal::Closing | Refusal::AccessRevoked);
                        let reason = || session.rejection(messages[index].to, refusal).sentence;
                        self.reject(valid[index], refusal, reason);
                    }
                }
            }
            self.shared.counters.published(published);
        })
        .await;
        is_open
    }

    fn reject(&self, command: &Publish<'_>, refusal: Refusal, reason: impl FnOnce() -> String) {
        let cause = self.cause(refusal);
        self.shared.counters.dropped_at(cause, 1, || {
            let name = command.destination.name(&mut Vec::new()).ok().map(str::to_owned);
            // The catalog suggests a DECLARE command, which a datagram cannot contain.
            let reason = match (refusal, &name) {
                (
                    Refusal::NoSuchQueue | Refusal::NoSuchTopic | Refusal::NoSuchExchange,
                    Some(name),
                ) => {
                    format!("{name:?} does not exist. Create it with `courant declare`")
                }
                _ => reason(),
            };
            (latest(cause, &reason), name)
        });
    }
}

fn latest(cause: Cause, reason: &str) -> String {
    match cause {
        Cause::NoLeader => String::new(),
        _ => format!("The last error was: {}.", reason.trim_end_matches('.')),
    }
}

/// Decodes commands that have been validated.
fn parse(mut input: &[u8]) -> Vec<Publish<'_>> {
    let mut commands = Vec::new();
    loop {
        let consumed = match decode(input, &Limits::DEFAULT) {
            Decoded::Command { command: Command::Publish(publish), consumed } => {
                commands.push(publish);
                consumed
            }
            Decoded::Blank { consumed } => consumed,
            _ => return commands,
        };
        input = input.get(consumed..).unwrap_or_default();
    }
}
