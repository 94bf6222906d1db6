//! The state of MQTT clients that outlives their connections: sessions, retained messages, wills
//! and the ownership of client IDs.
//!
//! All of it is stored as messages in internal queues of the namespace `/`, whose names begin with
//! `$mqtt/`. Clients cannot create such names, and role patterns such as `#` do not reach them.
//! Session records and wills are written even during an alarm, so that consumers can connect and
//! drain the broker.

mod client_ids;
mod extension;
mod records;
mod retained;
mod session;
mod wills;

use crate::delivery::client_info::Client;
use client_ids::report_foreign_id;
use std::sync::Arc;

use courant_engine::{Refusal, internal};
use tokio::sync::OnceCell;

use crate::embedded::EmbeddedSession;
use crate::shard::Shard;

pub use client_ids::{ClientIdGuard, ClientIds, Reconnect};
pub use courant_engine::internal::is_internal;
pub use extension::MqttExtension;
pub use retained::{Retain, Retained, RetainedMessage};
pub use session::{ClientState, FOREVER, FilterOptions, session_settings};
pub use wills::{StoredWill, WillId, Wills};

/// The user name of the sessions that write retained messages and wills.
const WRITER: &str = "mqtt";

/// Opens an unrestricted internal session under a user name.
type OpenSession = dyn Fn(&str) -> Result<EmbeddedSession, Refusal> + Send + Sync;

/// The MQTT state of a broker. Each part is loaded on first use.
pub struct Persistent {
    shard: Arc<Shard>,
    open_session: Box<OpenSession>,
    client_ids: Arc<ClientIds>,
    retained: OnceCell<Arc<Retained>>,
    wills: OnceCell<Wills>,
}

impl std::fmt::Debug for Persistent {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Persistent").finish_non_exhaustive()
    }
}

/// The size of all sessions together.
#[derive(Debug, Clone, Copy, Default)]
#[non_exhaustive]
pub struct SessionTotals {
    /// The number of persistent sessions.
    pub persistent: u64,
    /// The messages that are queued for MQTT clients.
    pub messages: u64,
    /// The bytes of these messages.
    pub bytes: u64,
}

impl Persistent {
    pub(crate) fn new(shard: &Arc<Shard>, open_session: Box<OpenSession>) -> Self {
        let (shard, client_ids) = (Arc::clone(shard), Arc::default());
        Self { shard, open_session, client_ids, retained: OnceCell::new(), wills: OnceCell::new() }
    }

    /// Returns the client IDs that are in use.
    pub fn client_ids(&self) -> &Arc<ClientIds> {
        &self.client_ids
    }

    /// Takes a client's ID as [`ClientIds::take`] does, and reports a denial.
    pub async fn take_client_id(
        &self,
        client: &Client,
        user: &str,
    ) -> Result<ClientIdGuard, Refusal> {
        let taken = self.client_ids.take(&client.id, user).await;
        if matches!(taken, Err(Refusal::NotAllowed)) {
            report_foreign_id(&self.shard, client, user);
        }
        taken
    }

    /// Returns the retained messages.
    pub async fn retained(&self) -> Result<&Arc<Retained>, Refusal> {
        self.retained
            .get_or_try_init(async || Retained::load(self.writer(internal::RETAINED)?).await)
            .await
    }

    /// Returns the stored wills.
    pub async fn wills(&self) -> Result<&Wills, Refusal> {
        self.wills.get_or_try_init(async || self.writer(internal::WILLS).map(Wills::new)).await
    }

    /// Adds up the sessions. This looks at every queue.
    pub fn session_totals(&self) -> SessionTotals {
        let mut totals = SessionTotals::default();
        let queues = self.shard.lock().engine.queues();
        for (name, _, counts) in queues {
            totals.persistent += u64::from(name.as_str().starts_with(internal::STATE));
            if name.as_str().starts_with(internal::SESSION) {
                totals.messages += counts.ready + counts.delayed + counts.leased;
                totals.bytes += counts.bytes;
            }
        }
        totals
    }

    fn writer(&self, queue: &str) -> Result<EmbeddedSession, Refusal> {
        let mut writer = (self.open_session)(WRITER)?;
        writer.session().grant_queues(&[queue]);
        Ok(writer)
    }
}
