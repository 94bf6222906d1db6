//! Sends calls to other shards. Arguments and replies are `MessagePack`. The structs in them have
//! field names, so a later release can add fields.

use super::hello::Hello;
use super::{Link, arguments};
use crate::delivery::partition::Partition;
use crate::delivery::timers::Timers;
use crate::error::Refused;
use courant_engine::Refusal;
use courant_engine::partition::ShardSet;
use futures_util::future::join_all;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};
use std::marker::PhantomData;
use std::sync::Arc;
use tokio::time::{Duration, Instant};

/// The longest wait for one shard's part of a merged result.
const GATHER_TIME_MAX: Duration = Duration::from_secs(3);
/// The pause between two attempts.
const REPEAT_PAUSE: Duration = Duration::from_millis(20);

/// The result of a call.
pub(crate) trait Reply: Serialize + DeserializeOwned + Send + 'static {
    /// Returns the error, if the whole call has failed.
    fn error(&self) -> Option<Refusal> {
        None
    }

    /// Returns the reply of a call that has failed, if the call can fail as a whole.
    fn of_error(_: Refusal) -> Option<Self> {
        None
    }
}

impl Reply for () {}
impl Reply for bool {}
impl Reply for ShardSet {}
impl Reply for BTreeSet<String> {}
impl<T: Serialize + DeserializeOwned + Send + 'static> Reply for Option<T> {}
impl<T: Serialize + DeserializeOwned + Send + 'static> Reply for Vec<T> {}

impl<T: Serialize + DeserializeOwned + Send + 'static> Reply for Result<T, Refusal> {
    fn error(&self) -> Option<Refusal> {
        self.as_ref().err().copied()
    }

    fn of_error(refusal: Refusal) -> Option<Self> {
        Some(Err(refusal))
    }
}

impl<T: Serialize + DeserializeOwned + Send + 'static> Reply for Result<T, Refused> {
    fn error(&self) -> Option<Refusal> {
        self.as_ref().err().map(|it| it.refusal)
    }

    fn of_error(refusal: Refusal) -> Option<Self> {
        Some(Err(refusal.into()))
    }
}

/// The attempts at a call that is safe to repeat after [`Refusal::LeaderChanged`].
pub(crate) struct Repeats {
    first: Instant,
    last: Instant,
    timers: Timers,
}

impl Repeats {
    pub(crate) fn start(timers: Timers) -> Self {
        Self { first: Instant::now(), last: Instant::now(), timers }
    }

    /// Pauses before the next attempt, or returns false if it is too late for one.
    pub(crate) async fn try_again(&mut self) -> bool {
        tokio::time::sleep(REPEAT_PAUSE).await;
        let attempt = std::mem::replace(&mut self.last, Instant::now());
        // An attempt that has timed out also fails with the error of a leader change.
        attempt.elapsed() < self.timers.patience() && self.first.elapsed() < self.timers.unrest()
    }
}

/// The start of an encoded `Err`.
const ERROR_PREFIX: &[u8] = b"\x81\xa3Err";

/// The name and the arguments of a call that returns `R`.
pub(crate) struct Request<R> {
    pub(crate) name: &'static str,
    /// `None` if the arguments cannot be encoded.
    pub(crate) arguments: Option<bytes::Bytes>,
    reply: PhantomData<fn() -> R>,
}

impl<R> Request<R> {
    /// `arguments` is a struct with one field for each argument.
    pub(crate) fn new(name: &'static str, arguments: &impl Serialize) -> Self {
        Self { name, arguments: arguments::encode(arguments).map(Into::into), reply: PhantomData }
    }

    /// Appends the contents of a `CALL` frame. The ID 0 asks for no reply.
    pub(super) fn put(&self, out: &mut Vec<u8>, id: u64) {
        out.extend_from_slice(&id.to_le_bytes());
        super::put_call(out, self.name, self.arguments.as_deref().unwrap_or_default());
    }
}

impl<R> Clone for Request<R> {
    fn clone(&self) -> Self {
        Self { name: self.name, arguments: self.arguments.clone(), reply: PhantomData }
    }
}

/// Encodes a value. A failure is a bug, and is logged.
pub(crate) fn encode(value: &impl Serialize) -> Option<Vec<u8>> {
    // Most values fit, so the buffer need not grow step by step.
    let mut out = Vec::with_capacity(256);
    let encoded = rmp_serde::encode::write_named(&mut out, value).map(|()| out);
    encoded.inspect_err(|error| tracing::error!(%error, "cannot encode a value for a shard")).ok()
}

/// Decodes a value from another shard, and logs a failure.
pub(crate) fn decode<'a, T: serde::Deserialize<'a>>(bytes: &'a [u8]) -> Option<T> {
    let log = |error: &_| tracing::error!(%error, "cannot decode a value from a shard");
    rmp_serde::from_slice(bytes).inspect_err(log).ok()
}

