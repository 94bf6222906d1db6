//! The wills of connected clients. After a crash, those that remain are published at the next
//! start.

use courant_engine::internal::WILLS;
use courant_engine::{Header, MessageId, Properties, Refusal, Value};
use serde::{Deserialize, Serialize};
use std::collections::HashSet;
use tokio::sync::Mutex;

use crate::admin::browse::BrowsedMessage;
use crate::persistent::WRITER;
use crate::session::embedded::EmbeddedSession;

const CLIENT_ID: &str = "client_id";
const USER: &str = "user";
const DELAY: &str = "delay_s";
const DUE: &str = "due_ms";
const OUTAGE_DUE: &str = "outage_due_ms";

/// A will and its owner.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct StoredWill {
    /// The ID of the client that set the will.
    pub client_id: String,
    /// The user with whose permissions it is published.
    pub user: String,
    /// The seconds between the loss of the connection and the publish.
    pub delay_s: u32,
    /// The message, as an MQTT 5 PUBLISH packet.
    #[serde(with = "serde_bytes")]
    pub packet: Vec<u8>,
}

/// Identifies a stored will.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct WillId(Option<MessageId>, Option<WillDue>);

/// The end of the delay of a will whose connection has ended.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WillDue {
    /// In engine time.
    pub at_ms: u64,
    /// Whether a cluster has ended the connection, so that any reconnect cancels the will.
    pub is_outage: bool,
}

impl WillId {
    /// Returns a version of the retained messages from the time when [`Wills::add_due`] was called.
    #[doc(hidden)]
    pub fn version_when_due(self) -> Option<u64> {
        self.1.and(self.version())
    }

    /// Returns a version of the retained messages from the time when the will was stored.
    #[doc(hidden)]
    pub fn version(self) -> Option<u64> {
        self.0.map(|id| id.seq)
    }

    /// Returns the time that [`Wills::add_due`] has stored.
    #[doc(hidden)]
    pub fn due(self) -> Option<WillDue> {
        self.1
    }
}

/// The stored wills.
#[derive(Debug)]
pub struct Wills {
    writer: Mutex<EmbeddedSession>,
    /// The seqs of the wills whose clients are still connected. `None` after [`Self::recover`].
    kept: Mutex<Option<HashSet<u64>>>,
}

impl Wills {
    pub(super) fn new(writer: EmbeddedSession) -> Self {
        Self { writer: Mutex::new(writer), kept: Mutex::new(Some(HashSet::new())) }
    }

    /// Excludes a will from [`Self::recover`], because its connection has survived a leader change.
    pub(super) async fn keep(&self, WillId(id, _): WillId) {
        self.kept.lock().await.iter_mut().for_each(|kept| kept.extend(id.map(|id| id.seq)));
    }

    /// Reads a will, unless it has been removed.
    pub(super) async fn read(&self, WillId(id, _): WillId) -> Option<StoredWill> {
        let (id, mut writer) = (id?, self.writer.lock().await);
        let before = MessageId { seq: id.seq.saturating_sub(1), ..id };
        let (found, _) = writer.session().browse(WILLS, Some(before), 1).await.ok()?;
        read(found.first().filter(|it| it.id == id)?).map(|(_, will)| will)
    }

    /// Stores a will. It is on disk after the caller's next `sync_settles`. If even the disk's
    /// reserve is used up, the will is not stored, so it works unless the broker crashes.
    pub async fn add(&self, will: &StoredWill) -> Result<WillId, Refusal> {
        self.add_due(will, None).await
    }

    /// Like [`Self::add`], so that the next leader does not start the delay again. With a time,
    /// it fails on a full disk.
    #[doc(hidden)]
    pub async fn add_due(
        &self,
        will: &StoredWill,
        due: Option<WillDue>,
    ) -> Result<WillId, Refusal> {
        let mut writer = self.writer.lock().await;
        let session = writer.session();
        let mut headers = vec![
            Header { name: CLIENT_ID, value: Value::Text(&will.client_id) },
            Header { name: USER, value: Value::Text(&will.user) },
            Header { name: DELAY, value: Value::Int(will.delay_s.into()) },
        ];
        headers.extend(due.map(|WillDue { at_ms, is_outage }| Header {
            name: if is_outage { OUTAGE_DUE } else { DUE },
            value: Value::Int(at_ms.cast_signed()),
        }));
        let headers = &headers;
        let body = session.local().record_body(
            WILLS,
            &Properties { headers, ..Properties::NONE },
            &will.packet,
        );
        let stored = match session.local_mut().have_internal_queue(WILLS).await {
            Ok(()) => session.store_record(WILLS, &body, None).await,
            Err(refusal) => Err(refusal),
        };
        match stored {
            Err(Refusal::DiskFull) if due.is_none() => {
                session.reporter().dropped("disk-full", WILLS, 1);
                Ok(WillId(None, due))
            }
            stored => Ok(WillId(Some(stored?), due)),
        }
    }

    /// Removes a will that has been published or canceled.
    pub async fn remove(&self, WillId(id, _): WillId) -> Result<(), Refusal> {
        let Some(id) = id else { return Ok(()) };
        let mut writer = self.writer.lock().await;
        if !writer.session().remove_record(WILLS, id).await? {
            writer.session().published().await?;
            writer.session().remove_record(WILLS, id).await?;
        }
        Ok(())
    }

    /// Returns the wills that the last run left behind, on the first call only. Records that are
    /// not wills are reported and removed.
    pub async fn recover(&self) -> Result<Vec<(WillId, StoredWill)>, Refusal> {
        self.recover_with_kept().await.map(|[left, _]| left)
    }

    /// Like [`Self::recover`], and also returns the wills of the connections that have resumed.
    #[doc(hidden)]
    pub async fn recover_with_kept(&self) -> Result<[Vec<(WillId, StoredWill)>; 2], Refusal> {
        let Some(kept) = self.kept.lock().await.take() else { return Ok(Default::default()) };
        let mut writer = self.writer.lock().await;
        let (session, mut all, mut resumed) = (writer.session(), Vec::new(), Vec::new());
        for record in session.read_records(WILLS).await? {
            if kept.contains(&record.id.seq) {
                resumed.extend(read(&record));
            } else if let Some(will) = read(&record) {
                all.push(will);
            } else {
                session.reporter().dropped("invalid-will", WILLS, 1);
                session.remove_record(WILLS, record.id).await?;
            }
        }
        Ok([all, resumed])
    }
}

fn read(record: &BrowsedMessage) -> Option<(WillId, StoredWill)> {
    // Before format 7, clients could publish to the queue of wills.
    if record.publisher() != (WRITER, "") {
        return None;
    }
    let mut headers = Vec::new();
    let (mut client_id, mut user, mut delay_s, mut due) = (None, None, 0, None);
    for Header { name, value } in record.properties(&mut headers).headers {
        match (*name, value) {
            (CLIENT_ID, Value::Text(text)) => client_id = Some((*text).to_owned()),
            (USER, Value::Text(text)) => user = Some((*text).to_owned()),
            (DELAY, Value::Int(seconds)) => delay_s = u32::try_from(*seconds).ok()?,
            (DUE | OUTAGE_DUE, Value::Int(ms)) => {
                due = Some(WillDue { at_ms: ms.cast_unsigned(), is_outage: *name == OUTAGE_DUE });
            }
            _ => {}
        }
    }
    let (client_id, user, packet) = (client_id?, user?, record.payload().to_vec());
    Some((WillId(Some(record.id), due), StoredWill { client_id, user, delay_s, packet }))
}
