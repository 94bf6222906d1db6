//! Ends an MQTT connection: stores or deletes its session, closes it, and handles its will.

use crate::persistent::groups::QueueOf;
use crate::persistent::{ClientState, Persistent, SentDelivery};
use crate::session::Session;
use courant_engine::Refusal;

/// How a connection has ended.
#[doc(hidden)]
#[derive(Debug)]
pub struct Closing {
    /// Whether it was lost without a clean shutdown.
    pub is_lost: bool,
    pub end: SessionEnd,
}

/// What becomes of a connection's stored session.
#[doc(hidden)]
#[derive(Debug)]
pub enum SessionEnd {
    /// It stays, with these unacked deliveries. A connection without one stores nothing.
    Keep(Vec<SentDelivery>),
    /// It is deleted, and leaves the groups with these queues.
    Delete(Vec<String>),
}

#[doc(hidden)]
impl Persistent {
    /// Closes a client's session, and brings its stored state up to date. The caller holds the
    /// client ID meanwhile. `leave_will` is called unless a leader publishes the will.
    pub async fn close_client(
        &self,
        session: &mut Session,
        client: &mut ClientState,
        Closing { is_lost, end }: Closing,
        queue_of: QueueOf<'_>,
        leave_will: impl FnOnce() + Send,
    ) -> Result<(), Refusal> {
        let close = if is_lost { Session::close_lost } else { Session::close };
        let is_current = matches!(&end, SessionEnd::Keep(it) if !client.differs_from_unacked(it));
        let mut stored = Ok(());
        // The leader frees the client ID as soon as the session has ended, so a home stores first.
        if session.is_at_home() {
            if !is_current {
                session.set_credit(Some(0), None);
                stored = self.store(session, client, end, queue_of).await;
            }
            close(session);
            session.close_and_wait().await;
            return stored;
        }
        close(session);
        if !is_current {
            stored = match self.writer_for(client) {
                Ok(mut writer) => self.store(writer.session(), client, end, queue_of).await,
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
        end: SessionEnd,
        queue_of: QueueOf<'_>,
    ) -> Result<(), Refusal> {
        let groups = match end {
            SessionEnd::Keep(unacked) => return client.save_unacked(session, unacked).await,
            SessionEnd::Delete(groups) => groups,
        };
        client.delete(session).await?;
        for group in &groups {
            self.set_membership(session, queue_of, (group, client.state_queue()), false).await?;
        }
        Ok(())
    }
}
