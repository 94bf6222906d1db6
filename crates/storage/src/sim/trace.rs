//! Records the operations on a directory and enumerates the states that a power loss could leave.
//!
//! After each operation, it produces the state with all changes, the state with only synced
//! changes, and one state for each single missing unsynced change. It adds seeded subsets, with
//! writes torn at 512 or 4,096 bytes and stale data in new space. Duplicate states are skipped.

use std::collections::HashSet;
use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash, Hasher};

use crate::sim::contents::Kept;
use crate::sim::folder::{Op, SimFolder};
use crate::sim::{Dice, SimDisk};

/// The operations on a directory, in order.
#[derive(Debug, Clone)]
pub struct Trace {
    pub(super) base: SimFolder,
    pub(super) ops: Vec<Op>,
}

/// One possible state of a directory after a power loss.
#[derive(Debug)]
pub struct State {
    /// The number of operations that had started.
    pub cut: usize,
    /// A description of the changes that survived, for failure messages.
    pub kept: String,
    /// The last note before the cut; 0 if there was none.
    pub note: u64,
    /// The folder.
    pub disk: SimDisk,
}

impl Trace {
    /// Operations and notes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.ops.len()
    }

    /// Returns true if nothing was done.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    /// Passes each state to `see` until it fails, and returns the number of states. `subsets` is
    /// the number of seeded subsets at each moment.
    pub fn states<E>(
        &self,
        seed: u64,
        subsets: u64,
        see: &mut dyn FnMut(State) -> Result<(), E>,
    ) -> Result<u64, E> {
        let mut folder = self.base.clone();
        let (mut note, mut shown) = (0, HashSet::new());
        for cut in 0..=self.ops.len() {
            let mut ways = vec![Kept::All];
            let singles = folder.without_one();
            if !singles.is_empty() {
                ways.push(Kept::None);
                ways.extend(sample(singles, seed ^ cut as u64));
                let stale = folder.stale();
                ways.extend((0..subsets).map(|subset| {
                    let seed = seed ^ ((cut as u64) << 20) ^ subset;
                    Kept::torn(seed, stale.clone())
                }));
            }
            for kept in ways {
                let files = folder.settled(&kept);
                let mut hasher = DefaultHasher::new();
                (&files, note).hash(&mut hasher);
                if shown.insert(hasher.finish()) {
                    let disk = SimDisk::of(files);
                    see(State { cut, kept: kept.to_string(), note, disk })?;
                }
            }
            if let Some(op) = self.ops.get(cut) {
                folder.apply(op);
                if let Op::Note(told) = op {
                    note = *told;
                }
            }
        }
        Ok(shown.len() as u64)
    }
}

/// The last few ways, in which the newest changes are missing, and a few of the others.
fn sample(mut ways: Vec<Kept>, seed: u64) -> Vec<Kept> {
    const LAST: usize = 4;
    const OTHERS: usize = 4;
    let mut dice = Dice::new(seed);
    while ways.len() > LAST + OTHERS {
        ways.remove(dice.below((ways.len() - LAST) as u64) as usize);
    }
    ways
}

impl std::fmt::Display for Kept {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Kept::All => write!(f, "all changes kept"),
            Kept::None => write!(f, "no changes kept"),
            Kept::Without { file, change } => write!(f, "change {change} of file {file} missing"),
            Kept::WithoutName(change) => write!(f, "directory change {change} missing"),
            Kept::Torn { unit_bytes, percent, stale, .. } => {
                let stale = if stale.is_some() { ", old bytes in new space" } else { "" };
                write!(f, "{percent}% kept, torn at {unit_bytes}-byte boundaries{stale}")
            }
        }
    }
}
