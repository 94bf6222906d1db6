//! A slab with generational keys. The key of a removed value never finds a later value in its slot.

use serde::{Deserialize, Serialize};

/// Where a value lives in a [`Slab`], and which of the values that lived there it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Key {
    /// The slot.
    pub index: u32,
    /// How many values lived in the slot before.
    pub generation: u32,
}

#[derive(Debug)]
struct Slot<T> {
    generation: u32,
    value: Option<T>,
}

/// A vector of reusable slots.
#[derive(Debug, smart_default::SmartDefault)]
pub struct Slab<T> {
    slots: Vec<Slot<T>>,
    free: Vec<u32>,
}

impl<T> Slab<T> {
    /// Puts a value into a free slot, or into a new one.
    pub fn insert(&mut self, value: T) -> Key {
        if let Some(index) = self.free.pop() {
            let slot = &mut self.slots[index as usize];
            slot.value = Some(value);
            return Key { index, generation: slot.generation };
        }
        // invariant: callers bound what they insert far below 2³² (limits.rs).
        let index = u32::try_from(self.slots.len()).unwrap_or(u32::MAX);
        self.slots.push(Slot { generation: 0, value: Some(value) });
        Key { index, generation: 0 }
    }

    /// The value of the key, if it is still there.
    pub fn get(&self, key: Key) -> Option<&T> {
        let slot = self.slots.get(key.index as usize)?;
        if slot.generation == key.generation { slot.value.as_ref() } else { None }
    }

    /// The value of the key, if it is still there.
    pub fn get_mut(&mut self, key: Key) -> Option<&mut T> {
        let slot = self.slots.get_mut(key.index as usize)?;
        if slot.generation == key.generation { slot.value.as_mut() } else { None }
    }

    /// Takes the value out and frees its slot.
    pub fn remove(&mut self, key: Key) -> Option<T> {
        let slot = self.slots.get_mut(key.index as usize)?;
        if slot.generation != key.generation {
            return None;
        }
        let value = slot.value.take()?;
        slot.generation = slot.generation.wrapping_add(1);
        self.free.push(key.index);
        Some(value)
    }

    /// Every value and its key.
    pub fn iter(&self) -> impl Iterator<Item = (Key, &T)> {
        self.slots_from(0).filter_map(|(key, value)| Some((key, value?)))
    }

    /// Slots from one on, those without a value too.
    pub fn slots_from(&self, first: u32) -> impl Iterator<Item = (Key, Option<&T>)> {
        let slots = self.slots.get(first as usize..).unwrap_or_default();
        slots
            .iter()
            .zip(first..)
            .map(|(slot, index)| (Key { index, generation: slot.generation }, slot.value.as_ref()))
    }

    /// Values that are there.
    pub fn len(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Returns true if no value is there.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_key_finds_nothing() {
        let mut slab = Slab::default();
        let first = slab.insert('a');
        assert_eq!(slab.remove(first), Some('a'));
        let second = slab.insert('b');
        assert_eq!(first.index, second.index);
        assert_eq!(slab.get(first), None);
        assert_eq!(slab.remove(first), None);
        assert_eq!(slab.get(second), Some(&'b'));
        assert_eq!(slab.len(), 1);
    }

    #[test]
    fn slots_are_seen_from_one_on() {
        let mut slab = Slab::default();
        let keys = ['a', 'b', 'c'].map(|value| slab.insert(value));
        slab.remove(keys[1]);
        let seen =
            |first| slab.slots_from(first).map(|(_, value)| value.copied()).collect::<Vec<_>>();
        assert_eq!(seen(0), [Some('a'), None, Some('c')]);
        assert_eq!(seen(2), [Some('c')]);
        assert_eq!(seen(3), []);
        assert_eq!(seen(u32::MAX), []);
    }
}
