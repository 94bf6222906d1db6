//! A push subscription, as the engine stores it.

use serde::{Deserialize, Serialize};
use std::sync::Arc;

use crate::name::Name;

/// A stored push subscription. The `Debug` output omits the settings, which contain secrets.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, derive_more::Debug)]
pub struct Push {
    /// The name of the queue that it consumes, which need not exist. It is `None` for dial-back.
    pub queue: Option<Name>,
    /// All other settings. Only the broker interprets them.
    #[debug(skip)]
    pub settings: Arc<str>,
}
