//! Publishes batches of valid PUB commands in a session of the configured user.

use super::counters::Cause;
use super::{PROTOCOL, Shared};
use crate::native::text::publish::{OwnedProperties, destination_of, is_plain, prepare};
use courant::{
    Broker, Client, ConfirmLevel, EmbeddedSession, Outgoing, Principal, Properties, Refusal,
    Session,
};
use courant_wire::Limits;
use courant_wire::text::{Command, Decoded, Publish, decode};
use std::sync::Arc;

pub(super) struct Publisher {
    broker: Broker,
    shared: Arc<Shared>,
    session: Option<EmbeddedSession>,
}

impl Publisher {
    /// Returns a publisher for the listener's broker, if it has one.
    pub(super) fn current(shared: &Arc<Shared>) -> Option<Self> {
        let broker = shared.broker.borrow().clone()?;
        Some(Self { broker, shared: Arc::clone(shared), session: None })
    }

    /// Publishes or counts every message. This waits only for the write-ahead log and, briefly, for
    /// live subscribers.
    pub(super) async fn publish(&mut self, commands: &[u8]) {
        let commands = parse(commands);
        let mut session = match self.session() {
            Ok(session) => session,
            Err(reason) => {
                let count = commands.len() as u64;
                return self.shared.counters.dropped(Cause::Rejected, count, || latest(&reason));
            }
        };
        if self.publish_in(session.session(), &commands).await {
            session.session().forget_destinations();
            self.session = Some(session);
        }
    }

    fn session(&mut self) -> Result<EmbeddedSession, String> {
        let (options, session) = (&self.shared.options, self.session.take());
        if options.user.is_none() && self.broker.has_credentials() {
            return Err("the broker has users, but udp.user is not set. Set it and restart".into());
        }
        if let Some(session) = session {
            return Ok(session);
        }
        let principal = match &options.user {
            Some(user) => self.broker.principal(user).ok_or_else(|| {
                format!("the user {user:?} in udp.user does not exist. Add it to the users")
            })?,
            None => Arc::new(Principal::unrestricted(PROTOCOL)),
        };
        let client = Client { door: PROTOCOL, ..Client::default() };
        let session = self.broker.internal_session(&options.namespace, &principal, client);
        let mut session = session.map_err(|refusal| refusal.explain(&options.namespace))?;
        session.session().reject_when_queue_is_full();
        Ok(session)
    }

    /// Returns false if the session has ended.
    async fn publish_in(&self, session: &mut Session, commands: &[Publish<'_>]) -> bool {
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
                Err(refused) => self.reject(command, || refused.sentence),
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
            let has_room = session.publish(rest, false).is_ok();
            let mut published = 0;
            for (outcome, (command, to, _)) in session.outcomes().iter().zip(&routed[done..]) {
                match *outcome {
                    Ok(_) => published += 1,
                    Err(refusal) => {
                        is_open &= !matches!(refusal, Refusal::Closing | Refusal::AccessRevoked);
                        self.reject(command, || session.rejection(*to, refusal).sentence);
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

    fn reject(&self, command: &Publish<'_>, reason: impl FnOnce() -> String) {
        self.shared.counters.dropped_at(Cause::Rejected, 1, || {
            let name = command.destination.name(&mut Vec::new()).ok().map(str::to_owned);
            (latest(&reason()), name)
        });
    }
}

fn latest(reason: &str) -> String {
    format!("The last error was: {}.", reason.trim_end_matches('.'))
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
