//! Reads that cover all shards of a cluster. With one shard, they return its own results.
//!
//! `lists.rs` merges pages, and `figures.rs` adds up counters, overviews and histories. `entry.rs`
//! has the items of a list with their details, and `sent.rs` the form in which shards exchange
//! them. `position.rs` has the cursors, `usage.rs` joins connections with their links, and
//! `calls.rs` defines the requests.

pub(crate) mod calls;
mod entry;
mod figures;
mod lists;
mod position;
pub(crate) mod sent;
mod usage;

pub use entry::{Details, Entry, EntryPage, QueueActivity};
pub use figures::StoredTotals;

use crate::error::Refused;
use courant_engine::Refusal;
use courant_engine::collections::OrderBy as _;
use courant_engine::partition::ShardSet;

/// The response of a shard to a request that can fail. The outer error is that of the link.
type Response<T> = Result<Result<T, Refusal>, Refusal>;

/// A result that covers the shards that responded.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct Merged<T> {
    /// The combined results.
    pub value: T,
    /// The shards that did not respond in time, or that rejected the request. It is always empty
    /// with one shard.
    pub missing: ShardSet,
    /// Those of the missing shards whose nodes deny access to the user.
    denying: ShardSet,
    /// Those of the missing shards that do not have the namespace.
    without_namespace: ShardSet,
}

impl<T> Merged<T> {
    /// Wraps a result from which no shard is missing.
    pub fn whole(value: T) -> Self {
        let none = ShardSet::NONE;
        Self { value, missing: none, denying: none, without_namespace: none }
    }

    /// Returns the numbers of the missing shards, in ascending order.
    pub fn missing_shards(&self) -> Vec<u16> {
        self.missing.iter().collect()
    }

    /// Converts the value.
    pub fn map<U>(self, convert: impl FnOnce(T) -> U) -> Merged<U> {
        let Self { value, missing, denying, without_namespace } = self;
        Merged { value: convert(value), missing, denying, without_namespace }
    }

    /// Returns the value if every shard responded, and otherwise an error that names the others.
    pub fn complete(self) -> Result<T, Refused> {
        if self.missing.is_empty() { Ok(self.value) } else { Err(self.error()) }
    }

    /// Records that a shard is missing because of this error.
    pub(crate) fn note(&mut self, shard: u16, cause: Refusal) {
        self.missing = self.missing.with(shard);
        match cause {
            Refusal::AccessRevoked | Refusal::NotAllowed => self.denying = self.denying.with(shard),
            Refusal::NoSuchNamespace => self.without_namespace = self.without_namespace.with(shard),
            _ => {}
        }
    }

    /// Returns the value of another result, and records the shards that it lacks.
    fn absorb<U>(&mut self, other: Merged<U>) -> U {
        self.missing = self.missing.union(other.missing);
        self.denying = self.denying.union(other.denying);
        self.without_namespace = self.without_namespace.union(other.without_namespace);
        other.value
    }

    /// Returns the error that names the missing shards, and why each is missing.
    fn error(&self) -> Refused {
        let silent = ShardSet(self.missing.0 & !self.denying.union(self.without_namespace).0);
        if silent == self.missing {
            return Refused::about(Refusal::ShardUnavailable, &names(silent));
        }
        let causes = [
            (silent, "did not respond", "check courant cluster status"),
            (self.denying, "rejected the user", "give all nodes the same users and roles"),
            (self.without_namespace, "rejected the namespace as unknown", "declare it again"),
        ];
        let (causes, fixes): (Vec<_>, Vec<_>) = causes
            .into_iter()
            .filter(|(shards, ..)| !shards.is_empty())
            .map(|(shards, cause, fix)| (format!("{} {cause}", names(shards)), fix))
            .unzip();
        let (causes, fixes) = (causes.join(", and "), fixes.join(", and "));
        let sentence = format!("the result would be incomplete, because {causes}; {fixes}");
        Refused { refusal: Refusal::ShardUnavailable, sentence }
    }
}

