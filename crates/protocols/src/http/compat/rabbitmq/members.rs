//! The nodes of the cluster, under the names that the API gives them.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use courant::cluster::{Cluster, ClusterStatus, Layout, NodeRole, NodeStatus};

use crate::http::problem::Problem;

/// The address in the name of a standalone broker.
pub(super) const STANDALONE: &str = "localhost";

pub(super) fn name_of(address: &str) -> String {
    format!("courant@{address}")
}

/// The cluster as this node sees it. A standalone broker is a cluster of one node.
pub(super) struct Members {
    status: ClusterStatus,
    layout: Option<Arc<Layout>>,
}

/// The voting replicas of one shard, by node name.
#[derive(Default)]
pub(super) struct Quorum {
    pub(super) leader: Option<String>,
    pub(super) members: Vec<String>,
    /// The members that are running and have intact data.
    pub(super) online: Vec<String>,
}

impl<S: Send + Sync> FromRequestParts<S> for Members {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let Some(cluster) = parts.extensions.get::<Arc<dyn Cluster>>().cloned() else {
            return Ok(Self::standalone());
        };
        Ok(Self { layout: Some(cluster.layout().await?), ..Self::of(&*cluster) })
    }
}

impl Members {
    pub(super) fn of(cluster: &dyn Cluster) -> Self {
        let mut status = cluster.status();
        status.nodes.retain(|node| node.role != NodeRole::Peer);
        Self { status, layout: None }
    }

    pub(super) fn standalone() -> Self {
        let (mut status, mut node) = (ClusterStatus::default(), NodeStatus::default());
        (node.address, node.role, node.online) = (STANDALONE.to_owned(), NodeRole::Leader, true);
        status.nodes.push(node);
        Self { status, layout: None }
    }

    /// Returns the name of the node that serves the request.
    pub(super) fn own(&self) -> String {
        name_of(self.status.node.as_deref().unwrap_or(STANDALONE))
    }

    pub(super) fn nodes(&self) -> &[NodeStatus] {
        &self.status.nodes
    }

    /// Returns the quorum of each shard, in order.
    pub(super) fn quorums(&self) -> impl Iterator<Item = Quorum> {
        (0..self.status.shards.len().max(1)).map(|shard| self.quorum(shard))
    }

    /// Returns the quorum that stores a queue.
    pub(super) fn quorum_of(&self, vhost: &str, queue: &str) -> Quorum {
        self.quorum(self.layout.as_ref().map_or(0, |it| it.owner(vhost, queue)).into())
    }

    fn quorum(&self, shard: usize) -> Quorum {
        let mut quorum = Quorum::default();
        if let Some(shard) = self.status.shards.get(shard) {
            for it in &shard.replicas {
                quorum.add(&it.address, it.role, it.online && !it.repairing);
            }
        } else {
            for it in self.nodes() {
                quorum.add(&it.address, it.role, it.online && !it.repairing);
            }
        }
        quorum
    }
}

impl Quorum {
    fn add(&mut self, address: &str, role: NodeRole, is_online: bool) {
        match role {
            NodeRole::Leader => self.leader = Some(name_of(address)),
            NodeRole::Follower => {}
            _ => return,
        }
        self.members.push(name_of(address));
        self.online.extend(is_online.then(|| name_of(address)));
    }

    /// Returns true if the node is a member, and the other members have no majority without it.
    pub(super) fn depends_on(&self, node: &str) -> bool {
        let others = self.online.iter().filter(|it| *it != node).count();
        self.members.iter().any(|it| it == node) && others <= self.members.len() / 2
    }
}
