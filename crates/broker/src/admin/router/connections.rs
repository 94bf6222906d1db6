//! Finds the shard of a connection from its listed ID.

use crate::admin::connections::{CloseConnection, parse_id};
use crate::session::Session;
use crate::session::local::ShardSession;
use courant_engine::{Operation, Refusal, SessionId};

impl Session {
    /// Like [`Self::close_connection`], for a connection whose home is any shard.
    pub async fn close_any_connection(&mut self, id: &str) -> Result<bool, Refusal> {
        self.local().shard.lock().engine.allow_all(self.local().id, Operation::Configure)?;
        let home = parse_id(id).map(|(home, _)| home).filter(|home| self.shards().has(*home));
        self.router.call_on(home.unwrap_or(self.here()), CloseConnection { id }).await?
    }
}

impl ShardSession {
    /// Parses the listed ID of a connection. Returns `None` if its home is another shard.
    pub(in crate::admin) fn parse_own_connection_id(&self, id: &str) -> Option<(u16, SessionId)> {
        parse_id(id).filter(|(home, _)| *home == self.here())
    }
}
