//! Reads and changes the homes that a shard has stored.

use crate::broker::Broker;
use crate::session::Session;
use crate::session::local::outcome_log::home_record;
use crate::session::local::resumable::Resumable;
use courant_engine::{QueueOptions, Refusal};
use std::collections::BTreeMap;

pub use courant_engine::{Handled, HomeChange};

/// Returns the stored requests of each home, in the order of their links.
pub fn stored_requests(broker: &Broker) -> BTreeMap<u64, Vec<Handled>> {
    let engine = &broker.shard().lock().engine;
    engine.homes().iter().map(|(id, it)| (*id, it.handled.values().cloned().collect())).collect()
}

/// Commits a change to a home.
pub async fn change_home(
    session: &mut Session,
    home: u64,
    change: HomeChange,
) -> Result<(), Refusal> {
    session
        .local_mut()
        .write_records(|_, _| Ok(vec![home_record(home, change.clone())]))
        .await
        .map(drop)
}

/// Declares an exclusive auto-delete queue in the log, as a link of this home does.
pub async fn own_queue(session: &mut Session, home: u64, name: &str) -> Result<(), Refusal> {
    session.local().shard.lock().engine.log_transient_queues(session.local().id);
    session.local_mut().resumable = Some(Box::new(Resumable { home, ..Resumable::default() }));
    let options = QueueOptions {
        durable: false,
        exclusive: true,
        auto_delete: true,
        ..QueueOptions::default()
    };
    session.declare_queue(name, options).await.map(drop)
}
