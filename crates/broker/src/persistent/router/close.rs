//! Ends an MQTT connection: stores or deletes its session, closes it, and handles its will.

use crate::persistent::groups::QueueOf;
use crate::persistent::{ClientState, Persistent, SentDelivery};
use crate::session::Session;
use courant_engine::Refusal;

/// How a connection has ended.
#[doc(hidden)]
#[derive(Debug)]
pub struct Departure {
    /// Whether it was lost without a clean shutdown.
    pub is_lost: bool,
    pub remains: Remains,
}

/// What becomes of a connection's stored session.
#[doc(hidden)]
#[derive(Debug)]
pub enum Remains {
    /// It stays, with these unacked deliveries. A connection without one stores nothing.
    Session(Vec<SentDelivery>),
    /// It is deleted, and leaves the groups with these queues.
    Nothing(Vec<String>),
}

#[doc(hidden)]
impl Persistent {
    /// Closes a client's session, and brings its stored state up to date. The caller holds the
    /// client ID meanwhile. `leave_will` is called unless a leader publishes the will.
    pub async fn close_client(
        &self,
        (session, client): (&mut Session, &mut ClientState),
        Departure { is_lost, remains }: Departure,
        queue_of: QueueOf<'_>,
        leave_will: impl FnOnce() + Send,
    ) -> Result<(), Refusal> {
        let close = if is_lost { Session::close_lost } else { Session::close };
        let is_current =
            matches!(&remains, Remains::Session(it) if !client.differs_from_unacked(it));
        let mut stored = Ok(());
        // The leader frees the client ID as soon as the session has ended, so a home stores first.
        if session.is_at_home() {
            if !is_current {
                session.set_credit(Some(0), None);
                stored = self.store(session, client, remains, queue_of).await;
            }
            close(session);
            session.close_and_wait().await;
            return stored;
        }
        close(session);
        if !is_current {
            stored = match self.writer_for(client) {
                Ok(mut writer) => self.store(writer.session(), client, remains, queue_of).await,
                Err(refusal) => Err(refusal),
            };
        }
        leave_will();
        stored
    }

    async fn store(
        &self,
        session: &mut Session,
        client: &mut ClientState,
        remains: Remains,
        queue_of: QueueOf<'_>,
    ) -> Result<(), Refusal> {
        let groups = match remains {
            Remains::Session(unacked) => return client.save_unacked(session, unacked).await,
            Remains::Nothing(groups) => groups,
        };
        client.delete(session).await?;
        for group in &groups {
            self.set_membership(session, queue_of, (group, client.state_queue()), false).await?;
        }
        Ok(())
    }
}
