//! The order of the lists that are sorted by name, across shards.

use crate::admin::list::{Collection, Item, read_place, write_place};
use courant_engine::exchange::{Key, Target};
use courant_engine::{BindingPlace, Name};

/// A position in a merged list.
///
/// The bindings of an exchange are ordered by shard, because their order within a shard depends on
/// IDs that only this shard knows.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Position {
    Name(String),
    /// The source exchange, the shard, and the position among that shard's bindings.
    Binding(Name, u16, Within),
}

/// A position among the bindings that an exchange has on one shard.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Within {
    At(Key, Target),
    End,
}

impl Position {
    /// Returns the position of an item that a shard has listed.
    pub(super) fn of(item: &Item, shard: u16) -> Option<Self> {
        Some(match item {
            Item::Namespace(name) | Item::Queue(name, _) | Item::Exchange(name, _) => {
                Self::Name(name.clone())
            }
            Item::Schedule(report) => Self::Name(report.name.clone()),
            Item::Binding(it) => {
                Self::Binding(it.exchange.clone(), shard, Within::At(it.key.clone(), it.target))
            }
            _ => return None,
        })
    }

    /// Converts the cursor of one shard's page.
    pub(super) fn after(what: Collection, shard: u16, cursor: String) -> Option<Self> {
        if what != Collection::Bindings {
            return Some(Self::Name(cursor));
        }
        let BindingPlace { exchange, at } = read_place(&cursor)?;
        let within = at.map_or(Within::End, |(key, target)| Within::At(key, target));
        Some(Self::Binding(exchange, shard, within))
    }

    /// Returns the cursor of the merged list.
    pub(super) fn cursor(self) -> String {
        match self {
            Self::Name(name) => name,
            Self::Binding(exchange, shard, within) => {
                let at = match within {
                    Within::At(key, target) => Some((key, target)),
                    Within::End => None,
                };
                format!("{shard}:{}", write_place(&BindingPlace { exchange, at }))
            }
        }
    }
}

/// Splits a cursor that starts with a shard into the shard and that shard's own cursor.
pub(super) fn split(cursor: &str) -> Option<(u16, &str)> {
    let (shard, rest) = cursor.split_once(':')?;
    Some((shard.parse().ok()?, rest))
}
