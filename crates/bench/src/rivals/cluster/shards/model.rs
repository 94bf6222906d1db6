//! Predicts the busiest node's CPU time per message on separate machines, from the cost of each
//! role.
//!
//! Clients and queues are spread evenly, so a message crosses the network unless its clients happen
//! to be on the leader of its queue.

/// The number of followers of each shard other than shard 0, which is on every node.
const FOLLOWERS: f64 = 2.0;

/// The CPU time of each role for one message that is published, delivered and acked.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) struct Roles {
    /// The connections of the publisher and the consumer.
    pub(super) clients: f64,
    /// Both ends of their links, in addition to the cost of a link within a node.
    pub(super) link: f64,
    pub(super) leader: f64,
    pub(super) follower: f64,
}

impl Roles {
    /// Derives the roles from the CPU time of three followers or leaders of one shard.
    ///
    /// `local` is the leader while it has the clients. `entry` is the follower that has them
    /// otherwise, and `owner` and `follower` are the other two nodes at that time. The two ends of
    /// a link are taken to cost the same, which matters only for how the roles are named.
    pub(super) fn derive(local: f64, entry: f64, owner: f64, follower: f64) -> Self {
        let link = entry - follower + owner - local;
        let (clients, leader) = (entry - follower - link / 2.0, owner - link / 2.0);
        Self { clients, link, leader, follower }
    }

    /// Returns the CPU time of a node that leads the most shards, per message of the whole cluster.
    pub(super) fn busiest(self, nodes: u16, shards: u16) -> f64 {
        let led = f64::from(shards.div_ceil(nodes)) / f64::from(shards);
        let (nodes, shards) = (f64::from(nodes), f64::from(shards));
        let link_end = self.link / 2.0 * (1.0 - 1.0 / nodes);
        let copies = (FOLLOWERS * (shards - 1.0) + nodes - 1.0) / shards;
        (self.clients + link_end + self.follower * copies) / nodes + (self.leader + link_end) * led
    }
}

#[cfg(test)]
mod tests {
    use super::Roles;

    #[test]
    fn the_roles_add_up_to_the_measurements() {
        let roles = Roles::derive(5.0, 4.0, 4.0, 1.0);
        assert_eq!(roles, Roles { clients: 2.0, link: 2.0, leader: 3.0, follower: 1.0 });
        // Each node has a third of the clients and leaders, and two thirds of those use a link.
        let total = 2.0 + 2.0 * 2.0 / 3.0 + 3.0 + 2.0 * 1.0;
        assert!((roles.busiest(3, 3) - total / 3.0).abs() < 1e-9);
        assert!(roles.busiest(6, 12) < roles.busiest(5, 12));
    }
}
