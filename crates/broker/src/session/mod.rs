//! A session: everything that a protocol adapter can request from the broker.
//!
//! A session belongs to one connection and is used by one task at a time. Closing or dropping it
//! releases its subscriptions, unacked deliveries and exclusive queues.
//!
//! | Type | Place | Job |
//! | --- | --- | --- |
//! | [`Session`] | This directory | The released API. It combines calls |
//! | [`Router`] | `router/` | Chooses the shard of an operation, and the way there |
//! | [`ShardSession`] | `local/` | Acts on one shard |
//!
//! An operation that can run on another shard is a [`Call`].

pub(crate) mod about;
pub(crate) mod call;
pub(crate) mod change;
pub(crate) mod consume;
pub(crate) mod deprecated;
pub(crate) mod detached;
pub(crate) mod embedded;
pub(crate) mod event_stream;
pub(crate) mod local;
pub(crate) mod publish;
pub(crate) mod router;
pub(crate) mod settle_by_id;
pub(crate) mod subscriber;

use crate::delivery::link::Ending;
use crate::delivery::partition::Boxed;
use call::Call;
use courant_engine::Refusal;
use local::ShardSession;
use router::Router;

/// The broker's state for one connection or AMQP channel, used to publish and consume.
#[derive(derive_more::Debug)]
#[debug("Session {{ id: {:?}, .. }}", router.local.id)]
pub struct Session {
    pub(crate) router: Router,
}

impl Session {
    /// Starts a session that uses only its own shard.
    pub(crate) fn new(local: ShardSession) -> Self {
        Self { router: Router::new(local) }
    }

    /// Returns the part of the session that acts on its own broker.
    #[inline]
    pub(crate) fn local(&self) -> &ShardSession {
        &self.router.local
    }

    #[inline]
    pub(crate) fn local_mut(&mut self) -> &mut ShardSession {
        &mut self.router.local
    }

    /// Like [`Router::call`], for a call that needs a whole session.
    pub(crate) fn delegate<'a, C: Call<Self> + 'a>(
        &'a mut self,
        call: C,
    ) -> Boxed<'a, Result<C::Reply, Refusal>> {
        match self.router.remote_shard_for(call.place()) {
            Some(shard) => self.router.send_call(shard, call.request()),
            None => Box::pin(async move { Ok(call.run(self).await) }),
        }
    }

    /// On the home of a cluster node, waits until the leader has admitted a new session.
    #[doc(hidden)]
    pub fn admitted(&self) -> Boxed<'_, Result<(), Refusal>> {
        Box::pin(self.router.admitted())
    }

    /// Closes the session of a client whose connection was lost without a clean shutdown.
    ///
    /// This counts as a crash of its consumers, unless the broker itself ended the session.
    pub fn close_lost(&mut self) {
        self.router.end(Ending::CloseLost);
    }

    /// Closes the session after an outage, so that its deliveries lose no attempt.
    #[doc(hidden)]
    pub fn close_interrupted(&mut self) {
        self.router.end(Ending::Interrupted);
    }

    /// Closes the session without requeuing its deliveries. They stay unacked until any session
    /// passes them to [`Session::settle_in`] or their leases expire.
    pub fn leave(mut self) {
        self.router.end(Ending::Leave);
    }

    /// Closes the session and releases its subscriptions, unacked deliveries and exclusive queues.
    pub fn close(&mut self) {
        self.router.end(Ending::Close);
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        if std::thread::panicking() {
            // Treat a panic as a consumer crash.
            self.close_lost();
        } else {
            self.close();
        }
    }
}
