//! A versioned map that holds the stored users and roles, and another that holds the routing table.
//! Only the broker interprets their keys and values.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::Arc;

/// The storage format that stored users and roles, the routing table and added shards need.
pub const ACCOUNTS_FORMAT: u32 = 13;
/// The most changed keys that are remembered. A copy that lags further behind starts over.
const RECENT_MAX: usize = 20_000;

/// The key of a user or role, and its definition unless it was deleted.
pub type Account = (Arc<str>, Option<Arc<str>>);

/// All stored users and roles.
#[derive(Debug, Default)]
pub struct Accounts {
    version: u64,
    entries: BTreeMap<Arc<str>, Arc<str>>,
    /// The keys that have changed after the version `forgotten`. Snapshots do not contain them.
    recent: VecDeque<(u64, Arc<str>)>,
    forgotten: u64,
}

impl Accounts {
    /// Applies the changes of one record, or all entries of a snapshot. Returns false if this
    /// version has been applied before.
    pub(crate) fn apply(&mut self, version: u64, changes: &[Account]) -> bool {
        if version <= self.version {
            return false;
        }
        if version > self.version + 1 {
            self.forgotten = version;
        }
        self.version = version;
        for (key, value) in changes {
            match value {
                Some(value) => self.entries.insert(Arc::clone(key), Arc::clone(value)),
                None => self.entries.remove(key),
            };
            self.recent.push_back((version, Arc::clone(key)));
            if self.recent.len() > RECENT_MAX
                && let Some((dropped, _)) = self.recent.pop_front()
            {
                self.forgotten = self.forgotten.max(dropped);
            }
        }
        true
    }

    /// Returns the number of records that have ever changed a user or a role.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Returns the current state of all that has changed after `version`, if that is still known.
    pub fn changed_after(&self, version: u64) -> Option<Vec<Account>> {
        let keys = self.recent.iter().rev().take_while(|(of, _)| *of > version);
        let changes = keys.map(|(_, key)| (Arc::clone(key), self.entries.get(key).cloned()));
        (version >= self.forgotten).then(|| changes.collect())
    }

    /// Returns the entries whose keys follow `key`, in order.
    pub fn after(&self, key: &str) -> impl Iterator<Item = Account> {
        let entries = self.entries.range::<str, _>((Bound::Excluded(key), Bound::Unbounded));
        entries.map(|(key, value)| (Arc::clone(key), Some(Arc::clone(value))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(key: usize, value: Option<&str>) -> Account {
        (key.to_string().into(), value.map(Arc::from))
    }

    #[test]
    fn a_copy_gets_the_current_values_of_what_it_has_missed() {
        let mut accounts = Accounts::default();
        assert!(accounts.apply(1, &[change(1, Some("a")), change(2, Some("b"))]));
        assert!(accounts.apply(2, &[change(1, None)]));
        assert!(!accounts.apply(1, &[change(1, Some("a"))]), "a replay changes nothing");
        assert_eq!(accounts.changed_after(2), Some(vec![]));
        assert_eq!(accounts.changed_after(1), Some(vec![change(1, None)]));
        assert!(!accounts.changed_after(0).unwrap().contains(&change(1, Some("a"))));
        assert_eq!(accounts.after("").collect::<Vec<_>>(), [change(2, Some("b"))]);
    }

    #[test]
    fn deletions_before_a_snapshot_or_long_ago_are_not_claimed_to_be_known() {
        let mut accounts = Accounts::default();
        accounts.apply(7, &[change(1, Some("a"))]);
        assert_eq!((accounts.changed_after(6), accounts.changed_after(7)), (None, Some(vec![])));
        accounts.apply(8, &[change(1, None)]);
        accounts.apply(9, &(0..RECENT_MAX).map(|key| change(key, None)).collect::<Vec<_>>());
        assert_eq!(accounts.changed_after(7), None);
        assert_eq!(accounts.changed_after(8).map(|it| it.len()), Some(RECENT_MAX));
    }
}
