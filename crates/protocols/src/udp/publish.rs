//! Publishes batches of valid PUB commands in a session of the configured user.

use super::counters::Cause;
use super::uncommitted::Uncommitted;
use super::{PROTOCOL, Shared};
use crate::native::text::publish::{OwnedProperties, destination_of, is_plain, prepare};
use courant::{
    Broker, Client, ConfirmLevel, EmbeddedSession, Outgoing, Principal, Properties, Published,
    Refusal, Refused,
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
            // A leader change on another shard closes the session, also while it is idle.
            let session = open.session.session();
            if !(session.is_sharded() && session.outbox().is_closed()) {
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
        session.session().reject_when_queue_is_full();
        let cause = Some(self.cause(Refusal::Closing)).filter(|_| !self.is_forwarded);
        let uncommitted =
            Uncommitted::new(session.session().outbox(), &self.shared.counters, cause);
        Ok(Open { session, uncommitted })
    }

    /// Returns false if the session has ended.
    async fn publish_in(&self, open: &mut Open, commands: &[Publish<'_>]) -> bool {
        let session = open.session.session();
        let (mut routed, mut carried) = (Vec::with_capacity(commands.len()), Vec::new());
        for command in commands {
            let prepared = if is_plain(command) {
                destination_of(session, command).map(|to| (to, None))
            } else {
                prepare(session, command).map(|(to, properties)| {
                    carried.push(properties);
                    (to, Some(carried.len() - 1))
                })
            };
            match prepared {
                Ok((to, properties)) => routed.push((command, to, properties)),
                Err(refused) => self.reject(command, refused.refusal, || refused.sentence),
            }
        }
        let headers: Vec<_> = carried.iter().map(OwnedProperties::headers).collect();
        let properties: Vec<_> =
            carried.iter().zip(&headers).map(|(it, headers)| it.properties(headers)).collect();
        let outgoing = routed.iter().map(|(command, to, at)| Outgoing {
            to: *to,
            properties: at.and_then(|at| properties.get(at)).unwrap_or(&Properties::NONE),
            payload: command.body,
            level: ConfirmLevel::Committed,
            is_durable: true,
        });
        let (outgoing, mut done, mut is_open) = (outgoing.collect::<Vec<_>>(), 0, true);
        while let Some(rest) = outgoing.get(done..).filter(|rest| !rest.is_empty()) {
            // Messages for other shards get their outcomes when they are offered again.
            let has_room = session.publish(rest, false).is_ok();
            let mut published = 0;
            for (outcome, (command, to, _)) in session.outcomes().iter().zip(&routed[done..]) {
                match *outcome {
                    Ok(Published { after: Some(ticket), .. }) => open.uncommitted.push(ticket),
                    Ok(_) => published += 1,
                    Err(refusal) => {
                        is_open &= !matches!(refusal, Refusal::Closing | Refusal::AccessRevoked);
                        self.reject(command, refusal, || session.rejection(*to, refusal).sentence);
                    }
                }
            }
            self.shared.counters.published(published);
            done += session.outcomes().len();
            if !has_room {
                session.room().await;
            }
        }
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
