//! Counts per key, for quotas and for the endpoints of bindings.

use std::collections::BTreeMap;

/// How many of something each of many has; who has none is not in it.
#[derive(Debug, smart_default::SmartDefault)]
pub(crate) struct Tally<K>(pub(crate) BTreeMap<K, usize>);

impl<K: Ord + Clone> Tally<K> {
    /// One more.
    pub(crate) fn add(&mut self, whose: &K) {
        match self.0.get_mut(whose) {
            Some(count) => *count += 1,
            None => _ = self.0.insert(whose.clone(), 1),
        }
    }

    /// So many less.
    pub(crate) fn remove(&mut self, whose: &K, many: usize) {
        let Some(count) = self.0.get_mut(whose) else { return };
        *count = count.saturating_sub(many);
        if *count == 0 {
            self.0.remove(whose);
        }
    }

    /// How many there are.
    pub(crate) fn of(&self, whose: &K) -> usize {
        self.0.get(whose).copied().unwrap_or(0)
    }
}
