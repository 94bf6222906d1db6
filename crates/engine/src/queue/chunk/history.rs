//! The attempts, retry times and reasons of a chunk's returned messages, as records state them.

use crate::delivery::Attempts;
use std::sync::Arc;

/// The number of reasons that are kept for a message.
pub(crate) const NOTES: usize = 3;

/// The earlier deliveries of a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(crate) struct Past {
    pub(crate) attempts: Attempts,
    /// The time of its retry, or 0 if it was returned without a delay.
    pub(crate) not_before_ms: u64,
    /// The records with its consumers' reasons, the latest first. Unused places are 0.
    pub(crate) notes: [u64; NOTES],
}

/// Whether the chunk's page has the current value of an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Saved {
    No,
    /// The page that is being written has it.
    Soon,
    Yes,
}

/// The past of one message. An empty past overrides the one in the page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Item {
    pub(crate) delta: u32,
    pub(crate) saved: Saved,
    pub(crate) past: Past,
}

/// The items that are in memory, ordered by delta. A snapshot shares them while it is written.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct History {
    items: Option<Arc<Vec<Item>>>,
    unsaved: usize,
}

impl History {
    pub(crate) fn new(mut items: Vec<Item>) -> Self {
        items.shrink_to_fit();
        let unsaved = items.iter().filter(|item| item.saved != Saved::Yes).count();
        Self { items: (!items.is_empty()).then(|| Arc::new(items)), unsaved }
    }

    #[inline]
    pub(crate) fn items(&self) -> &[Item] {
        self.items.as_deref().map_or(&[], Vec::as_slice)
    }

    /// Returns the items that are not empty.
    pub(crate) fn pasts(&self) -> impl Iterator<Item = &Item> + Clone {
        self.items().iter().filter(|item| item.past != Past::default())
    }

    pub(crate) fn get(&self, delta: u32) -> Past {
        let items = self.items();
        let found = items.binary_search_by_key(&delta, |item| item.delta);
        found.map_or_else(|_| Past::default(), |at| items[at].past)
    }

    /// Returns a faster lookup for ascending deltas.
    pub(crate) fn walk<'a>(&'a self) -> impl FnMut(u32) -> Option<&'a Item> {
        let mut items = self.items();
        move |delta| {
            while let [first, rest @ ..] = items
                && first.delta < delta
            {
                items = rest;
            }
            items.first().filter(|item| item.delta == delta)
        }
    }

    pub(crate) fn set(&mut self, item: Item) {
        let items = Arc::make_mut(self.items.get_or_insert_default());
        self.unsaved += usize::from(item.saved != Saved::Yes);
        match items.binary_search_by_key(&item.delta, |other| other.delta) {
            Ok(at) => {
                self.unsaved -= usize::from(items[at].saved != Saved::Yes);
                items[at] = item;
            }
            Err(at) => items.insert(at, item),
        }
    }

    /// Returns the number of items that the page does not have.
    pub(crate) fn unsaved(&self) -> usize {
        self.unsaved
    }

    /// Changes the mark of all items that have another one.
    pub(crate) fn mark(&mut self, from: Saved, to: Saved) {
        if self.items().iter().any(|item| item.saved == from) {
            let mut items = Arc::unwrap_or_clone(self.items.take().unwrap_or_default());
            items.iter_mut().filter(|item| item.saved == from).for_each(|item| item.saved = to);
            *self = Self::new(items);
        }
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        self.items.as_ref().map_or(0, |items| items.capacity() * size_of::<Item>())
    }
}
