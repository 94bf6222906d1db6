//! The messages that the broker itself sends to other shards, and its record of where they arrived.

use crate::delivery::link::Request;
use crate::delivery::partition::Partition;
use crate::jobs::forward::{Forwarding, Moved};
use crate::message::destination::Destination;
use crate::message::envelope::{self, Envelope};
use crate::shard::Shard;
use courant_engine::exchange::ALL_TOPICS;
use courant_engine::internal::is_internal;
use courant_engine::partition::ShardSet;
use courant_engine::{Leaving, Plan, Properties, Publish, Refusal};
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use sha2::{Digest, Sha512_256};
use std::sync::Arc;
use std::time::Duration;

/// The most messages in one call.
pub(crate) const BATCH_MESSAGES_MAX: usize = 1024;
/// A call takes no further message once it has this many bytes.
pub(crate) const BATCH_BYTES_MAX: usize = 1 << 20;
/// The longest wait for another shard to commit a call.
pub(crate) const CALL_TIME_MAX: Duration = Duration::from_secs(30);

/// An owned destination.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) enum Address {
    Queue(String),
    Topic(String),
    Exchange(String, ByteBuf),
}

impl From<Publish<'_>> for Address {
    fn from(to: Publish<'_>) -> Self {
        match to {
            Publish::Queue(name) => Self::Queue(name.to_owned()),
            Publish::Topic(name) => Self::Topic(name.to_owned()),
            Publish::Exchange(name, key) => Self::Exchange(name.to_owned(), ByteBuf::from(key)),
        }
    }
}

impl Address {
    pub(crate) fn destination(&self) -> Destination<'_> {
        match self {
            Self::Queue(name) => Destination::Queue(name),
            Self::Topic(name) => Destination::Topic(name),
            Self::Exchange(name, key) => Destination::Exchange(name, key),
        }
    }

    /// Hashes a key together with this destination. The keys of publishers use another hash
    /// function (`session/local/dedup.rs`), so they cannot collide with these.
    pub(crate) fn hash_key(&self, namespace: &str, key: &[u8]) -> u128 {
        let (kind, name, routing_key) = self.destination().parts();
        let mut hasher = Sha512_256::new();
        for part in [namespace.as_bytes(), kind.as_bytes(), name.as_bytes(), routing_key, key] {
            hasher.update((part.len() as u64).to_le_bytes());
            hasher.update(part);
        }
        hasher.finalize().first_chunk().copied().map_or(0, u128::from_le_bytes)
    }
}

/// A message for another shard.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Parcel {
    pub(crate) to: Address,
    /// The envelope and the payload.
    pub(crate) body: ByteBuf,
    /// Identifies the message in repeated calls. Consumers do not see it.
    pub(crate) key: ByteBuf,
    pub(crate) plan: Option<Arc<Plan>>,
}

impl Parcel {
    /// Encodes a message that the receiver publishes in its own name.
    pub(crate) fn new(
        to: Publish<'_>,
        (properties, payload): (&Properties<'_>, &[u8]),
        is_transient: bool,
        key: &[u8],
    ) -> Self {
        let (name, publisher) = ((&b""[..], &b""[..]), &b""[..]);
        Self::of(
            &Moved {
                to,
                name,
                publisher,
                first: None,
                details: "",
                is_transient,
                properties,
                payload,
            },
            key,
        )
    }

    fn of(moved: &Moved<'_>, key: &[u8]) -> Self {
        let head = moved.envelope();
        let mut body = Vec::with_capacity(head.len() + moved.payload.len());
        let flags = envelope::flags(moved.is_transient, false);
        envelope::put_body(&mut body, &head, flags, moved.payload);
        Self { to: moved.to.into(), body: ByteBuf::from(body), key: ByteBuf::from(key), plan: None }
    }
}

/// A dead letter or a manually moved message, for another shard.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Forwarded {
    pub(crate) parcel: Parcel,
    /// Once a message has to wait, so do the later ones of its group in the same call.
    pub(crate) group: u64,
    /// Whether a user moves it, so that it may not enter an internal exchange.
    pub(crate) is_manual: bool,
    /// An envelope with the headers that exchanges see. See [`Forwarding`] for the other fields.
    headers: Option<ByteBuf>,
    barred: Vec<String>,
    more_keys: Vec<ByteBuf>,
    skips_full: bool,
    is_routed: bool,
}

