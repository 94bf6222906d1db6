//! The filters of one client, without its shared subscriptions.
//!
//! A message reaches a client once, however many filters match it. If the binding of any filter
//! puts it into the client's queue, the queue delivers it for all filters. Otherwise, the oldest
//! matching live subscription does. Only a change of filters can repeat a live message.

use std::collections::{BTreeMap, HashMap};

use courant::Tag;
use smallvec::SmallVec;

use super::topic::{Wanted, matches, overlap};

/// How the messages of a filter reach the client. The oldest live filter sorts first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Path {
    /// Directly from the publisher. The number ranks filters by age, and outlasts their changes.
    Live(Tag),
    /// Through the client's queue.
    Queue,
    /// They stay in the client's queue, because the user lacks the permission.
    Withheld,
}

/// The parts of a PUBLISH packet that depend on the subscriptions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Options {
    pub(super) qos: u8,
    pub(super) is_retained: bool,
    pub(super) ids: SmallVec<u32, 4>,
}

impl Options {
    /// Returns the options of a retained message for a new subscription.
    pub(super) fn retained(qos: u8, id: u32) -> Self {
        Self { qos, is_retained: true, ids: (id > 0).then_some(id).into_iter().collect() }
    }

    /// Adds a matching subscription, for a message with this `QoS` and retain flag.
    pub(super) fn add(&mut self, wanted: Wanted, (qos, is_retained): (u8, bool)) {
        self.qos = self.qos.max(wanted.qos.min(qos));
        self.is_retained |= wanted.as_published && is_retained;
        if wanted.id > 0 {
            self.ids.push(wanted.id);
        }
    }
}

/// Filters without wildcards are found by name, because a client may have thousands of them.
#[derive(Debug, Default)]
pub(super) struct Filters {
    names: HashMap<Box<str>, (Wanted, Path)>,
    patterns: BTreeMap<Box<str>, (Wanted, Path)>,
    /// Whether any filter has ever been live.
    has_had_live: bool,
}

fn is_pattern(filter: &str) -> bool {
    filter.contains(['+', '#', '*', '>'])
}

impl Filters {
    pub(super) fn insert(&mut self, filter: &str, wanted: Wanted, path: Path) {
        self.has_had_live |= matches!(path, Path::Live(_));
        if is_pattern(filter) {
            self.patterns.insert(filter.into(), (wanted, path));
        } else {
            self.names.insert(filter.into(), (wanted, path));
        }
    }

    pub(super) fn remove(&mut self, filter: &str) {
        self.names.remove(filter);
        self.patterns.remove(filter);
    }

    /// Returns the rank of a live filter.
    pub(super) fn rank(&self, filter: &str) -> Option<Tag> {
        let (_, path) = self.names.get(filter).or_else(|| self.patterns.get(filter))?;
        if let Path::Live(rank) = path { Some(*rank) } else { None }
    }

    /// Returns the filters that match a topic.
    pub(super) fn matching<'a>(&'a self, topic: &'a str) -> impl Iterator<Item = (Wanted, Path)> {
        let patterns = self.patterns.iter().filter(move |(filter, _)| matches(filter, topic));
        self.names.get(topic).into_iter().chain(patterns.map(|(_, it)| it)).copied()
    }

    /// Returns the options with which the live filter of this rank sends a message, or `None` if
    /// another subscription sends it or the user may not read it.
    pub(super) fn live(&self, rank: Tag, topic: &str, is_retained: bool) -> Option<Options> {
        // A live message has not entered the queue, so it is sent even if its filter has moved.
        if ![Path::Live(rank), Path::Queue].contains(&self.matching(topic).map(|it| it.1).min()?) {
            return None;
        }
        let mut options = Options::default();
        let active = self.matching(topic).filter(|(_, path)| *path != Path::Withheld);
        active.for_each(|(wanted, _)| options.add(wanted, (0, is_retained)));
        Some(options)
    }

    /// Like [`Self::overlapping`], but skips the search if it cannot find a live filter.
    pub(super) fn overlapping_if_live(&self, filter: &str) -> Vec<Box<str>> {
        if self.has_had_live { self.overlapping(filter) } else { Vec::new() }
    }

    /// Returns the other filters that may match a topic of this one.
    pub(super) fn overlapping(&self, filter: &str) -> Vec<Box<str>> {
        let names = is_pattern(filter).then(|| self.names.keys()).into_iter().flatten();
        let others = self.patterns.keys().chain(names).filter(|other| ***other != *filter);
        others.filter(|other| overlap(filter, other)).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_withheld_filter_sends_no_live_message() {
        let wanted = Wanted { qos: 1, no_local: false, as_published: false, id: 0 };
        let mut filters = Filters::default();
        filters.insert("+", wanted, Path::Withheld);
        assert_eq!(filters.live(1, "t", false), None);
    }

    #[test]
    fn a_message_that_was_routed_before_a_filter_moved_to_the_queue_is_sent_once() {
        let wanted = Wanted { qos: 0, no_local: false, as_published: false, id: 0 };
        for moved in ["t", "+"] {
            let mut filters = Filters::default();
            filters.insert("t", wanted, Path::Live(1));
            filters.insert("+", wanted, Path::Live(2));
            filters.insert(moved, Wanted { qos: 1, ..wanted }, Path::Queue);
            let sent: Vec<_> = (1..=2).filter_map(|rank| filters.live(rank, "t", false)).collect();
            assert_eq!(sent, [Options::default()], "{moved}");
        }
    }
}
