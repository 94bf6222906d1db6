//! Tells other shards which jobs depend on a publish. `local/output.rs` has the rules.

use super::Router;
use crate::delivery::link::{Link, Stake};
use std::sync::{Arc, Weak};

impl Router {
    fn holds_job_elsewhere(&self) -> bool {
        let Some(links) = self.role.links() else { return false };
        let holds =
            |link: Arc<Link>| link.may_hold_job(|it| !self.local.outbox.is_later_delivery(it));
        links.consuming.lock().iter().filter_map(Weak::upgrade).any(holds)
    }

    /// Returns the stake with the jobs of all shards. This takes the shard's lock.
    fn whole_stake(&self) -> Stake {
        self.local.stake_if(|| {
            self.holds_job_elsewhere()
                || !self.is_at_home() && self.local.holds_job_here(&self.local.shard.lock().engine)
        })
    }

    /// Returns true if the ack of a delivery may depend on the current publish.
    pub(crate) fn holds_job(&self) -> bool {
        self.whole_stake() != Stake::Nothing
    }

    /// Notes that another shard is about to deliver messages that the client has to ack.
    pub(crate) fn note_consuming(&mut self, shard: u16) {
        let Some(link) = self.link(shard).map(Arc::downgrade) else { return };
        let Some(mut all) = self.role.links().map(|it| it.consuming.lock()) else { return };
        all.retain(|it| it.strong_count() > 0 && !it.ptr_eq(&link));
        all.push(link);
    }

    /// Finds the stake for other shards, and tells those that have yet to answer a publish.
    pub(crate) fn update_linked_stake(&mut self) {
        let Some(links) = self.role.links().filter(|_| self.local.confirms.is_some()) else {
            return;
        };
        let stake = self.whole_stake();
        for link in links.spread.sent.iter().filter_map(|(shard, _)| links.open.get(shard)) {
            link.set_stake(stake, &self.local.job_queues);
        }
        self.local.linked_stake = stake;
    }

    /// Returns true if this shard has to commit a publish before an ack goes to another one.
    pub(crate) fn awaits_own_commit(&self) -> bool {
        self.local.linked_stake != Stake::Nothing
            && !self.is_at_home()
            && self.holds_job_elsewhere()
    }

    /// Keeps the connection's leases from expiring while its output waits.
    pub(crate) fn keep_jobs(&self) -> bool {
        self.local.outbox.tell_waiting();
        if !self.holds_job() {
            return self.local.linked_stake != Stake::Nothing || self.local.has_job_queue();
        }
        self.local.keep_leases_here();
        if let Some(links) = self.role.links() {
            links.consuming.lock().iter().filter_map(Weak::upgrade).for_each(|it| it.keep_leases());
        }
        true
    }
}