/// The result of a forwarded message on one shard, and the listeners that this shard knows.
/// Only a sender of release 0.4.0 uses those.
pub(crate) type Arrival = (Result<(), Refusal>, ShardSet);

impl Forwarded {
    pub(crate) fn new(
        leaving: &Leaving,
        moved: &Moved<'_>,
        how: Forwarding<'_>,
        group: u64,
    ) -> Self {
        // A message can be in several queues, and each of them forwards it. The seq must be last,
        // because `source` reads it.
        let key = [&b"moved"[..], &leaving.queue.0.to_le_bytes(), &leaving.seq.to_le_bytes()];
        let headers = how.headers.map(|headers| {
            let (mut out, properties) = (Vec::new(), Properties { headers, ..Properties::NONE });
            envelope::encode(&mut out, (b"", b""), b"", &properties);
            ByteBuf::from(out)
        });
        Self {
            parcel: Parcel { plan: how.plan.cloned(), ..Parcel::of(moved, &key.concat()) },
            group,
            is_manual: leaving.cause == courant_engine::Cause::Moved,
            headers,
            barred: how.barred.iter().map(|name| (*name).to_owned()).collect(),
            more_keys: how.more_keys.iter().map(|key| ByteBuf::from(*key)).collect(),
            skips_full: how.skips_full,
            is_routed: how.is_routed,
        }
    }

    /// The name of the call `AcceptForwarded`, whose type is in a higher layer.
    pub(crate) const CALL: &str = "accept_forwarded_at";

    /// Encodes that call, without copying the messages first.
    pub(crate) fn request(batch: &[&Self]) -> Request<Result<Vec<Arrival>, Refusal>> {
        #[derive(Serialize)]
        struct Arguments<'a> {
            batch: &'a [&'a Forwarded],
        }
        Request::new(Self::CALL, &Arguments { batch })
    }

    /// Returns the shard that the message leaves, to whose clock its times refer.
    pub(crate) fn source(&self) -> u16 {
        let seq = self.parcel.key.last_chunk().copied().map_or(0, u64::from_le_bytes);
        courant_engine::partition::shard_of_seq(seq)
    }

    pub(crate) fn more_keys(&self) -> Vec<&[u8]> {
        self.more_keys.iter().map(|key| key.as_slice()).collect()
    }

    /// Decodes the message, and passes it to `put`.
    pub(crate) fn open<T>(
        &self,
        put: impl FnOnce(&Moved<'_>, Forwarding<'_>) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let Envelope { exchange, key, publisher, properties, payload, is_transient, .. } =
            envelope::decode(&self.parcel.body).ok_or(Refusal::BodyUnreadable)?;
        let (first, details) =
            (envelope::stored_first_id(properties), envelope::stored_details(properties));
        let (mut own, mut seen) = (Vec::new(), Vec::new());
        let properties = &envelope::decode_properties(properties, &mut own);
        let headers = self.headers.as_ref().and_then(|bytes| envelope::decode(bytes));
        let headers =
            headers.map(|it| envelope::decode_properties(it.properties, &mut seen).headers);
        let barred: Vec<_> = self.barred.iter().map(String::as_str).collect();
        let Self { skips_full, is_routed, .. } = *self;
        let (more_keys, plan) = (&self.more_keys(), self.parcel.plan.as_ref());
        let how = Forwarding { barred: &barred, more_keys, headers, skips_full, is_routed, plan };
        let (to, name) = (self.parcel.to.destination(), (exchange, key));
        put(&Moved { to, name, publisher, first, details, is_transient, properties, payload }, how)
    }
}