/// Decodes the reply to a call. The reply is empty if the node is too old to know the method.
pub(crate) fn decode_reply<R: DeserializeOwned>(reply: &[u8]) -> Result<R, Refusal> {
    let error = reply.strip_prefix(ERROR_PREFIX).and_then(|it| rmp_serde::from_slice(it).ok());
    if let Some(number) = error.filter(|it: &u16| Refusal::closest_to(*it).number() != *it) {
        tracing::warn!(number, "a newer node returned an unknown error; upgrade this node");
    }
    Some(reply).filter(|it| !it.is_empty()).and_then(decode).ok_or(Refusal::NotSupported)
}

impl Partition {
    /// Calls a method on another shard with all permissions, over a link of its own.
    pub(crate) async fn call<R: DeserializeOwned>(
        &self,
        shard: u16,
        namespace: &str,
        request: Request<R>,
    ) -> Result<R, Refusal> {
        let link = Link::open(self, shard, &Hello::internal(namespace), None);
        link.call(request).await
    }

    /// Like [`Self::call`], for a method that is safe to repeat. It continues at the next leader.
    pub(crate) async fn call_repeatable<R: Reply>(
        &self,
        shard: u16,
        namespace: &str,
        request: Request<R>,
    ) -> Result<R, Refusal> {
        let mut repeats = Repeats::start(self.shards.timers());
        loop {
            match self.call(shard, namespace, request.clone()).await {
                Err(Refusal::LeaderChanged) => {}
                // A leader can still reply as its term ends.
                Ok(reply) if reply.error() == Some(Refusal::LeaderChanged) => {}
                reply => return reply,
            }
            if !repeats.try_again().await {
                return Err(Refusal::LeaderChanged);
            }
        }
    }

    /// Calls a method in parallel on those of `shards` that are not this one. A shard without a
    /// link in `open` gets a temporary one.
    pub(crate) async fn gather_encoded(
        &self,
        shards: ShardSet,
        (hello, open): (Hello, &BTreeMap<u16, Arc<Link>>),
        name: &str,
        arguments: Option<&[u8]>,
    ) -> Vec<(u16, Result<bytes::Bytes, Refusal>)> {
        let ask = |shard| {
            let mut temporary = None;
            let link = open.get(&shard).filter(|link| !link.is_broken());
            let link = match link {
                Some(link) => &**link,
                None => temporary.insert(Link::open(self, shard, &hello, None)),
            };
            let reply = link.call_encoded(name, arguments);
            async move {
                let reply = tokio::time::timeout(GATHER_TIME_MAX, reply).await;
                drop(temporary);
                (shard, reply.unwrap_or(Err(Refusal::NoLeader)))
            }
        };
        let asked: Vec<_> = self.others().iter().filter(|it| shards.has(*it)).map(ask).collect();
        join_all(asked).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::Refused;
    use courant_engine::{Closes, Retry};
    use serde_json::json;

    #[test]
    fn an_unknown_error_keeps_its_retry_class_and_spares_the_other_results() {
        for (number, retry) in [(959, Retry::Never), (960, Retry::Changed), (980, Retry::Later)] {
            let reply = encode(&json!([{ "Ok": 1 }, { "Err": number }])).unwrap();
            let results: Vec<Result<u8, Refusal>> = decode_reply(&reply).unwrap();
            assert_eq!(results[0], Ok(1));
            let error = results[1].unwrap_err();
            assert_eq!((error.retry(), error.closes()), (retry, Closes::Nothing));
        }
    }

    #[test]
    fn an_unknown_error_keeps_its_message_and_names_its_number() {
        let reply = encode(&json!({ "Err": { "refusal": 980, "sentence": "busy" } })).unwrap();
        assert!(reply.starts_with(ERROR_PREFIX));
        let error = decode_reply::<Result<(), Refused>>(&reply).unwrap().unwrap_err();
        assert_eq!(error.refusal.retry(), Retry::Later);
        assert_eq!(error.sentence, "a newer node returned error 980: busy");
    }

    #[test]
    fn the_number_of_a_new_error_gives_its_retry_class() {
        const RELEASED_MAX: [u16; 7] = [118, 228, 311, 405, 503, 614, 710];
        for error in Refusal::ALL {
            let number = error.number();
            let is_released =
                RELEASED_MAX.iter().any(|it| it / 100 == number / 100 && number <= *it);
            let unknown = Refusal::closest_to(60_000 + number % 100);
            let has_class = number % 100 >= 40 && unknown.retry() == error.retry();
            assert!(is_released || has_class, "{error}: see tests/links/README.md");
        }
    }
}