impl<T> Merged<Vec<(u16, T)>> {
    /// Sorts this shard's result and the responses of the others by shard.
    fn of(
        own: Option<(u16, T)>,
        others: impl IntoIterator<Item = (u16, Result<T, Refusal>)>,
    ) -> Self {
        let mut merged = Self::whole(Vec::from_iter(own));
        for (shard, response) in others {
            match response {
                Ok(value) => merged.value.push((shard, value)),
                Err(cause) => merged.note(shard, cause),
            }
        }
        merged.value.order_by_key(|(shard, _)| *shard);
        merged
    }

    /// Like [`Self::of`], for a request that has succeeded on this shard. Another shard that
    /// rejects it, for example because its term is ending, counts as missing.
    fn of_checked(own: Option<(u16, T)>, others: Vec<(u16, Response<T>)>) -> Self {
        Self::of(own, others.into_iter().map(|(shard, it)| (shard, it.flatten())))
    }
}

/// Formats a set as `shard 2` or `shards 2, 5`.
fn names(shards: ShardSet) -> String {
    let numbers: Vec<_> = shards.iter().map(|shard| shard.to_string()).collect();
    let noun = if numbers.len() == 1 { "shard" } else { "shards" };
    format!("{noun} {}", numbers.join(", "))
}

/// Sorted items with their keys, and the key after which the list continues, if it does.
type Sorted<K, T> = (Vec<(K, T)>, Option<K>);

/// Merges one page from each shard into a page of up to `count` items.
///
/// The result ends where the first of the pages ends, because that shard's next items are unknown.
/// Items with equal keys stay on one page, even if it then exceeds `count`.
pub(crate) fn merge_by_name<K: Ord + Clone, T>(
    parts: Vec<Sorted<K, T>>,
    count: usize,
) -> Sorted<K, T> {
    let end = parts.iter().filter_map(|(_, more)| more.as_ref()).min().cloned();
    let mut all: Vec<_> = parts.into_iter().flat_map(|(items, _)| items).collect();
    all.retain(|(key, _)| end.as_ref().is_none_or(|end| key <= end));
    all.order_by(|(left, _), (right, _)| left.cmp(right));
    let Some(last) = all.get(count.max(1) - 1).map(|(key, _)| key.clone()) else {
        return (all, end);
    };
    let kept = all.partition_point(|(key, _)| *key <= last);
    if kept == all.len() {
        return (all, end);
    }
    all.truncate(kept);
    (all, Some(last))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merged(parts: &[(&[u8], Option<u8>)], count: usize) -> (Vec<u8>, Option<u8>) {
        let part = |(keys, more): &(&[u8], _)| (keys.iter().map(|key| (*key, ())).collect(), *more);
        let (items, next) = merge_by_name(parts.iter().map(part).collect(), count);
        (items.into_iter().map(|(key, ())| key).collect(), next)
    }

    #[test]
    fn the_error_tells_why_each_shard_is_missing() {
        let causes = [Refusal::AccessRevoked, Refusal::NoLeader, Refusal::NoSuchNamespace];
        let parts = Merged::<Vec<(u16, ())>>::of(None, (0..).zip(causes.map(Err)));
        let mut page = Merged::whole(());
        assert!(page.absorb(parts).is_empty());
        let error = page.complete().unwrap_err().sentence;
        for cause in ["0 rejected the user", "1 did not respond", "2 rejected the namespace"] {
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn a_page_ends_at_its_count_or_where_a_shard_stopped() {
        assert_eq!(merged(&[(&[1, 4], None), (&[2, 3], None)], 4), (vec![1, 2, 3, 4], None));
        assert_eq!(merged(&[(&[1, 4], None), (&[2, 3], None)], 3), (vec![1, 2, 3], Some(3)));
        assert_eq!(merged(&[(&[1, 4], None), (&[], Some(2))], 3), (vec![1], Some(2)));
        assert_eq!(merged(&[(&[1, 4], None), (&[1], None)], 1), (vec![1, 1], Some(1)));
    }
}
