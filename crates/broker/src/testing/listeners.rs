//! Shows the listeners of exchanges, and recreates the states that a crash leaves behind.

use crate::session::Session;
use courant_engine::Refusal;
use courant_engine::partition::ShardSet;

/// Returns the listeners of an exchange that the session's shard has recorded.
pub fn listeners(session: &Session, exchange: &str) -> Vec<u16> {
    let local = session.local();
    local.shard.lock().engine.recorded_listeners(local.id, exchange).iter().collect()
}

/// Adds or removes listeners of an exchange, without telling those shards.
pub async fn change_listeners(
    session: &mut Session,
    exchange: &str,
    shards: &[u16],
    are_added: bool,
) -> Result<(), Refusal> {
    let (id, shards) = (session.local().id, shards.iter().copied().collect::<ShardSet>());
    let written = session.local_mut().write_records(|engine, _| {
        Ok(vec![engine.admit_listeners(id, exchange, (shards, are_added))?])
    });
    written.await.map(drop)
}

/// Copies an exchange to the shard of `listener`, without telling the shard of `owner`.
pub async fn leave_copy(
    owner: &Session,
    listener: &mut Session,
    exchange: &str,
) -> Result<(), Refusal> {
    let (id, original) = (
        listener.local().id,
        owner.local().shard.lock().engine.original(owner.local().id, exchange)?,
    );
    listener
        .local_mut()
        .write_records(|engine, _| engine.admit_copy(id, exchange, &original))
        .await
        .map(drop)
}

/// Waits until the session's shard has applied all records that it has admitted.
pub async fn applied(session: &mut Session) -> Result<(), Refusal> {
    session.local_mut().write_records(|_, _| Ok(Vec::new())).await.map(drop)
}
