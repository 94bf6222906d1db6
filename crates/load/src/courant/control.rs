//! A control session that declares the objects for the workloads, reads the broker's counters, and
//! deletes the objects afterward.

use std::sync::{Mutex, PoisonError};

use anyhow::Result;

use super::access::{Access, Door};
use super::link::{Answer, Link};

/// One session, for any thread.
pub struct Control(Mutex<Link>);

impl Control {
    /// Begins it.
    pub fn open(access: &dyn Access) -> Result<Control> {
        Ok(Control(Mutex::new(Link::open(access, Door::Text, true)?)))
    }

    /// Sends a command of the text protocol, a line without its end, and waits for its OK.
    pub fn ask(&self, line: &str) -> Result<Answer> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).ask_line(line)
    }

    /// Shows the broker that this side is there; needed every 15 seconds.
    pub fn sign(&self) -> Result<()> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).sign()
    }
}
