//! A push subscription, as the engine stores it.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

use crate::name::Name;

/// A stored push subscription. The `Debug` output omits the settings, which contain secrets.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Push {
    /// The name of the queue that it consumes, which need not exist. It is `None` for dial-back.
    pub queue: Option<Name>,
    /// All other settings. Only the broker interprets them.
    pub settings: Arc<str>,
}

impl fmt::Debug for Push {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Push").field("queue", &self.queue).finish_non_exhaustive()
    }
}
