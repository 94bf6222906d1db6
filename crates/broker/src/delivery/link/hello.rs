//! The first frame of a link, which describes the session to start.

use crate::delivery::client_info::{Client, protocol_name};
use courant_engine::access::{Origin, Pattern};
use courant_engine::{Grant, Name, Operations, Principal, SessionId};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// Describes the session at the other end of a link.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Hello {
    pub(crate) namespace: String,
    pub(crate) user: String,
    pub(crate) permissions: Permissions,
    /// How the user has logged in, for the audit log.
    pub(crate) credential: String,
    pub(crate) client_id: String,
    pub(crate) protocol: String,
    pub(crate) source: Option<IpAddr>,
    pub(crate) channel: u16,
    /// The shard and the connection of a client's session.
    pub(crate) home: Option<(u16, SessionId)>,
    /// The links with the same value share their exclusive queues.
    pub(crate) connection: Option<(u64, u64)>,
    /// The IDs of the nodes that the client's connection passes through.
    #[serde(default)]
    pub(crate) carriers: Vec<u64>,
    /// On the stream of a node's home, the link of the connection's first session.
    pub(crate) beside: Option<u64>,
    /// Whether the leader lists and limits the session as a connection.
    pub(crate) is_connection: bool,
    /// Whether it only counts toward the session limits, as one for HTTP requests does.
    pub(crate) is_request: bool,
    /// The results of a connection's handshake, as JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) handshake: Option<std::sync::Arc<str>>,
}

/// The source of a linked session's permissions.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) enum Permissions {
    /// The user has logged in, and has the permissions that the other node has configured.
    #[default]
    OfUser,
    /// The client connected while no credentials were configured.
    Anonymous,
    /// The session belongs to the broker itself.
    All,
    /// The process has given the session these namespaces, patterns and operations.
    Granted(Grants),
    /// The grants come from a JWT. An earlier release cannot decode this, and so denies the link.
    Jwt(Grants),
}

type Grants = Vec<(Option<Name>, String, Operations)>;

impl Hello {
    /// Describes a session with all permissions and no client.
    pub(crate) fn internal(namespace: &str) -> Self {
        Self { namespace: namespace.to_owned(), permissions: Permissions::All, ..Self::default() }
    }

    /// Describes the session of a client.
    pub(crate) fn of(namespace: &str, principal: &Principal, client: &Client) -> Self {
        let grant = |it: &Grant| {
            let mut only = it.namespace.clone();
            // Only valid names can be sent, and a link works in one namespace.
            if it.has_namespace_pattern() {
                only = Some(Name::new(namespace.as_bytes()).ok().filter(|_| it.covers(namespace))?);
            }
            Some((only, it.pattern.exact_text()?, it.operations))
        };
        let grants = || principal.grants.iter().filter_map(grant).collect();
        let permissions = match principal.origin {
            Origin::Credential(_) => Permissions::OfUser,
            Origin::Jwt(_) => Permissions::Jwt(grants()),
            Origin::Anonymous => Permissions::Anonymous,
            Origin::Process if *principal == Principal::unrestricted(&principal.name) => {
                Permissions::All
            }
            Origin::Process => Permissions::Granted(grants()),
        };
        Self {
            namespace: namespace.to_owned(),
            user: principal.name.clone(),
            permissions,
            client_id: client.id.to_string(),
            protocol: client.door.to_owned(),
            source: client.source,
            ..Self::default()
        }
    }

    /// Returns the principal for the permissions that do not come from this node's users.
    pub(crate) fn own_principal(&self) -> Principal {
        let all = Principal::unrestricted(&self.user);
        let (grants, origin) = match &self.permissions {
            Permissions::Granted(grants) => (grants, Origin::Process),
            Permissions::Jwt(grants) => (grants, Origin::Jwt(None)),
            _ => return all,
        };
        let grants = grants.iter().filter_map(|(namespace, pattern, operations)| {
            let (namespace, pattern) = (namespace.clone(), Pattern::new(pattern).ok()?);
            Some(Grant { namespace, pattern, operations: *operations })
        });
        Principal { grants: grants.collect(), origin, ..all }
    }

    /// Returns the description of the client, without the names of its subscriptions.
    pub(crate) fn client(&self) -> Client {
        let (id, source) = (self.client_id.as_str().into(), self.source);
        Client { id, door: protocol_name(&self.protocol), source, ..Client::default() }
    }
}