/// Returns the destinations of a message with further routing keys.
pub(crate) fn destinations<'a>(
    to: Publish<'a>,
    more_keys: &'a [&'a [u8]],
) -> impl Iterator<Item = Publish<'a>> {
    let more = more_keys.iter().filter_map(move |key| match to {
        Publish::Queue(_) => std::str::from_utf8(key).ok().map(Publish::Queue),
        Publish::Exchange(name, _) => Some(Publish::Exchange(name, key)),
        Publish::Topic(_) => None,
    });
    std::iter::once(to).chain(more)
}

/// Returns the shard that owns a destination.
pub(crate) fn owner_of(partition: &Partition, namespace: &str, to: Publish<'_>) -> u16 {
    match to {
        Publish::Queue(name) if is_internal(name) => partition.shard,
        _ => partition.owner(namespace, owning_name(to)),
    }
}

/// Returns the name that determines which shard owns a destination.
pub(crate) fn owning_name(to: Publish<'_>) -> &str {
    match to {
        Publish::Exchange(ALL_TOPICS, key) => std::str::from_utf8(key).unwrap_or(ALL_TOPICS),
        Publish::Queue(name) | Publish::Topic(name) | Publish::Exchange(name, _) => name,
    }
}

/// The progress of one message on the other shards.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Progress {
    /// The shards that do not have the message yet.
    pub(crate) left: ShardSet,
    /// Whether another shard has put it into a queue.
    pub(crate) is_routed: bool,
    /// The most significant error so far.
    pub(crate) error: Option<Refusal>,
}

impl Progress {
    /// Routes a leaving message. One for a queue has no plan, and goes to that queue's owner.
    pub(crate) fn new(
        shard: &Shard,
        leaving: &Leaving,
        moved: &Moved<'_>,
        how: Forwarding<'_>,
    ) -> Result<(Self, Option<Arc<Plan>>), Refusal> {
        let Some(partition) = shard.partition.get() else { return Ok(Default::default()) };
        if !matches!(moved.to, Publish::Queue(_)) && !shard.can_route() {
            return Err(Refusal::LeaderChanged);
        }
        let (here, engine) = (partition.shard, &shard.lock().engine);
        let namespace = &engine.namespace_of(leaving.queue);
        let plan = moved.route(how, |by| engine.plan(namespace, moved.to, by)).map(Arc::new);
        let left = match &plan {
            _ if engine.holds_for_own_queues(leaving, owning_name(moved.to)) => ShardSet::NONE,
            Some(plan) => plan.shards(),
            None => {
                let all = destinations(moved.to, how.more_keys);
                all.map(|to| owner_of(partition, namespace, to)).collect()
            }
        };
        Ok((Self { left: left.without(here), is_routed: false, error: None }, plan))
    }

    /// Records the final result on a shard.
    pub(crate) fn finish(&mut self, shard: u16, result: Result<(), Refusal>) {
        self.left = self.left.without(shard);
        self.note(result);
    }

    /// Like [`Self::finish`], for this shard.
    pub(crate) fn note(&mut self, result: Result<(), Refusal>) {
        // A listener can lack its copy of an exchange that exists.
        let rank = |refusal| (!is_unroutable(refusal), refusal == Refusal::NoSuchTopic);
        match result {
            Ok(()) => self.is_routed = true,
            Err(new) if self.error.is_none_or(|old| rank(new) > rank(old)) => {
                self.error = Some(new);
            }
            Err(_) => {}
        }
    }

    /// Returns the error of a shard that has a queue for the message but did not take it.
    pub(crate) fn rejection(self) -> Option<Refusal> {
        self.error.filter(|refusal| !is_unroutable(*refusal))
    }
}

/// Returns true if the error means only that one shard has no queue for a message.
pub(crate) fn is_unroutable(refusal: Refusal) -> bool {
    matches!(refusal, Refusal::NoSuchQueue | Refusal::NoSuchTopic | Refusal::NoSuchExchange)
}

/// Returns true if the error is temporary, so the move can be retried.
pub(crate) fn may_pass(refusal: Refusal) -> bool {
    matches!(
        refusal,
        Refusal::QueueFull
            | Refusal::TooManyInFlight
            | Refusal::DiskFull
            | Refusal::LogPoisoned
            | Refusal::Closing
            | Refusal::LeaderChanged
    )
}
