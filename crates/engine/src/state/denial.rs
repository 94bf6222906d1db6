//! The details of the last failed permission check of a session.
//!
//! [`Refusal::NotAllowed`](crate::Refusal::NotAllowed) carries no data, and many checks only filter
//! a list. So each failed check leaves its details here, and the code that reports the error to a
//! client takes them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::access::Operation;

/// A permission that was missing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Denial {
    /// The permission.
    pub operation: Operation,
    /// The type of the object, such as `queue`, or empty if the check does not know it.
    pub kind: &'static str,
    /// The name of the object. `None` means that the permission is needed for all names.
    pub name: Option<String>,
    /// Whether it has been counted and logged already.
    pub is_reported: bool,
}

/// The last denial of a session. Clones share it, and it outlives the session.
#[derive(Debug, Clone, Default)]
pub struct LastDenial(Arc<Mutex<Option<Denial>>>);

impl LastDenial {
    /// Replaces the last denial.
    pub fn set(&self, denial: Denial) {
        *self.lock() = Some(denial);
    }

    /// Removes and returns the last denial.
    pub fn take(&self) -> Option<Denial> {
        self.lock().take()
    }

    fn lock(&self) -> MutexGuard<'_, Option<Denial>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
