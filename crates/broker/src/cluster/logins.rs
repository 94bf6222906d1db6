//! The users of a cluster node, which all of its brokers share.

use crate::access::authenticator::Authenticator;
use crate::access::stored::{PAGE_BYTES_MAX, Update};
use crate::access::{Access, Credentials, ListenerKind, Revoked, TokenVerifier};
use crate::broker::Broker;
use crate::clock::Stopwatch;
use crate::delivery::link::{Hello, Link};
use crate::delivery::partition::Partition;
use crate::platform::tasks;
use crate::session::call::{Call, Place, Repeat};
use crate::session::local::ShardSession;
use courant_engine::{Principal, Refusal};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// How long shard 0 waits for a change before it replies that there is none.
const POLL_TIME: Duration = Duration::from_secs(10);
/// The pause after shard 0 has failed to reply.
const RETRY: Duration = Duration::from_millis(100);

/// Holds the users of a node, and authenticates the requests that it serves without a broker.
#[derive(Debug)]
pub struct Logins {
    authenticator: Arc<Authenticator>,
    started: Stopwatch,
}

impl Logins {
    /// Creates an authenticator that keeps a copy of the stored users of shard 0. Until it has the
    /// copy, only configured users can log in. Requires a tokio runtime.
    pub fn start(partition: Partition) -> Self {
        let authenticator = Arc::default();
        tasks::spawn(follow(Arc::downgrade(&authenticator), partition));
        Self { authenticator, started: Stopwatch::start() }
    }

    /// Makes a broker use these users, so that all shards of a node also share one login backoff.
    pub fn lend_to(&self, broker: &Broker) {
        let _ = broker.shard().users.node.set((Arc::clone(&self.authenticator), self.started));
        broker.shard().join_authenticator();
    }

    /// Replaces the configured users and roles, and updates the sessions of all brokers.
    pub fn set_access(&self, access: Access) -> Revoked {
        self.authenticator.configure(access)
    }

    /// Like [`Broker::set_token_verifier`], for all brokers of the node.
    pub fn set_token_verifier(&self, verifier: Option<Arc<dyn TokenVerifier>>) {
        self.set_logins(None, verifier);
    }

    /// Like [`Broker::set_logins`], for all brokers of the node.
    pub fn set_logins(
        &self,
        access: Option<Access>,
        verifier: Option<Arc<dyn TokenVerifier>>,
    ) -> Revoked {
        self.authenticator.set_logins(access, verifier)
    }

    /// Like [`Broker::login_status`], also on a node that leads no shard.
    pub fn login_status(&self) -> crate::access::LoginStatus {
        self.authenticator.status()
    }

    /// Returns the listener's anonymous user, if it admits clients from `source`. It must be used
    /// only for a client that has presented no credentials.
    pub fn anonymous_user(&self, listener: ListenerKind, source: IpAddr) -> Option<Arc<Principal>> {
        self.authenticator.directory().anonymous_user(listener, source)
    }

    /// Describes how a user has logged in, for the audit log.
    pub fn credential(&self, principal: &Principal) -> String {
        self.authenticator.directory().credential(principal)
    }

    /// Returns the tags of a user who is managed as in `RabbitMQ`.
    #[doc(hidden)]
    pub fn tagged(&self, principal: &Principal) -> Option<crate::access::tags::Tagged> {
        self.authenticator.directory().tagged(principal)
    }

    /// Requires logins until the node knows whether the cluster has stored users.
    pub fn expect_stored_users(&self) {
        self.authenticator.expect_stored_users();
    }

    /// Waits until the node has its first copy of the stored users.
    pub async fn loaded(&self) {
        self.authenticator.loaded().await;
    }

    /// Returns true if the store has a user.
    pub fn has_stored_users(&self) -> bool {
        !self.authenticator.directory().stored.users.is_empty()
    }

    /// Returns true if clients have to log in.
    pub fn has_credentials(&self) -> bool {
        !self.authenticator.directory().is_open()
    }

    /// Authenticates a client, as [`Broker::login`] does. A node that knows of no users lets local
    /// clients read even without a copy, so that they can find out why the cluster has no leader.
    pub async fn login(
        &self,
        credentials: &Credentials<'_>,
        source: IpAddr,
        is_read: bool,
    ) -> Result<Arc<Principal>, Refusal> {
        let is_local =
            matches!(credentials, Credentials::None) && source.to_canonical().is_loopback();
        if let Some(open) =
            self.authenticator.directory().open_principal().filter(|_| is_local && is_read)
        {
            return Ok(open);
        }
        let now_ms = || self.started.passed_ms();
        self.authenticator.login(credentials, (ListenerKind::Http, source), now_ms).await
    }
}

/// Keeps the copy of the stored users up to date, until the authenticator is dropped.
async fn follow(authenticator: Weak<Authenticator>, partition: Partition) -> Option<()> {
    loop {
        let link = Link::open(&partition, 0, &Hello::internal("/"), None);
        loop {
            let known = authenticator.upgrade()?.directory().version;
            match Update::fetch(&link, known, |known, key| FetchUsers { known, key }.request())
                .await
            {
                Ok(update) => authenticator.upgrade()?.update(update),
                Err(_) => break,
            }
        }
        tokio::time::sleep(RETRY).await;
    }
}

/// Waits up to [`POLL_TIME`] for a version other than `known`, and returns [`Update::after`].
#[derive(Serialize, Deserialize)]
pub(crate) struct FetchUsers<'a> {
    known: Option<u64>,
    key: &'a str,
}

impl Call for FetchUsers<'_> {
    const NAME: &'static str = "users_after_at";
    type Reply = Update;

    fn place(&self) -> Place<'_> {
        Place::Shard(0)
    }

    fn repeat(&self) -> Repeat {
        Repeat::ReadOnly
    }

    async fn run(self, session: &mut ShardSession) -> Self::Reply {
        let Self { known, key } = self;
        let shard = &session.shard;
        let mut changes = shard.users.changes.subscribe();
        shard.users.copies.send_modify(|all| all.extend([(session.id, known)]));
        if Some(shard.lock().engine.accounts().version()) == known {
            let _ = tokio::time::timeout(POLL_TIME, changes.changed()).await;
        }
        Update::after(shard.lock().engine.accounts(), known, key, PAGE_BYTES_MAX)
    }
}
