//! Publishes the rows of a page and their receipt in one transaction, or in one per shard.

use std::collections::HashSet;

use courant::persistent::{Receipts, ShardReceipts};
use courant::{ConfirmLevel, Outgoing, Properties, Refusal, Session, TransactionError};

use super::blocked::Full;
use super::message::Message;
use super::reason;
use super::table::{Key, Row};
use super::unavailable::{Retryable, Unavailable};
use crate::visible;

/// The longest text in the `error` column, in bytes.
const ERROR_BYTES_MAX: usize = 1024;

/// What became of the rows of a page. The rows that it does not list stay pending.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// The rows in the receipt. They are on disk once [`Session::published`] returns.
    pub(super) published: Vec<Key>,
    /// The rows that can never be published as they are, with the reasons.
    pub(super) rejected: Vec<(Key, String)>,
    pub(super) retryable: Vec<Retryable>,
    pub(super) full: Vec<Full>,
    /// With several shards, the indexes of the published and the rejected rows in the batch.
    pub(super) published_at: Vec<usize>,
    pub(super) rejected_at: Vec<usize>,
}

/// The receipts of a relay.
pub(super) enum AnyReceipts {
    Local(Box<Receipts>),
    Sharded(ShardReceipts),
}

impl AnyReceipts {
    /// Returns true if a row that has been published may remain in the table between two pages.
    pub(super) fn has_rows(&self) -> bool {
        matches!(self, Self::Sharded(receipts) if !receipts.is_empty())
    }
}

impl Outcome {
    fn reject(&mut self, key: &Key, reason: &str) {
        let mut reason = visible::one_line(reason);
        reason.truncate(reason.floor_char_boundary(ERROR_BYTES_MAX));
        self.rejected.push((key.clone(), reason));
    }

    /// Rejects a valid row that the broker did not accept.
    fn reject_message(&mut self, message: &Message<'_>, refusal: Refusal, reason: &str) {
        self.reject(message.key, reason);
        self.retryable.extend(Retryable::new(message.destination, message.key, refusal));
    }

    /// Rejects the rows for which `error` returns one, without an attempt to publish them.
    fn reject_early(
        &mut self,
        pending: &mut Vec<(&Message<'_>, Outgoing<'_>)>,
        session: &mut Session,
        namespace: &str,
        error: impl Fn(&mut Session, &Message<'_>, &Outgoing<'_>) -> Option<Refusal>,
    ) {
        pending.retain(|(message, outgoing)| {
            let Some(refusal) = error(session, message, outgoing) else { return true };
            let reason =
                reason::describe(session.rejection(outgoing.to, refusal), message, namespace);
            self.reject_message(message, refusal, &reason);
            false
        });
    }
}

/// The rows that an error applies to.
enum Scope {
    /// This row is rejected.
    Row,
    /// All rows with the same destination and routing key are rejected.
    Route,
    /// Like `Route`, for the rows that also have the same headers, by which an exchange can route.
    RouteAndHeaders,
    /// This row and the later ones with the same destination have to wait.
    Destination,
    /// The broker accepts no messages at the moment.
    Broker,
}

fn scope(refusal: Refusal) -> Scope {
    match refusal {
        Refusal::MessageTooLarge
        | Refusal::MessageTooLargeForQueue
        | Refusal::HeadersTooLarge
        | Refusal::BadDeliveryTime
        | Refusal::TooManyTargets => Scope::Row,
        Refusal::NoSuchQueue
        | Refusal::NoSuchTopic
        | Refusal::NoSuchExchange
        | Refusal::ExchangeInternal
        | Refusal::QueueExclusive
        | Refusal::NotAllowed
        | Refusal::BadName
        | Refusal::ReservedName => Scope::Route,
        Refusal::NoSuchBinding => Scope::RouteAndHeaders,
        Refusal::QueueFull | Refusal::MemoryFull | Refusal::NamespaceQuota => Scope::Destination,
        _ => Scope::Broker,
    }
}

/// Publishes as many of the rows as possible. After an error, nothing has been published, unless
/// there are several shards. Their receipts must then be opened again.
///
/// A local receipt also lists the `undeleted` rows of earlier pages, so it replaces all others.
pub(super) async fn publish(
    session: &mut Session,
    namespace: &str,
    receipts: &mut AnyReceipts,
    rows: &[Row],
    undeleted: &[Key],
    unavailable: &Unavailable,
) -> Result<Outcome, Refusal> {
    let (mut outcome, now) = (Outcome::default(), session.now());
    let mut messages = Vec::with_capacity(rows.len());
    for row in rows {
        match Message::parse(row, now) {
            Ok(message) => messages.push(message),
            Err(reason) => outcome.reject(&row.key, &reason),
        }
    }
    let headers: Vec<_> = messages.iter().map(Message::headers).collect();
    let pairs = messages.iter().zip(&headers);
    let properties: Vec<_> =
        pairs.map(|(it, headers)| Properties { headers, ..it.properties }).collect();
    let mut pending = Vec::with_capacity(messages.len());
    for (message, properties) in messages.iter().zip(&properties) {
        let (to, payload) = (session.destination(message.to), message.payload);
        let level = ConfirmLevel::Committed;
        pending.push((message, Outgoing { to, properties, payload, level, is_durable: true }));
    }
    outcome.reject_early(&mut pending, session, namespace, |session, message, outgoing| {
        // The check finds the details of a denial.
        unavailable
            .error(message.destination, message.key)
            .inspect(|_| _ = session.check_route(outgoing))
    });
    let receipts = match receipts {
        AnyReceipts::Local(receipts) => receipts,
        AnyReceipts::Sharded(receipts) => {
            publish_across(session, namespace, receipts, &pending, &mut outcome).await?;
            return Ok(outcome);
        }
    };
    // Each attempt that fails removes at least one row.
    let mut are_routes_checked = false;
    while !pending.is_empty() {
        let keys: Vec<&Key> = pending.iter().map(|(message, _)| message.key).collect();
        let listed: Vec<&Key> = keys.iter().copied().chain(undeleted).collect();
        let receipt = serde_json::to_vec(&listed).map_err(|_| Refusal::BadJson)?;
        let batch: Vec<_> = pending.iter().map(|(_, outgoing)| *outgoing).collect();
        let Err(error) = receipts.publish(session, &batch, &receipt).await else {
            outcome.published = keys.into_iter().cloned().collect();
            break;
        };
        set_aside(&mut pending, error, session, namespace, &mut outcome)?;
        // An attempt for each bad route would take quadratic time.
        if !outcome.retryable.is_empty() && !std::mem::replace(&mut are_routes_checked, true) {
            outcome.reject_early(&mut pending, session, namespace, |session, _, outgoing| {
                let error = session.check_route(outgoing).err();
                error.filter(|it| matches!(scope(*it), Scope::Route | Scope::RouteAndHeaders))
            });
        }
    }
    Ok(outcome)
}

/// Publishes the rows on their shards, and sorts them by their results.
async fn publish_across(
    session: &mut Session,
    namespace: &str,
    receipts: &mut ShardReceipts,
    pending: &[(&Message<'_>, Outgoing<'_>)],
    outcome: &mut Outcome,
) -> Result<(), Refusal> {
    let keys: Vec<_> = pending.iter().map(|(it, _)| format!("{} {}", it.key.0, it.key.1)).collect();
    let batch: Vec<_> = keys.iter().zip(pending).map(|(key, it)| (key.as_bytes(), it.1)).collect();
    let results = receipts.publish(session, &batch).await?;
    let mut moved = HashSet::new();
    for (at, ((message, outgoing), result)) in pending.iter().zip(results).enumerate() {
        let Err(refusal) = result else {
            moved.insert(message.destination);
            outcome.published.push(message.key.clone());
            outcome.published_at.push(at);
            continue;
        };
        let reason =
            || reason::describe(session.rejection(outgoing.to, refusal), message, namespace);
        match scope(refusal) {
            Scope::Row | Scope::Route | Scope::RouteAndHeaders => {
                outcome.reject_message(message, refusal, &reason());
                outcome.rejected_at.push(at);
            }
            Scope::Destination | Scope::Broker => {
                let destination = message.destination;
                if outcome.full.iter().all(|full| full.destination != destination) {
                    let (reason, has_moved) = (reason(), moved.contains(destination));
                    let destination = destination.to_owned();
                    outcome.full.push(Full { destination, reason, has_moved });
                }
            }
        }
    }
    Ok(())
}

/// Removes the rows that an error applies to from a batch.
fn set_aside(
    pending: &mut Vec<(&Message<'_>, Outgoing<'_>)>,
    TransactionError { place, refusal }: TransactionError,
    session: &Session,
    namespace: &str,
    outcome: &mut Outcome,
) -> Result<(), Refusal> {
    let (message, Outgoing { to, properties, .. }) = *pending.get(place).ok_or(refusal)?;
    let reason = reason::describe(session.rejection(to, refusal), message, namespace);
    let mut later = pending.split_off(place);
    match scope(refusal) {
        Scope::Row => outcome.reject(later.remove(0).0.key, &reason),
        scope @ (Scope::Route | Scope::RouteAndHeaders) => {
            let is_alike = |(_, other): &mut (_, Outgoing<'_>)| {
                other.to == to
                    && (matches!(scope, Scope::Route)
                        || other.properties.headers == properties.headers)
            };
            outcome.reject_message(later.remove(0).0, refusal, &reason);
            for (message, _) in later.extract_if(.., is_alike) {
                outcome.reject_message(message, refusal, &reason);
            }
        }
        Scope::Destination => {
            let destination = message.destination;
            later.retain(|(message, _)| message.destination != destination);
            let has_moved = pending.iter().any(|(message, _)| message.destination == destination);
            outcome.full.push(Full { destination: destination.to_owned(), reason, has_moved });
        }
        Scope::Broker => return Err(refusal),
    }
    pending.append(&mut later);
    Ok(())
}
